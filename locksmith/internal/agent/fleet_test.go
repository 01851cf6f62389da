package agent

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/config"
	"github.com/coordd/coordd/locksmith/internal/host"
	"github.com/coordd/coordd/locksmith/slots"
)

var (
	firstSeed = flag.Uint64("seed", 0, "the first seed of TestExploreFleet")
	seeds     = flag.Uint64("seeds", 12, "how many fleets TestExploreFleet runs")
)

const (
	fleetSize     = 4 // half of them are canaries
	fleetSoak     = 20 * time.Second
	fleetEvents   = 250 // random ones, one each second
	fleetSettling = 60  // rounds of steps in which the rollout must end after that
)

// node is a machine of a fleet, with what is true about it, whatever the store says.
type node struct {
	*world
	off     bool
	pending bool        // its agent has seen a request, and the machine has not come back healthy since
	service *slots.Slot // it restarts a service
}

func (n *node) isDown() bool { return n.off || n.service != nil || n.agent.slot() != nil }

// fleet rolls out a kernel to the machines of a group with canaries, while they crash and restart services.
type fleet struct {
	*world     // has the group and the clock
	unit       *slots.Group
	nodes      []*node
	max        int
	badKernel  bool // the boot loader falls back
	paused     bool
	soakedAt   time.Time
	events     []string
	violations []string
}

// fleetInputs are the events, with how often each is chosen. apply returns false if the event cannot happen now.
var fleetInputs = []struct {
	name   string
	weight int
	apply  func(f *fleet, n *node) bool
}{
	{"step", 40, (*fleet).step},
	{"boots", 8, (*fleet).powerOn},
	{"crashes", 1, (*fleet).powerOff},
	{"the agent is killed", 2, func(f *fleet, n *node) bool { return f.powerOff(n) && f.startAgent(n, n.restart) }},
	{"a service restarts", 2, (*fleet).beginRestart},
	{"the service is back", 6, (*fleet).endRestart},
	{"a blocker begins", 1, func(_ *fleet, n *node) bool { n.machine.blocks = inhibited; return true }},
	{"the window closes", 1, func(_ *fleet, n *node) bool { n.blackout(); return true }},
	{"drains fail", 1, func(_ *fleet, n *node) bool { n.machine.before = errors.New("pods are left"); return true }},
	{"checks fail", 1, func(_ *fleet, n *node) bool { n.machine.sick = "no network"; return true }},
	{"it is repaired", 6, (*fleet).repair},
	{"pause", 1, func(f *fleet, _ *node) bool { f.pause(&f.group.Scope); f.paused = true; return true }},
	{"resume", 5, (*fleet).resume},
}

func (f *fleet) check(err error) {
	f.Helper()
	if err != nil {
		f.Fatalf("%v, after: %s", err, strings.Join(f.events, ", "))
	}
}

func (f *fleet) addViolation(n *node, what string) {
	f.violations = append(f.violations, n.id+" "+what)
}

func (f *fleet) step(n *node) bool {
	if n.off {
		return false
	}
	was := n.agent.State()
	_, err := n.agent.Step(f.Context(), f.now)
	f.check(errors.Join(err, n.agent.report(f.Context(), f.now)))
	switch is := n.agent.State(); {
	case was == Queued && is == Holding:
		f.checkLimit(n)
		f.checkStage(n)
	case is == Gone:
		f.powerOff(n)
	case is == Idle && n.pending && n.machine.running == newKernel:
		n.pending = false
		if n.stage == 0 {
			f.soakedAt = f.now.Add(fleetSoak)
		}
	}
	return true
}

// checkLimit checks a machine that gets a slot, for a reboot or a restart.
func (f *fleet) checkLimit(n *node) {
	down := 0
	for _, other := range f.nodes {
		if other != n && other.isDown() {
			down++
		}
	}
	if down >= f.max {
		f.addViolation(n, "got a slot beyond the limit")
	}
}

// checkStage checks a machine that gets a slot for a reboot.
func (f *fleet) checkStage(n *node) {
	for _, other := range f.nodes {
		if other.stage < n.stage && other.pending {
			f.addViolation(n, "passed a canary")
		}
	}
	if n.stage > 0 && f.now.Before(f.soakedAt) {
		f.addViolation(n, "got a slot during the soak")
	}
}

// checkReboot checks a machine that asks logind.
func (f *fleet) checkReboot(n *node) {
	if f.paused {
		f.addViolation(n, "rebooted during a pause")
	}
	if n.service != nil {
		f.addViolation(n, "rebooted during a restart")
	}
}

// powerOff ends the lease at once. Until its end nobody can know of a crash.
func (f *fleet) powerOff(n *node) bool {
	if n.off {
		return false
	}
	_, err := f.client.Revoke(f.Context(), n.agent.presence.Waiter.Session.Lease())
	f.check(err)
	n.kill()
	n.off = true
	return true
}

func (f *fleet) powerOn(n *node) bool {
	if !n.off {
		return false
	}
	if !f.badKernel {
		n.machine.running = newKernel
	}
	return f.startAgent(n, n.boot)
}

func (f *fleet) startAgent(n *node, start func()) bool {
	start()
	n.off = false
	return f.step(n)
}

func (f *fleet) beginRestart(n *node) bool {
	if n.off || n.service != nil {
		return false
	}
	want := slots.Record{ID: n.id, Hostname: n.hostname, Zone: n.agent.Self.Zone, TakenBy: slots.TakenByRestart, Home: f.group.Name()}
	slot, err := f.unit.Acquire(f.Context(), want)
	if errors.Is(err, slots.ErrRefused) {
		return false
	}
	f.check(err)
	if !n.isDown() { // otherwise it is a repair
		f.checkLimit(n)
	}
	n.service = slot
	return true
}

func (f *fleet) endRestart(n *node) bool {
	if n.off || n.service == nil {
		return false
	}
	f.release(n.service)
	n.service = nil
	return true
}

func (f *fleet) repair(n *node) bool {
	n.machine.blocks, n.machine.before, n.machine.sick = nil, nil, ""
	n.agent.Schedule = f.agent.Schedule
	return true
}

func (f *fleet) resume(*node) bool {
	if !f.paused {
		return false
	}
	f.check(f.group.Resume(f.Context(), "ann", f.now))
	f.paused = false
	return true
}

// newFleet returns a fleet whose agents have just seen the request.
func newFleet(base *world, seed uint64) *fleet {
	prefix := fmt.Sprintf("test/%s/%d", base.Name(), seed)
	group, err := slots.NewGroup(base.client, prefix, "web")
	unit, unitErr := slots.NewGroup(base.client, prefix, "unit-nginx.service")
	f := &fleet{world: base, unit: unit, max: 1 + int(seed%2), badKernel: seed%3 == 2}
	f.check(errors.Join(err, unitErr))
	f.group, f.now = group, noon
	_, _, err = group.ChangePolicy(f.Context(), func(p *slots.Policy) {
		p.Max, p.Breaker, p.SoakSeconds, p.CountMissing = &f.max, new(0), int64(fleetSoak/time.Second), true
	})
	_, unitErr = unit.SetMax(f.Context(), fleetSize)
	f.check(errors.Join(err, unitErr))
	for i := range fleetSize {
		name := fmt.Sprint("m", i)
		n := &node{pending: true, world: &world{
			T: f.T, client: f.client, group: group, id: name, hostname: name, stage: 2 * i / fleetSize,
			health: config.Health{Deadline: fleetSoak}, state: filepath.Join(base.state, fmt.Sprint(seed, name)),
			machine: &simulated{boot: 1000 * i, wanted: []string{"a new kernel"}, running: oldRelease, target: host.Release{Kernel: newKernel.Kernel}},
		}}
		f.check(os.Mkdir(n.state, 0o700))
		n.machine.did = func(call string) {
			if call == "reboot" {
				f.checkReboot(n)
			}
		}
		f.nodes = append(f.nodes, n)
		f.startAgent(n, n.restart)
		f.step(n)
	}
	return f
}

// disturb applies random events.
func (f *fleet) disturb(random *rand.Rand) {
	var choices []int
	for i, input := range fleetInputs {
		for range input.weight {
			choices = append(choices, i)
		}
	}
	for len(f.events) < fleetEvents && len(f.violations) == 0 {
		input, n := fleetInputs[choices[random.IntN(len(choices))]], f.nodes[random.IntN(fleetSize)]
		if input.apply(f, n) {
			f.events, f.now = append(f.events, n.id+": "+input.name), f.now.Add(time.Second)
		}
	}
}

// settle repairs everything but the kernel. Then all machines must reboot, or with a bad kernel only canaries.
func (f *fleet) settle() {
	f.resume(nil)
	for range fleetSettling {
		isDone := true
		for _, n := range f.nodes {
			f.powerOn(n)
			f.repair(n)
			f.endRestart(n)
			f.step(n)
			isDone = isDone && !n.pending && !n.isDown() && !n.machine.isDrained()
		}
		f.now = f.now.Add(fleetSoak / 2)
		if isDone || f.badKernel && (f.nodes[0].agent.State() == Failed || f.nodes[1].agent.State() == Failed) {
			return
		}
	}
	for _, n := range f.nodes {
		f.addViolation(n, fmt.Sprintf("is still %s: %q", n.agent.State(), n.agent.why))
	}
}

func (f *fleet) end() {
	for _, n := range f.nodes {
		n.kill()
	}
}

// TestExploreFleet checks each grant and each reboot of random rollouts against what is true about the machines.
func TestExploreFleet(t *testing.T) {
	t.Parallel()
	inMemory(t, func(w *world) {
		for seed := *firstSeed; seed < *firstSeed+testenv.Rounds(2, *seeds); seed++ {
			f := newFleet(w, seed)
			f.disturb(rand.New(rand.NewPCG(seed, 0)))
			f.settle()
			f.end()
			if len(f.violations) > 0 {
				t.Fatalf("%s; events: %s\nrepeat it with: go test ./locksmith/internal/agent -run 'TestExploreFleet$' -seed %d -seeds 1",
					strings.Join(f.violations, "; "), strings.Join(f.events, ", "), seed)
			}
		}
	})
}

// TestFleetExplorerReportsViolations violates each rule: the explorer must report it.
func TestFleetExplorerReportsViolations(t *testing.T) {
	inMemory(t, func(w *world) {
		f := newFleet(w, 0)
		defer f.end()
		last := f.nodes[fleetSize-1]
		f.nodes[0].off, f.soakedAt, f.paused, last.service = true, noon.Add(time.Second), true, new(slots.Slot)
		f.checkLimit(last)
		f.checkStage(last)
		f.checkReboot(last)
		for _, want := range []string{"beyond the limit", "passed a canary", "during the soak", "during a pause", "during a restart"} {
			if got := strings.Join(f.violations, "; "); !strings.Contains(got, want) {
				t.Errorf("the explorer reported %q, want %q", got, want)
			}
		}
	})
}
