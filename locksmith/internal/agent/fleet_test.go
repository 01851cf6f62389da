package agent

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/pipeline/quorum/quorumtest"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/coordtest"
)

var (
	firstSeed = flag.Uint64("seed", 0, "the first seed of TestExploreFleet")
	seeds     = flag.Uint64("seeds", fleetSeeds, "how many fleets TestExploreFleet runs")
)

const (
	fleetSeeds    = 12 // together they must take each way, and suffer each defect
	fleetSize     = 4  // agents in the group; half of them are canaries
	fleetSoak     = 10 * time.Second
	fleetEvents   = 400                    // random ones
	fleetTick     = 333 * time.Millisecond // between two of them
	fleetSettling = 60                     // rounds of steps in which all machines must serve after that
)

// fleet is a group with canaries that gets a new kernel, while its machines go down in all other ways too.
type fleet struct {
	*world    // has the operator's client
	unit      *slots.Group
	nodes     []*node
	zincati   *node // the FleetLock client among them
	max       int
	badKernel bool // the boot loader falls back
	paused    bool
	soakedAt  time.Time
	printed   []string // commands that the status has printed, and that nobody has run since

	repository     *repository // nil: the machines have the operator's own unit
	isDatabaseDead atomic.Bool
	isVoterDead    atomic.Bool // the one outside the fleet
	voters         quorumtest.Voters

	seen       *sync.Map // the ways that were taken, the defects that have struck, and the fates of updates
	events     []string
	violations []string
}

func (f *fleet) check(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *fleet) addViolation(who, what string) {
	if text := who + " " + what; !slices.Contains(f.violations, text) {
		f.violations = append(f.violations, text)
	}
}

// outOfService returns the machines of the group that a probe would find so, without those that are written off or excused.
func (f *fleet) outOfService(isExcused func(*node) bool) (names []string) {
	for _, n := range f.nodes {
		if n.group != nil && !n.is().serves() && !n.is().writtenOff && !n.isOverridden && !isExcused(n) {
			names = append(names, n.id)
		}
	}
	return names
}

// checkServing is the promise to users. It does not look at slots.
func (f *fleet) checkServing() {
	if out := f.outOfService(func(n *node) bool { return n.is().crashed }); len(out) > f.max {
		f.addViolation(strings.Join(out, ", "), fmt.Sprintf("are out of service, and the limit is %d", f.max))
	}
}

// checkGrant checks an agent that gets a slot. Here crashed machines count too, unless it has reported that it is unhealthy itself.
func (f *fleet) checkGrant(n *node, isUnhealthy bool) {
	if len(f.outOfService(func(other *node) bool { return other == n || (isUnhealthy && other.is().crashed) })) >= f.max {
		f.addViolation(n.id, "got a slot beyond the limit")
	}
	if slices.ContainsFunc(f.nodes, func(other *node) bool { return other.stage < n.stage && other.pending && !other.isOverridden }) {
		f.addViolation(n.id, "passed a canary")
	}
	if n.stage > 0 && time.Now().Before(f.soakedAt) {
		f.addViolation(n.id, "got a slot during the soak")
	}
}

// checkReboot checks an agent that asks logind.
func (f *fleet) checkReboot(n *node) {
	f.checkQuorum(n)
	if !n.is().drained {
		f.addViolation(n.id, "rebooted without a drain")
	}
	if n.group == nil {
		return
	}
	if f.paused {
		f.addViolation(n.id, "rebooted during a pause")
	}
	binds := func(r *rollout.Rollout) bool {
		return r.Unit == "" && r.Paused != nil && !slices.Contains(n.skippedIn, r.ID)
	}
	if slices.ContainsFunc(f.activeRollouts(), binds) {
		f.addViolation(n.id, "rebooted although its rollout is paused")
	}
	if n.is().starting && n.isRestarting() {
		f.addViolation(n.id, "rebooted during a restart")
	}
}

// inFleet runs a test in a bubble, with a fleet whose agents have just seen the new kernel.
func inFleet(t *testing.T, seed uint64, seen *sync.Map, test func(*fleet)) {
	dir, err := os.MkdirTemp("/dev/shm", "agent-test-")
	testenv.Must(t, err)
	defer os.RemoveAll(dir)
	synctest.Test(t, func(t *testing.T) {
		server := coordtest.Start(t)
		f := &fleet{max: 1 + int(seed%2), badKernel: seed%6 == 5, seen: seen}
		f.world = &world{T: t, client: server.NewClient(t).Client, machine: &simulated{}, state: dir, now: time.Now()}
		f.restart() // this agent never runs; it has an open schedule
		f.join()
		f.setPolicies()
		defer f.end()
		f.addNodes(server)
		f.addVoters()
		test(f)
	})
}

// join gives the world the fleet's group, through its own client.
func (w *world) join() {
	group, err := slots.NewGroup(w.client, slots.DefaultPrefix, "web")
	testenv.Must(w, err)
	w.group, w.rollouts = group, rollout.NewStore(w.client, slots.DefaultPrefix)
}

// setPolicies leaves only the group's limit to keep machines in service.
func (f *fleet) setPolicies() {
	var err error
	f.unit, err = slots.NewGroup(f.client, slots.DefaultPrefix, unitname.Group(web))
	f.check(err)
	_, _, err = f.group.ChangePolicy(f.Context(), func(p *slots.Policy) {
		p.Max, p.Breaker, p.SoakSeconds, p.CountMissing = &f.max, new(0), int64(fleetSoak/time.Second), true
	})
	_, _, unitErr := f.unit.ChangePolicy(f.Context(), func(p *slots.Policy) { p.Max, p.Breaker = new(fleetSize), new(0) })
	f.check(errors.Join(err, unitErr))
}

func (f *fleet) addNodes(server *coordtest.Server) {
	add := func(name string) *node {
		n := &node{fleet: f, line: server.NewClient(f.T), defects: map[defect]bool{}, endCommand: func() {}}
		n.world = &world{
			T: f.T, client: n.line.Client, id: name, hostname: name, state: filepath.Join(f.state, name),
			health: config.Health{Deadline: fleetSoak}, machine: &simulated{boot: 1000 * len(f.nodes), running: oldRelease},
		}
		f.check(os.Mkdir(n.state, 0o700))
		f.nodes = append(f.nodes, n)
		return n
	}
	for i := range fleetSize {
		n := add(fmt.Sprint("m", i))
		n.join()
		n.stage, n.allowed = 2*i/fleetSize, config.Rollouts{Reboot: true, Restart: []string{web}, Update: upgradeUnit, WithoutUsers: true}
		n.pending, n.machine.wanted, n.machine.target = true, []string{"a new kernel"}, machine.Release{Kernel: newKernel.Kernel}
		f.startAgent(n, n.restart)
		f.step(n)
	}
	f.zincati = add("zincati")
	f.zincati.join()
	loner := add("loner")
	f.startAgent(loner, loner.restart)
}

func (f *fleet) end() {
	for _, n := range f.nodes {
		f.powerOff(n)
	}
}

// pass lets time pass, in which restarts go on.
func (f *fleet) pass(d time.Duration) {
	synctest.Wait()
	f.checkServing()
	time.Sleep(d)
	synctest.Wait()
	f.checkServing()
	f.checkUpdateSlots()
}

// disturb applies random events. Each fleet has much of some rare ones and none of others, so that they meet.
func (f *fleet) disturb(random *rand.Rand) {
	var choices []fleetInput
	for _, input := range f.inputs() {
		if input.weight < 10 {
			input.weight *= []int{0, 1, 1, 6}[random.IntN(4)]
		}
		choices = append(choices, slices.Repeat([]fleetInput{input}, input.weight)...)
	}
	for len(f.events) < fleetEvents && len(f.violations) == 0 {
		input, n := choices[random.IntN(len(choices))], f.nodes[random.IntN(len(f.nodes))]
		f.apply(input, n)
	}
}

func (f *fleet) apply(input fleetInput, n *node) {
	if input.apply(f, n) {
		f.pass(fleetTick)
		f.events = append(f.events, fmt.Sprintf("%s: %s -> %s", n.id, input.name, n.describe()))
	}
}

func (f *fleet) applyNamed(n *node, names ...string) {
	all := f.inputs()
	for _, name := range names {
		f.apply(all[slices.IndexFunc(all, func(input fleetInput) bool { return input.name == name })], n)
	}
}

func (n *node) describe() string {
	if !n.runsAgent() {
		return fmt.Sprintf("%+v", n.is())
	}
	return fmt.Sprintf("%+v, %s: %s", n.is(), n.agent.State(), n.agent.why)
}

// settle repairs everything but the kernel. Then all machines must serve with it, unless it has failed on one.
func (f *fleet) settle() {
	f.resume(nil)
	f.isDatabaseDead.Store(false)
	f.isVoterDead.Store(false)
	f.decide(f.rollouts.Cancel)
	for range fleetSettling {
		for _, n := range f.nodes {
			f.powerOn(n)
			f.finishUpdate(n)
			f.acceptUpdate(n)
			f.repair(n)
			f.unlock(n)
			f.run(n)
		}
		f.pass(fleetSoak / 2)
		holders, err := f.group.AllHolders(f.Context())
		f.check(err)
		isBusy := len(holders) > 0 || slices.ContainsFunc(f.nodes, func(n *node) bool { return n.pending || !n.is().serves() })
		if !isBusy || f.badKernel && slices.ContainsFunc(f.nodes[:fleetSize], (*node).isStoppedByKernel) {
			return
		}
	}
	for _, n := range f.nodes {
		f.addViolation(n.id, "is still "+n.describe())
	}
}

// isStoppedByKernel includes a machine whose canaries run the old kernel, although none has failed.
func (n *node) isStoppedByKernel() bool {
	awaitsKernel := func(r reason.Reason) bool { return r.Code == reason.Canary && r.Subject != "" }
	return n.agent.State() == Failed || slices.ContainsFunc(n.agent.why, awaitsKernel)
}

// beginBySeed takes some fleets to a situation that random events seldom reach.
func (f *fleet) beginBySeed(seed uint64) {
	if seed%4 == 1 || seed%4 == 2 { // twelve seeds begin with each fate
		f.beginWithUpdate(updateFates[int(seed/2+seed/12)%len(updateFates)])
	}
	if seed%12 == 3 || seed%12 == 4 { // under both limits
		f.beginWithRelapse()
	}
}

func (f *fleet) explore(seed uint64) {
	defer func() {
		if f.Failed() {
			f.Logf("the events:\n%s\nrepeat it with: go test ./locksmith/internal/agent -run '%s' -seed %d -seeds 1",
				strings.Join(f.events, "\n"), strings.Replace(f.Name(), "/", "$/", 1), seed)
		}
	}()
	if i := int(seed/2) % (len(defects) + 1); i < len(defects) { // twelve seeds begin with each or none, under both limits
		f.spread(defects[i])
	}
	f.disturb(rand.New(rand.NewPCG(seed, 0)))
	if len(f.violations) == 0 {
		f.settle()
	}
	if len(f.violations) > 0 {
		f.Error(strings.Join(f.violations, "; "))
	}
}

// TestExploreFleet mixes all ways to go down, fails their steps, and counts after each event how many machines serve.
// A seed fixes the events, but not which of two waiting restarts reaches the store first.
func TestExploreFleet(t *testing.T) {
	t.Parallel()
	var wanted []any
	for _, way := range rules.Ways() {
		if fleetRequests[way] == nil {
			t.Fatalf("no event takes the way %s", way)
		}
		wanted = append(wanted, way)
	}
	for _, d := range defects {
		wanted = append(wanted, d)
	}
	for _, event := range slices.Concat(updateFates, printedVerbs, []string{databaseDies, serviceCrashes, voterDies}) {
		wanted = append(wanted, event)
	}
	var seen sync.Map
	count := testenv.Rounds(1, *seeds)
	for seed := *firstSeed; seed < *firstSeed+count; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inFleet(t, seed, &seen, func(f *fleet) {
				f.beginBySeed(seed)
				f.explore(seed)
			})
		})
	}
	for _, what := range wanted {
		if _, ok := seen.Load(what); !ok && *firstSeed == 0 && count >= fleetSeeds {
			t.Errorf("no fleet has come to this: %s", what)
		}
	}
}

// TestFleetExplorerReportsViolations violates each rule: the explorer must report it.
func TestFleetExplorerReportsViolations(t *testing.T) {
	inFleet(t, 0, new(sync.Map), func(f *fleet) {
		last := f.nodes[fleetSize-1]
		f.restartCommand(last)
		f.pass(fleetTick)
		f.beginRollout(rollout.Request{})
		f.decide(f.pauseRollout)
		f.nodes[0].change(func(t *truth) { t.stopped = true })
		last.change(func(t *truth) { t.starting = true })
		f.soakedAt, f.paused = time.Now().Add(time.Second), true
		f.checkServing()
		f.checkGrant(last, false)
		f.checkTakeDown(f.nodes[1])
		f.isVoterDead.Store(true)
		f.checkReboot(last)
		f.checkUpdateStart(last)
		last.change(func(t *truth) { t.updating = true })
		f.checkUpdateStart(last)
		f.checkUpdateSlots()
		f.check(errors.Join(last.host("").Hooks(f.Context(), "after", nil, nil), last.host(rules.Reboot).Reboot(f.Context())))
		for _, want := range []string{
			"m0, m3 are out of service", "m1 was taken down beside m0, m3", "beyond the limit", "passed a canary", "during the soak",
			"rebooted without a drain", "rebooted during a pause", "its rollout is paused", "during a restart",
			"updated without a drain", "updated during a pause", "without a rollout", "its update twice", "took the quorum down",
			"lost the slot of its update", "undrained during its update", "rebooted during its update",
		} {
			if got := strings.Join(f.violations, "; "); !strings.Contains(got, want) {
				f.Errorf("the explorer reported %q, want %q", got, want)
			}
		}
	})
}

// TestLockWarnsOfTheAgentsSlot: the agent would release that slot in the middle of the operator's work.
func TestLockWarnsOfTheAgentsSlot(t *testing.T) {
	inFleet(t, 0, new(sync.Map), func(f *fleet) {
		n := f.nodes[0]
		f.step(n)
		f.phases(slots.Held)
		f.lock(n)
		if n.isLocked {
			f.Error("lock has succeeded without a warning")
		}
	})
}
