package slots

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/recipes/coordtest"
)

// decision is the name under which TestExceptionsDecideLikeTheList knows the loader.
type decision = loader

// TestGrantReadsOnlyExceptions: neither a later stage nor missing machines make the winner read the list.
func TestGrantReadsOnlyExceptions(t *testing.T) {
	t.Parallel()
	const size = 100
	var read atomic.Int64
	g := newGroup(t, newClient(t, coorddtest.Start(t), countKeys(&read)), DefaultGroup)
	setPolicy(t, g, Policy{Max: at(3), CountMissing: true})
	var all []*fakeAgent
	for i := range size {
		all = append(all, boot(t, g, Status{ID: fmt.Sprint(i), Stage: 2 * i / size, Wanted: "a kernel"}))
	}
	for _, canary := range all[:size/2] {
		canary.Wanted = ""
		canary.report()
	}
	all[size/2].crash()
	newFakeMonitor(t, g).run(statusTTL)
	for i, refusal := range []Refusal{"", "", RefusedFull} {
		want := all[size-1-i].queue()
		read.Store(0)
		turn(t, g, want, noon, refusal)
		if n := read.Load(); n > size/4 {
			t.Errorf("machine %s has read %d keys", want.ID, n)
		}
		all[size-1-i].crash() // it is down
	}
}

// TestWaitingForACanaryIsCheap: a machine that asks again and again behind a canary does not read the list.
func TestWaitingForACanaryIsCheap(t *testing.T) {
	t.Parallel()
	const size = 100
	var read atomic.Int64
	g := newGroup(t, newClient(t, coorddtest.Start(t), countKeys(&read)), DefaultGroup)
	for i := range size {
		boot(t, g, Status{ID: fmt.Sprint(i), Stage: 2 * i / size})
	}
	boot(t, g, Status{ID: "canary", Wanted: "a kernel"})
	want := boot(t, g, Status{ID: "web", Stage: 1, Wanted: "a kernel"}).queue()

	read.Store(0)
	turn(t, g, want, noon, RefusedStage)
	if n := read.Load(); n > size/4 {
		t.Errorf("the machine has read %d keys", n)
	}
}

// TestUnhealthyMachinesAreCheap: one of them does not make the winner read the list. A whole fleet of them still gets its repairs.
func TestUnhealthyMachinesAreCheap(t *testing.T) {
	t.Parallel()
	const size = 100
	var read atomic.Int64
	client := newClient(t, coorddtest.Start(t), countKeys(&read))
	for broken, refusals := range map[int][]Refusal{1: {"", RefusedFull}, size: {"", "", RefusedFull}} {
		g := newGroup(t, client, fmt.Sprint("broken-", broken))
		setPolicy(t, g, Policy{Max: at(2), CountMissing: true})
		var all []*fakeAgent
		for i := range size {
			all = append(all, boot(t, g, Status{ID: fmt.Sprint(i), Wanted: "a kernel", Unhealthy: i < broken, Severity: severity(i < broken)}))
		}
		for i, refusal := range refusals {
			want := all[size-1-i].queue()
			read.Store(0)
			turn(t, g, want, noon, refusal)
			if n := read.Load(); broken < size && n > size/2 {
				t.Errorf("beside %d broken machines, machine %s has read %d keys", broken, want.ID, n)
			}
		}
	}
}

// TestExceptionsDecideLikeTheList compares a machine's decision with that on a whole snapshot, while agents come, change and go.
func TestExceptionsDecideLikeTheList(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	client, proven := coordtest.Start(t).NewClient(t).Client, 0
	for seed := range testenv.Rounds[uint64](6, 20) {
		rng, g := rand.New(rand.NewPCG(seed, 0)), groupOf(client, fmt.Sprint("seed-", seed), "g")
		setPolicy(t, g, Policy{Max: at(1 + rng.IntN(2)), IgnoreMissing: rng.IntN(2) != 0})
		asking := Status{ID: "asks", Stage: 1, Wanted: "a kernel", Unhealthy: seed%3 == 0, Severity: severity(seed%3 == 0)}
		want, agents := boot(t, g, asking).queue(), map[string]*fakeAgent{}
		want.Group = g.Name()
		for step := range 20 {
			disturb(t, g, rng, agents)
			s, asks := snapshot(t, g), sibling(g, g.Name())
			asks.DryRun()
			_, planned := s.Turns(g.Name(), noon).Next(&want)
			if _, err := asks.AcquireInTurn(t.Context(), want, noon); (err == nil) != (planned == nil) {
				t.Fatalf("seed %d, step %d: the machine gets %v, the plan says %v", seed, step, err, planned)
			}
			if isAll, _ := new(decision).readExceptionsOf(g.begin(t.Context(), "test"), g, &GroupView{}, newSnapshot(0), 1); isAll {
				proven++
			}
		}
	}
	if proven == 0 {
		t.Error("counts have never replaced the list")
	}
}

// disturb changes one of a few machines, some of which share an id.
func disturb(t *testing.T, g *Group, rng *rand.Rand, agents map[string]*fakeAgent) {
	t.Helper()
	n := rng.IntN(4)
	s := Status{ID: fmt.Sprint("id-", n%3), Hostname: fmt.Sprint("host-", n), Stage: rng.IntN(3), Wanted: []string{"", "", "a kernel"}[rng.IntN(3)]}
	s.Unhealthy = rng.IntN(4) == 0
	switch a, event := agents[s.Hostname], rng.IntN(8); {
	case event == 0:
		newFakeMonitor(t, g).run(statusTTL)
	case a == nil && event == 1: // an agent of an earlier release
		a = &fakeAgent{s, t, g, newLease(t, g.client)}
		testenv.Must(t, g.write(t.Context(), "report", g.putStatus(&machineKeys{}, a.lease, &Status{ID: "released-" + s.Hostname, Wanted: s.Wanted})...))
		agents[s.Hostname] = a
	case a == nil, event == 1: // the lease of the last agent may remain
		agents[s.Hostname] = boot(t, g, s)
	case event < 4:
		a.crash()
		delete(agents, s.Hostname)
	default:
		a.Wanted, a.Undecided, a.State = s.Wanted, event == 4, map[int]AgentState{5: AgentFailed, 6: AgentVerifying}[event]
		a.report()
	}
}

func severity(isDown bool) int {
	if isDown {
		return int(health.Down)
	}
	return 0
}
