package slots

import (
	"errors"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
)

// wantRefusal checks that a machine gets no slot outside the queue.
func wantRefusal(t *testing.T, g *Group, want Request, kind Refusal, why string) {
	t.Helper()
	_, err := g.Acquire(t.Context(), want)
	if refused, ok := errors.AsType[*RefusedError](err); !ok || refused.Kind != kind || !strings.Contains(refused.Why, why) {
		t.Fatalf("Acquire for %s returned %v, want refusal %q with %q", want.ID, err, kind, why)
	}
}

func grant(t *testing.T, g *Group, want Request) *Slot {
	t.Helper()
	s, err := g.Acquire(t.Context(), want)
	testenv.Must(t, err)
	return s
}

func restartOn(g *Group, id string) Request {
	return Request{ID: id, Hostname: id, Home: g.Name(), TakenBy: TakenByRestart, Reason: "restart of nginx"}
}

func testCountMissing(t *testing.T, g *Group) {
	boot(t, g, Status{ID: "a"}).crash()
	twin := boot(t, g, Status{ID: "twin"})
	turn(t, g, twin.queue(), noon, RefusedFull) // without any policy
	wantRefusal(t, g, Request{ID: "of FleetLock"}, RefusedFull, "by a (silent)")
	wantRefusal(t, sibling(g, "unit"), restartOn(g, "twin"), RefusedFull, "by a (silent)")
	release(t, grant(t, g, Request{ID: "a"})) // it does not stand in its own way
	boot(t, g, Status{ID: "a"})
	release(t, grant(t, g, Request{ID: "of FleetLock"}))
	turn(t, g, twin.queue(), noon, "") // that client is silent now

	setPolicy(t, g, Policy{Max: at(2)})
	twin.crash() // with its slot, so it counts once
	grant(t, g, Request{ID: "a"})
}

func testLimitsCountMissing(t *testing.T, g *Group) {
	other := sibling(g, "other")
	boot(t, g, Status{ID: "a", Zone: "east", Member: "m1"}).crash()
	setPolicy(t, g, Policy{Max: at(9), PerZone: 1})
	wantRefusal(t, g, Request{ID: "b", Zone: "east"}, RefusedZone, "a (silent)")
	wantRefusal(t, other, Request{ID: "b", Member: "m2"}, RefusedMember, "is silent; if a is gone for good, was reinstalled or no longer runs an agent, run: locksmithctl --group "+g.Name()+" forget a")

	first, second := boot(t, g, Status{ID: "first", Zone: "east"}).queue(), boot(t, g, Status{ID: "second", Zone: "west"}).queue()
	setPolicy(t, g, Policy{Max: at(2), PerZone: 1})
	turn(t, g, first, noon, RefusedZone)
	release(t, turn(t, g, second, noon, ""))

	boot(t, g, Status{ID: "c", Zone: "west"}).crash()
	setPolicy(t, g, Policy{Max: at(9), Zones: 1})
	wantRefusal(t, g, Request{ID: "b", Zone: "east"}, RefusedZone, "1 other zones")
	wantRefusal(t, g, Request{ID: "b", Zone: "east"}, RefusedZone, " forget c") // a is in its own zone

	_, _, err := g.Fleet.ChangePolicy(t.Context(), func(p *Policy) { p.Max = at(2) })
	testenv.Must(t, err)
	wantRefusal(t, other, Request{ID: "b"}, RefusedCluster, "a (silent), c (silent)")
}

func testRestartCounts(t *testing.T, g *Group) {
	unit := sibling(g, "unit")
	boot(t, g, Status{ID: "a"})
	reboot := grant(t, g, Request{ID: "b", Hostname: "b"})
	wantRefusal(t, unit, restartOn(g, "a"), RefusedFull, "in group g/1, every slot is taken: by b")

	// A restart that its group holds back does not hold back those of other groups.
	enqueue(t, unit, restartOn(g, "a"))
	release(t, turn(t, unit, enqueue(t, unit, restartOn(sibling(g, "other"), "x")), noon, ""))

	release(t, reboot)
	restart := turn(t, unit, restartOn(g, "a"), noon, "")
	wantRefusal(t, g, Request{ID: "b"}, RefusedFull, "by a (restart of nginx)")
	release(t, grant(t, sibling(g, "another unit"), restartOn(g, "a")))

	testenv.Must(t, restart.Paused(t.Context()))
	testenv.Must(t, g.Pause(t.Context(), Pause{By: "ann"}))
	if err := restart.Paused(t.Context()); !errors.Is(err, ErrRefused) {
		t.Errorf("Paused returned %v, want the pause of the machine's group", err)
	}
	release(t, restart)
	wantRefusal(t, unit, restartOn(g, "a"), RefusedPaused, "group g/1 is paused")
	testenv.Must(t, g.Resume(t.Context(), "ann", noon))

	ofEarlierRelease := restartOn(g, "a")
	ofEarlierRelease.Home = ""
	grant(t, unit, ofEarlierRelease)
	wantRefusal(t, g, Request{ID: "b"}, RefusedFull, "by a (restart of nginx)")
}

func testRestartExcludes(t *testing.T, g *Group) {
	unit, a := sibling(g, "unit"), Request{ID: "a", Hostname: "a", TakenBy: TakenByAgent}
	setPolicy(t, g, Policy{Max: at(9)})
	restart := grant(t, unit, restartOn(g, "a"))
	wantRefusal(t, g, a, RefusedBusy, "is not over")
	release(t, grant(t, g, Request{ID: "a", Hostname: "a clone"}))
	testenv.Must(t, restart.Fail(t.Context(), "it crashed", noon))
	wantRefusal(t, g, a, RefusedBusy, "it crashed")
	release(t, restart)

	setPolicy(t, g, Policy{})
	reboot := grant(t, g, a)
	for _, phase := range []Phase{Held, Draining, Rebooting} {
		testenv.Must(t, reboot.SetPhase(t.Context(), phase, "1", ""))
		wantRefusal(t, unit, restartOn(g, "a"), RefusedBusy, "about to reboot")
	}
	testenv.Must(t, reboot.SetPhase(t.Context(), Back, "2", ""))
	grant(t, unit, restartOn(g, "a"))
}

func testStandIn(t *testing.T, g *Group) {
	wantKeys := func(want int64) {
		t.Helper()
		if found, err := g.client.Get(t.Context(), g.HoldersPrefix(), clientv3.WithPrefix()); err != nil || found.Count != want {
			t.Fatalf("the group has the holder keys %v, %v, want %d", found, err, want)
		}
	}
	unit, m := sibling(g, "unit"), newFakeMonitor(t, g)
	setPolicy(t, g, Policy{Max: at(3)})
	grantWithStandIn := func() *Slot { // as the last release does
		slot := grant(t, unit, restartOn(g, "a"))
		standIn := storedRecord{StandsFor: unit.holderKey("a")}
		standIn.Request, standIn.Phase = Request{ID: "a unit", Group: g.Name(), Stage: MaxStage, TakenBy: TakenByOperator}, Held
		_, err := g.client.Do(t.Context(), putJSON(g.holderKey(standIn.ID), standIn))
		testenv.Must(t, err)
		return slot
	}

	own := grant(t, unit, restartOn(g, "a"))
	wantKeys(0)
	release(t, own)

	restart := grantWithStandIn()
	m.run(time.Second)
	wantKeys(1)
	if state, err := g.State(t.Context()); err != nil || state.Available != 2 || len(state.Holders) != 0 || len(state.AlsoDown) != 1 {
		t.Errorf("the state is %+v, %v, want that the restart counts once", state, err)
	}
	release(t, restart)
	wantKeys(0)

	unlock := func() { // as an earlier release does
		_, err := g.client.Delete(t.Context(), unit.holderKey("a"))
		testenv.Must(t, err)
	}
	grantWithStandIn()
	unlock()
	due := m.review(snapshot(t, g))
	grantWithStandIn()
	testenv.Must(t, due[0](t.Context()))
	wantKeys(1)
	unlock()
	m.run(time.Second)
	wantKeys(0)
}

func testLimitZeroStops(t *testing.T, g *Group) {
	setPolicy(t, g, Policy{Max: at(2)})
	slot := acquire(t, g, "a")
	acquire(t, g, "b")
	setPolicy(t, g, Policy{Max: at(1)})
	testenv.Must(t, slot.Paused(t.Context()))
	setPolicy(t, g, Policy{Max: at(0)})
	if err := slot.Paused(t.Context()); !errors.Is(err, ErrRefused) {
		t.Errorf("Paused returned %v, want a refusal", err)
	}
}

func testFailWithoutSlot(t *testing.T, g *Group) {
	other := acquire(t, g, "other")
	slot, err := g.FailWithoutSlot(t.Context(), Record{Request: Request{ID: "a"}}, "no network", noon)
	testenv.Must(t, err)
	if again, err := g.FailWithoutSlot(t.Context(), Record{Request: Request{ID: "a"}}, "no network", noon); err != nil || again.Fence() != slot.Fence() {
		t.Errorf("a second call returned %+v, %v, want the same slot", again, err)
	}
	if terms, err := g.Terms(t.Context()); err != nil || terms.Standing.Failures != 1 {
		t.Errorf("the standing is %+v, %v, want one failure", terms.Standing, err)
	}
	release(t, other)
	wantRefusal(t, g, Request{ID: "b"}, RefusedFull, "by a")
	release(t, slot)
}

func testCanaryOutsideQueue(t *testing.T, g *Group) {
	setPolicy(t, g, Policy{Max: at(9)})
	canary := boot(t, g, Status{ID: "canary", Wanted: "a kernel", Blocked: []string{"the window is closed"}})
	web := boot(t, g, Status{ID: "web", Stage: 1, Wanted: "a kernel"})
	waits := func(why string) {
		t.Helper()
		asks := sibling(g, g.Name())
		for range 2 { // with the list, and with the hint
			if _, err := asks.AcquireInTurn(t.Context(), web.queue(), noon); err == nil || !strings.Contains(err.Error(), why) {
				t.Fatalf("AcquireInTurn returned %v, want %q", err, why)
			}
		}
	}
	waits("canary of stage 0 comes before stage 1, and is not done: the window is closed")
	canary.crash()
	waits("does not respond; if canary is gone for good, was reinstalled or no longer runs an agent, run: locksmithctl --group " + g.Name() + " forget canary")
	canary = boot(t, g, Status{ID: "canary", Undecided: true})
	waits("comes before")
	canary.Undecided, canary.State = false, AgentVerifying
	canary.report()
	waits("comes before")
	canary.State = AgentFailed // and unlocked
	canary.report()
	waits("comes before")
	canary.crash()
	waits("does not respond")
	canary = boot(t, g, Status{ID: "canary"})
	release(t, turn(t, g, web.queue(), noon, ""))

	put(t, g, g.agentKey("old"), `{"id":"old","state":"closed","wanted":"a kernel"}`)
	waits("old of stage 0")
	put(t, g, g.agentKey("old"), `{"id":"old","state":"idle"}`)

	canary.crash() // it wants nothing
	setPolicy(t, g, Policy{Max: at(9), IgnoreMissing: true})
	release(t, turn(t, g, web.queue(), noon, ""))
	setPolicy(t, g, Policy{Max: at(9)})
	waits("does not respond")
	forget(t, g, "canary")
	turn(t, g, web.queue(), noon, "")
}

// A canary that crashes and boots again at once is never missing.
func testCrashBeginsTheSoakAgain(t *testing.T, g *Group) {
	setPolicy(t, g, Policy{Max: at(9), SoakSeconds: 3600})
	boot(t, g, Status{ID: "canary"}).crash()
	web := boot(t, g, Status{ID: "web", Stage: 1}).queue()
	crash := noon.Add(50 * time.Minute)
	boot(t, g, Status{ID: "canary", BootID: "after a panic", Since: crash})
	turn(t, g, web, crash.Add(59*time.Minute), RefusedStage)
	turn(t, g, web, crash.Add(time.Hour), "")
}

func testCanarySoaks(t *testing.T, g *Group) {
	setPolicy(t, g, Policy{Max: at(9), SoakSeconds: 3600})
	back := noon.Add(5 * time.Hour)
	boot(t, g, Status{ID: "canary", Wanted: "a kernel"}).crash()
	canary := boot(t, g, Status{ID: "canary", BootID: "by hand", Since: back})
	web := boot(t, g, Status{ID: "web", Stage: 1}).queue()
	turn(t, g, web, back.Add(59*time.Minute), RefusedStage)
	canary.crash()
	turn(t, g, web, back.Add(time.Hour), RefusedStage)

	web.Since = time.Now().Add(2 * time.Hour) // for the next update
	turn(t, g, web, web.Since.Add(time.Hour), RefusedStage)
	setPolicy(t, g, Policy{Max: at(9), SoakSeconds: 3600, IgnoreMissing: true})
	turn(t, g, web, web.Since.Add(time.Hour), "")
}

func testStagesAfterOutage(t *testing.T, g *Group) {
	setPolicy(t, g, Policy{SoakSeconds: 600})
	w := &Waiter{Group: g, Options: &recipes.SessionOptions{TTLSeconds: 600}, Foreign: func(Record) string { return "" }}
	defer w.Detach()
	testenv.Must(t, w.Report(t.Context(), Status{ID: "web", Stage: 1}))
	w.Session.Detach() // as in an outage, during which the soak time passes
	want, back := Request{ID: "web", Stage: 1, Since: noon}, noon.Add(time.Hour)
	if _, err := w.Acquire(t.Context(), want, back); !errors.Is(err, ErrRefused) {
		t.Fatalf("right after an outage Acquire returned %v, want a refusal", err)
	}
	_, err := w.Acquire(t.Context(), want, back.Add(statusTTL))
	testenv.Must(t, err)
}

// TestSemaphoreCountsMissing: the locksmith of CoreOS gets no slot while a machine is down, and leaves the policy whole.
func TestSemaphoreCountsMissing(t *testing.T) {
	t.Parallel()
	client := newClient(t, coorddtest.Start(t))
	g, semaphores := newGroup(t, client, DefaultGroup), Semaphores{client}
	setPolicy(t, g, Policy{CountMissing: true})
	boot(t, g, Status{ID: "a"}).crash()
	for value, want := range map[string]bool{`{"max":1,"holders":["b"]}`: true, `{"max":2,"holders":["b","c"]}`: true, `{"max":0}`: false} {
		if _, refusal, err := semaphores.Swap(t.Context(), "", 0, value); err != nil || strings.Contains(refusal, "a (silent)") != want {
			t.Errorf("the swap to %s returned %q, %v", value, refusal, err)
		}
	}
	if terms, err := g.Terms(t.Context()); err != nil || !terms.Policy.CountMissing {
		t.Errorf("the policy is %+v, %v", terms.Policy, err)
	}
}

// TestGrantNeedsCurrentCount changes what counts as down between the decision for a grant and its transaction.
func TestGrantNeedsCurrentCount(t *testing.T) {
	t.Parallel()
	endpoint := coorddtest.Start(t)
	for name, change := range map[string]func(*testing.T, *Group){
		"its machine reboots": func(t *testing.T, g *Group) { grant(t, g, Request{ID: "a"}) },
		"its group is paused": func(t *testing.T, g *Group) { testenv.Must(t, g.Pause(t.Context(), Pause{})) },
		"missing machines of another group count": func(t *testing.T, g *Group) {
			setPolicy(t, sibling(g, "other"), Policy{CountMissing: true})
		},
	} {
		t.Run(name, func(t *testing.T) {
			quiet := newGroupAlone(t, newClient(t, endpoint))
			boot(t, sibling(quiet, "other"), Status{ID: "x", Member: "m1"}).crash()
			lossy := newGroupAlone(t, newClient(t, endpoint, beforeCommit(func() { change(t, quiet) })))
			want := restartOn(quiet, "a")
			want.Member = "m2"
			if _, err := sibling(lossy, "unit").Acquire(t.Context(), want); !errors.Is(err, ErrRefused) {
				t.Errorf("Acquire for a restart returned %v, want a refusal", err)
			}
		})
	}
}
