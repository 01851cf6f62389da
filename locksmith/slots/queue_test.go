package slots

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func newLease(t *testing.T, c *clientv3.Client) clientv3.LeaseID {
	t.Helper()
	granted, err := c.Grant(t.Context(), 600)
	if err != nil {
		t.Fatal(err)
	}
	return granted.ID
}

func enqueue(t *testing.T, g *Group, want Request) Request {
	t.Helper()
	if err := g.Enqueue(t.Context(), newLease(t, g.client), want); err != nil {
		t.Fatal(err)
	}
	return want
}

// turn calls AcquireInTurn and checks the refusal; "" means a grant.
func turn(t *testing.T, g *Group, want Request, now time.Time, refusal Refusal) *Slot {
	t.Helper()
	s, err := g.AcquireInTurn(t.Context(), want, now)
	refused, ok := errors.AsType[*RefusedError](err)
	if refusal == "" && err != nil || refusal != "" && (!ok || refused.Kind != refusal) {
		t.Fatalf("AcquireInTurn of %s returned %v, want refusal %q", want.ID, err, refusal)
	}
	return s
}

func release(t *testing.T, s *Slot) {
	t.Helper()
	if err := s.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func TestQueue(t *testing.T) { onEachStore(t, testQueueOn) }

func testQueueOn(t *testing.T, endpoint string) {
	client := newClient(t, endpoint)
	for name, test := range map[string]func(*testing.T, *Group){
		"stage, priority and arrival give the order":  testOrder,
		"a machine keeps its place under a new lease": testPlace,
		"only machines in the queue get slots":        testNotQueued,
		"a slot is held since its grant":              testHeldSince,
		"many machines are ahead":                     testManyAhead,
		"a dead machine loses its slot after a time":  testReleaseAfter,
		"a machine that is being checked is not dead": testReleaseAfterSparesChecks,
		"only an absent machine loses its slot":       testReleaseIfAbsent,
		"failed machines and operators keep slots":    testKept,
		"machines with one id report side by side":    testClones,
		"the breaker pauses, and resume resets it":    testBreaker,
		"a good return lets the next stage start":     testReturned,
		"a late return is a return":                   testLateReturn,
		"wrong clocks of other machines":              testWrongClocks,
		"pause and resume":                            testPause,
		"the history is complete and bounded":         testHistory,
		"a snapshot shows the fleet":                  testSnapshot,
		"a group and the cluster limit concurrently":  testClusterLimit,
	} {
		t.Run(name, func(t *testing.T) { test(t, newGroupAlone(t, client)) })
	}
}

// newGroupAlone returns a group below a key prefix that only this test uses.
func newGroupAlone(t *testing.T, c *clientv3.Client) *Group {
	t.Helper()
	g, err := NewGroup(c, "test/"+t.Name(), "g/1")
	if err != nil {
		t.Fatal(err)
	}
	return g
}

func testOrder(t *testing.T, g *Group) {
	want := []Request{
		{ID: "canary"}, {ID: "urgent", Stage: 1, Priority: 5}, {ID: "first", Stage: 1}, {ID: "second", Stage: 1},
	}
	for _, i := range []int{2, 1, 3, 0} {
		enqueue(t, g, want[i])
	}
	for i, r := range want {
		for _, later := range want[i+1:] {
			refusal := RefusedQueue
			if later.Stage > r.Stage {
				refusal = RefusedStage
			}
			turn(t, g, later, noon, refusal)
		}
		release(t, turn(t, g, r, noon, ""))
	}
}

func testPlace(t *testing.T, g *Group) {
	first, second := Request{ID: "first"}, Request{ID: "second"}
	enqueue(t, g, first)
	enqueue(t, g, second)
	enqueue(t, g, first)
	turn(t, g, second, noon, RefusedQueue)
	lease := newLease(t, g.client)
	if err := g.Enqueue(t.Context(), lease, first); err != nil {
		t.Fatal(err)
	}
	if _, err := g.client.Revoke(t.Context(), lease); err != nil {
		t.Fatal(err)
	}
	turn(t, g, second, noon, "")
}

func testNotQueued(t *testing.T, g *Group) {
	if _, err := g.AcquireInTurn(t.Context(), Request{ID: "a"}, noon); !errors.Is(err, ErrNotQueued) {
		t.Errorf("AcquireInTurn before Enqueue returned %v, want ErrNotQueued", err)
	}
	a := enqueue(t, g, Request{ID: "a"})
	if err := g.Leave(t.Context(), a); err != nil {
		t.Fatal(err)
	}
	if _, err := g.AcquireInTurn(t.Context(), a, noon); !errors.Is(err, ErrNotQueued) {
		t.Errorf("AcquireInTurn after Leave returned %v, want ErrNotQueued", err)
	}
	enqueue(t, g, a)
	s := turn(t, g, a, noon, "")
	if again := turn(t, g, a, noon, ""); again.Fence() != s.Fence() {
		t.Errorf("a second AcquireInTurn changed the fence from %d to %d", s.Fence(), again.Fence())
	}
	enqueue(t, g, a)
	turn(t, g, a, noon, "")
	if state, err := g.State(t.Context()); err != nil || state.Waiting != 0 || len(state.Holders) != 1 {
		t.Errorf("after a holder entered the queue again, the group is %+v, %v", state, err)
	}
	for _, bad := range []Request{{}, {ID: "a", Stage: -1}, {ID: "a", Stage: MaxStage + 1}, {ID: "a", Priority: MaxPriority + 1}} {
		if err := g.Enqueue(t.Context(), clientv3.NoLease, bad); !errors.Is(err, ErrName) {
			t.Errorf("Enqueue of %+v returned %v, want ErrName", bad, err)
		}
	}
}

func testManyAhead(t *testing.T, g *Group) {
	lease := newLease(t, g.client)
	for i := range 18 {
		if err := g.Enqueue(t.Context(), lease, Request{ID: fmt.Sprintf("m%03d", i), Zone: "z1"}); err != nil {
			t.Fatal(err)
		}
	}
	if _, _, err := g.ChangePolicy(t.Context(), func(p *Policy) { p.Max, p.Zones = at(2), 1 }); err != nil {
		t.Fatal(err)
	}
	acquire(t, g, "h") // of another zone, so no machine of z1 can get a slot
	last := enqueue(t, g, Request{ID: "last"})
	behind := enqueue(t, g, Request{ID: "behind"})
	turn(t, g, behind, noon, RefusedQueue)
	turn(t, g, last, noon, "")
}

// setPolicy replaces the group's policy.
func setPolicy(t *testing.T, g *Group, p Policy) {
	t.Helper()
	if _, _, err := g.ChangePolicy(t.Context(), func(was *Policy) { *was = p }); err != nil {
		t.Fatal(err)
	}
}

func testReleaseAfter(t *testing.T, g *Group) {
	setPolicy(t, g, Policy{DeadHolder: ReleaseAfter, DeadAfterSeconds: 600})
	dead := acquire(t, g, "dead")
	if err := dead.SetPhase(t.Context(), Rebooting, "boot-1", ""); err != nil {
		t.Fatal(err)
	}
	r, err := dead.Verify(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	next := enqueue(t, g, Request{ID: "next"})
	if _, err := g.AcquireInTurn(t.Context(), next, r.PhaseSince.Add(599*time.Second)); !errors.Is(err, ErrFull) {
		t.Fatalf("AcquireInTurn before the time returned %v, want ErrFull", err)
	}
	turn(t, g, next, r.PhaseSince.Add(600*time.Second), "")
	if _, err := dead.Verify(t.Context()); !errors.Is(err, ErrNotHeld) {
		t.Errorf("Verify of the dead machine returned %v, want ErrNotHeld", err)
	}
	if st, err := g.Terms(t.Context()); err != nil || st.Standing.Failures != 1 {
		t.Errorf("the standing is %+v, %v, want one failure", st, err)
	}
}

func testReleaseAfterSparesChecks(t *testing.T, g *Group) {
	setPolicy(t, g, Policy{DeadHolder: ReleaseAfter, DeadAfterSeconds: 600, IgnoreMissing: true})
	back := acquire(t, g, "back")
	for _, phase := range []Phase{Rebooting, Back, Verifying} {
		if err := back.SetPhase(t.Context(), phase, "boot-"+string(phase), ""); err != nil {
			t.Fatal(err)
		}
	}

	lease := newLease(t, g.client)
	if err := g.Report(t.Context(), lease, Status{ID: "back", State: "verifying"}); err != nil {
		t.Fatal(err)
	}
	next, later := enqueue(t, g, Request{ID: "next"}), time.Now().Add(time.Hour)
	turn(t, g, next, later, RefusedFull)

	if _, err := g.client.Revoke(t.Context(), lease); err != nil {
		t.Fatal(err)
	}
	turn(t, g, next, later, "")
}

func testReleaseIfAbsent(t *testing.T, g *Group) {
	setPolicy(t, g, Policy{DeadHolder: ReleaseIfAbsent, DeadAfterSeconds: 600})
	if _, err := g.Acquire(t.Context(), Request{ID: "silent", TakenBy: TakenByAgent}); err != nil {
		t.Fatal(err)
	}
	lease := newLease(t, g.client)
	if err := g.Report(t.Context(), lease, Status{ID: "silent", State: "verifying"}); err != nil {
		t.Fatal(err)
	}
	next, later := enqueue(t, g, Request{ID: "next"}), time.Now().Add(time.Hour)
	if _, err := g.AcquireInTurn(t.Context(), next, later); !errors.Is(err, ErrFull) {
		t.Fatalf("although the holder's agent is alive, AcquireInTurn returned %v", err)
	}
	if _, err := g.client.Revoke(t.Context(), lease); err != nil {
		t.Fatal(err)
	}
	turn(t, g, next, later, RefusedFull) // it has lost its slot, but is still down
	forget(t, g, "silent")
	turn(t, g, next, later, "")

	setPolicy(t, g, Policy{Max: at(2), DeadHolder: ReleaseIfAbsent, DeadAfterSeconds: 600})
	if _, err := g.Acquire(t.Context(), Request{ID: "other agent", TakenBy: "fleetlock"}); err != nil {
		t.Fatal(err)
	}
	setPolicy(t, g, Policy{Max: at(1), DeadHolder: ReleaseIfAbsent, DeadAfterSeconds: 600})
	last := enqueue(t, g, Request{ID: "last"})
	if _, err := g.AcquireInTurn(t.Context(), last, later); !errors.Is(err, ErrFull) {
		t.Fatalf("although the holder has no locksmithd, AcquireInTurn returned %v", err)
	}
}

func testClones(t *testing.T, g *Group) {
	a, b := newLease(t, g.client), newLease(t, g.client)
	report := func(lease clientv3.LeaseID, hostname string, state AgentState) {
		t.Helper()
		if err := g.Report(t.Context(), lease, Status{ID: "m", Hostname: hostname, State: state}); err != nil {
			t.Fatal(err)
		}
	}
	want := func(want ...string) {
		t.Helper()
		s, err := g.Snapshot(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, a := range s.Groups[g.Name()].Agents {
			got = append(got, a.Hostname+" "+string(a.State))
		}
		if !slices.Equal(got, want) {
			t.Errorf("the agents are %q, want %q", got, want)
		}
	}
	report(a, "a", "idle")
	report(b, "b", "idle")
	report(a, "a", "queued")
	want("a queued", "b idle")
	report(newLease(t, g.client), "a", "idle") // the agent was restarted
	want("a idle", "b idle")
	if _, err := g.client.Delete(t.Context(), g.agentKey("m")); err != nil { // the status of a has expired
		t.Fatal(err)
	}
	report(b, "b", "queued")
	want("b queued")
	if s, alive, err := g.StatusOf(t.Context(), "m"); err != nil || !alive || s.Hostname != "b" {
		t.Errorf("StatusOf returned %+v, %t, %v, want the status of b", s, alive, err)
	}
}

func testKept(t *testing.T, g *Group) {
	setPolicy(t, g, Policy{Max: at(2), DeadHolder: ReleaseAfter, DeadAfterSeconds: 1, Breaker: at(0)})
	failed := acquire(t, g, "failed")
	if err := failed.Fail(t.Context(), "nginx.service is not active", noon); err != nil {
		t.Fatal(err)
	}
	if _, err := g.Acquire(t.Context(), Request{ID: "kept", TakenBy: TakenByOperator}); err != nil {
		t.Fatal(err)
	}
	next := enqueue(t, g, Request{ID: "next"})
	if _, err := g.AcquireInTurn(t.Context(), next, time.Now().Add(time.Hour)); !errors.Is(err, ErrFull) {
		t.Fatalf("AcquireInTurn returned %v, want ErrFull", err)
	}
}

func testBreaker(t *testing.T, g *Group) {
	setPolicy(t, g, Policy{Max: at(5), Breaker: at(2)})
	for i, id := range []string{"a", "b"} {
		s := acquire(t, g, id)
		for range 2 { // the second call changes nothing
			if err := s.Fail(t.Context(), "no network", noon); err != nil {
				t.Fatal(err)
			}
		}
		if st, err := g.Terms(t.Context()); err != nil || st.Standing.Failures != i+1 || (st.Standing.Pause != nil) != (i == 1) {
			t.Fatalf("after %d failures the group has %+v, %v", i+1, st, err)
		}
	}
	c := enqueue(t, g, Request{ID: "c"})
	turn(t, g, c, noon, RefusedPaused)
	if err := g.Resume(t.Context(), "ann", noon); err != nil {
		t.Fatal(err)
	}
	if st, err := g.Terms(t.Context()); err != nil || st.Standing.Failures != 0 || st.Standing.Pause != nil {
		t.Errorf("after Resume the group has %+v, %v", st, err)
	}
	turn(t, g, c, noon, "")
}

func testReturned(t *testing.T, g *Group) {
	setPolicy(t, g, Policy{SoakSeconds: 600})
	canary, crowd := enqueue(t, g, Request{ID: "canary"}), enqueue(t, g, Request{ID: "crowd", Stage: 1, Since: noon.Add(-time.Hour)})
	s := turn(t, g, canary, noon, "")
	if err := s.Fail(t.Context(), "slow", noon); err != nil {
		t.Fatal(err)
	}
	for _, p := range []Phase{Rebooting, Back} {
		if err := s.SetPhase(t.Context(), p, "boot-2", ""); err != nil {
			t.Fatal(err)
		}
	}
	if r, err := s.Verify(t.Context()); err != nil || r.Failed != "" {
		t.Errorf("after another boot the record is %+v, %v, want no failure", r, err)
	}
	if err := s.ReleaseReturned(t.Context(), noon); err != nil {
		t.Fatal(err)
	}
	if st, err := g.Terms(t.Context()); err != nil || st.Standing.Failures != 0 {
		t.Errorf("after a good return the group has %+v, %v, want no failures", st, err)
	}
	turn(t, g, crowd, noon.Add(599*time.Second), RefusedStage)
	turn(t, g, crowd, noon.Add(600*time.Second), "")
}

// testLateReturn: later stages wait after a canary that was not healthy in time, too.
func testLateReturn(t *testing.T, g *Group) {
	setPolicy(t, g, Policy{SoakSeconds: 600})
	canary, crowd := enqueue(t, g, Request{ID: "canary"}), enqueue(t, g, Request{ID: "crowd", Stage: 1, Since: noon.Add(-time.Hour)})
	s := turn(t, g, canary, noon, "")
	if err := s.Fail(t.Context(), "slow", noon); err != nil {
		t.Fatal(err)
	}
	if err := s.ReleaseLate(t.Context(), noon); err != nil {
		t.Fatal(err)
	}
	turn(t, g, crowd, noon, RefusedStage)
	if err := g.ReturnWithoutSlot(t.Context(), Request{ID: "canary-2"}, noon.Add(10*time.Second)); err != nil {
		t.Fatal(err)
	}
	if st, err := g.Terms(t.Context()); err != nil || st.Standing.Failures != 1 {
		t.Errorf("after late returns the group has %+v, %v, want the failure", st, err)
	}
	turn(t, g, crowd, noon.Add(609*time.Second), RefusedStage)
	turn(t, g, crowd, noon.Add(610*time.Second), "")
}

// testWrongClocks: the clock of a canary or of a dead machine is years ahead or behind. The
// others wait for the configured time after they have seen its change.
func testWrongClocks(t *testing.T, g *Group) {
	setPolicy(t, g, Policy{SoakSeconds: 600, DeadHolder: ReleaseAfter, DeadAfterSeconds: 3600})
	crowd := enqueue(t, g, Request{ID: "crowd", Stage: 1, Since: noon.AddDate(0, 0, -1)})
	other, err := NewGroup(g.client, g.prefix, g.group) // of the machine with the wrong clock
	if err != nil {
		t.Fatal(err)
	}
	now := noon
	for _, years := range []int{-10, 10} {
		s := turn(t, g, enqueue(t, g, Request{ID: "canary"}), now, "")
		turn(t, g, crowd, now, RefusedFull)
		if err := s.ReleaseReturned(t.Context(), now.AddDate(years, 0, 0)); err != nil {
			t.Fatal(err)
		}
		turn(t, g, crowd, now.Add(time.Second), RefusedStage)
		turn(t, g, crowd, now.Add(599*time.Second), RefusedStage)
		release(t, turn(t, g, crowd, now.Add(601*time.Second), ""))
		enqueue(t, g, crowd)

		now = now.Add(time.Hour)
		turn(t, other, enqueue(t, g, Request{ID: "dead"}), now.AddDate(years, 0, 0), "")
		waiting := enqueue(t, g, Request{ID: "next"})
		turn(t, g, waiting, now, RefusedFull)
		turn(t, g, waiting, now.Add(59*time.Minute), RefusedFull)
		release(t, turn(t, g, waiting, now.Add(61*time.Minute), ""))
		now = now.Add(24 * time.Hour)
	}
}

func testPause(t *testing.T, g *Group) {
	fleet := g.Fleet
	a := enqueue(t, g, Request{ID: "a"})
	for name, s := range map[string]*Scope{"group": &g.Scope, "cluster": fleet} {
		if err := s.Pause(t.Context(), Pause{By: "ann", Reason: "a storm", Since: noon}); err != nil {
			t.Fatal(err)
		}
		turn(t, g, a, noon, RefusedPaused)
		if state, err := g.State(t.Context()); err != nil || state.Pause == nil || state.Pause.Reason != "a storm" || state.Waiting != 1 {
			t.Errorf("with a paused %s, the state is %+v, %v", name, state, err)
		}
		if err := s.Resume(t.Context(), "ann", noon); err != nil {
			t.Fatal(err)
		}
		events, err := s.History(t.Context(), 10)
		if err != nil || len(events) != 2 || events[0].Kind != Resumed && events[1].Kind != Resumed {
			t.Errorf("the history of the %s is %+v, %v, want a pause and a resume", name, events, err)
		}
	}
	turn(t, g, a, noon, "")
}

// fill executes n writes in few transactions.
func fill(t *testing.T, g *Group, n int, write func(i int) clientv3.Op) {
	t.Helper()
	ops := make([]clientv3.Op, n)
	for i := range ops {
		ops[i] = write(i)
	}
	for some := range slices.Chunk(ops, 100) {
		if _, err := g.client.Txn(t.Context()).Then(some...).Commit(); err != nil {
			t.Fatal(err)
		}
	}
}

func testHistory(t *testing.T, g *Group) {
	s := acquire(t, g, "a")
	for _, p := range []Phase{Rebooting, Back, Verifying} {
		if err := s.SetPhase(t.Context(), p, "boot-2", ""); err != nil {
			t.Fatal(err)
		}
	}
	release(t, s)
	if err := acquire(t, g, "b").Unlock(t.Context(), "ann", "the machine was scrapped", time.Now()); err != nil {
		t.Fatal(err)
	}
	var kinds []Kind
	events, err := g.History(t.Context(), 100)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range events {
		kinds = append(kinds, e.Kind)
		if e.Group != g.Name() || e.Revision == 0 {
			t.Errorf("event %+v has a wrong group or no revision", e)
		}
	}
	if want := []Kind{Granted, WentDown, CameBack, Released, Granted, Unlocked}; !slices.Equal(kinds, want) {
		t.Fatalf("the history is %v, want %v", kinds, want)
	}
	if e := events[5]; e.By != "ann" || e.Reason != "the machine was scrapped" || e.ID != "b" || e.Fence != events[4].Revision {
		t.Errorf("the last event is %+v, want the unlock of b", e)
	}
	if last, err := g.History(t.Context(), 2); err != nil || len(last) != 2 || last[1] != events[5] {
		t.Errorf("History(2) returned %+v, %v, want the last two events", last, err)
	}

	fill(t, g, keptEvents, func(i int) clientv3.Op {
		return g.putEvent(Event{Time: noon.Add(time.Duration(i)), Kind: Granted, ID: "old"})
	})
	release(t, acquire(t, g, "c"))
	all, err := g.History(t.Context(), 2*keptEvents)
	if err != nil || len(all) != keptEvents || all[keptEvents-1].ID != "c" {
		t.Errorf("the history has %d events, %v, want the newest %d", len(all), err, keptEvents)
	}
}

func testSnapshot(t *testing.T, g *Group) {
	fleet := g.Fleet
	other, err := NewGroup(fleet.client, fleet.prefix, "other")
	if err != nil {
		t.Fatal(err)
	}
	acquire(t, other, "o")
	acquire(t, g, "h")
	lease := newLease(t, g.client)
	fill(t, g, snapshotPage+5, func(i int) clientv3.Op {
		r := Request{ID: fmt.Sprintf("%05d", i), Priority: i % 3}
		return putJSON(g.queueKey(r), r)
	})
	if err := g.Report(t.Context(), lease, Status{ID: "h", State: "holding"}); err != nil {
		t.Fatal(err)
	}
	setPolicy(t, g, Policy{Max: at(7)})
	s, err := fleet.Snapshot(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	view := s.Groups["g/1"]
	if len(s.Groups) != 2 || len(s.Holders()) != 2 || view == nil || len(view.Queue) != snapshotPage+5 || len(view.Agents) != 1 {
		t.Fatalf("the snapshot is %+v", s)
	}
	if first, last := view.Queue[0], view.Queue[snapshotPage+4]; first.ID != "00002" || last.Priority != 0 || view.Agents[0].State != "holding" {
		t.Errorf("the queue has a wrong order: it goes from %+v to %+v", first, last)
	}
	if rules := s.Rules("g/1"); rules.Group.MaxOr(0) != 7 {
		t.Errorf("the rules are %+v, want max 7", rules)
	}
}

func testClusterLimit(t *testing.T, g *Group) {
	fleet := g.Fleet
	if _, _, err := fleet.ChangePolicy(t.Context(), func(p *Policy) { p.Max = at(2) }); err != nil {
		t.Fatal(err)
	}
	granted := make(chan *Slot, 10)
	done := make(chan error, 10)
	for i := range 10 {
		go func() {
			own, err := NewGroup(fleet.client, fleet.prefix, fmt.Sprint("group-", i))
			if err == nil {
				var s *Slot
				if s, err = own.Acquire(t.Context(), Request{ID: "m"}); err == nil {
					granted <- s
				}
			}
			done <- err
		}()
	}
	for range 10 {
		if err := <-done; err != nil && !errors.Is(err, ErrRefused) {
			t.Error(err)
		}
	}
	if n := len(granted); n != 2 {
		t.Errorf("%d slots were granted in all groups together, want 2", n)
	}
}

func testHeldSince(t *testing.T, g *Group) {
	granted := noon.Add(5 * time.Hour)
	slot := turn(t, g, enqueue(t, g, Request{ID: "a", Since: noon}), granted, "")
	if stored := snapshot(t, g).group(g.Name()).Holders[0]; !stored.Since.Equal(granted) || !slot.Record.Since.Equal(granted) {
		t.Errorf("the slot is held since %v, and in the store since %v; want %v", slot.Record.Since, stored.Since, granted)
	}
}
