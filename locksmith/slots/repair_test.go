package slots

import (
	"errors"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
)

func TestDownAlready(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(t *testing.T, endpoint string) {
		client := newClient(t, endpoint)
		for name, test := range map[string]func(*testing.T, *Group){
			"an undone drain keeps its slot":       testUndo,
			"a drain and a restart do not overlap": testRedoExcludes,
			"further drains gain no time":          testRedoAndDeadHolder,
			"a repair passes its machine's group":  testRepair,
			"a repair obeys its unit's group":      testRepairObeys,
		} {
			t.Run(name, func(t *testing.T) { test(t, newGroupAlone(t, client)) })
		}
	})
}

func recordOf(t *testing.T, s *Slot) Record {
	t.Helper()
	r, err := s.Verify(t.Context())
	testenv.Must(t, err)
	return r
}

// undone returns the slot of machine a, whose drain has failed.
func undone(t *testing.T, g *Group) *Slot {
	t.Helper()
	s := grant(t, g, Request{ID: "a", Hostname: "a", TakenBy: TakenByAgent})
	testenv.Must(t, errors.Join(s.SetPhase(t.Context(), Draining, "1", ""), s.Undo(t.Context(), "a hook has failed")))
	return s
}

func testUndo(t *testing.T, g *Group) {
	ctx, s := t.Context(), undone(t, g)
	before := recordOf(t, s)
	testenv.Must(t, s.Undo(ctx, "a hook has failed"))
	if r := recordOf(t, s); r != before || r.Phase != Verifying || !r.StayedUp {
		t.Errorf("the record was %+v, and is %+v after a second Undo", before, r)
	}
	wantRefusal(t, g, Request{ID: "b"}, RefusedFull, "by a")
	testenv.Must(t, errors.Join(s.Fail(ctx, "503", noon), s.Redo(ctx), s.Redo(ctx)))
	if r := recordOf(t, s); r.Phase != Held || r.Failed != "503" {
		t.Errorf("after Redo the record is %+v", r)
	}
	testenv.Must(t, errors.Join(s.SetPhase(ctx, Back, "2", ""), s.SetPhase(ctx, Verifying, "2", "")))
	if r := recordOf(t, s); r.StayedUp || !r.Undone.IsZero() {
		t.Errorf("after the reboot the record is %+v", r)
	}
	if undo, redo := s.Undo(ctx, ""), s.Redo(ctx); !errors.Is(undo, ErrPhase) || !errors.Is(redo, ErrPhase) {
		t.Errorf("after the reboot Undo returned %v, and Redo %v", undo, redo)
	}
	release(t, s)
	if undo, redo := s.Undo(ctx, ""), s.Redo(ctx); !errors.Is(undo, ErrNotHeld) || !errors.Is(redo, ErrNotHeld) {
		t.Errorf("after the release Undo returned %v, and Redo %v", undo, redo)
	}
}

func testRedoExcludes(t *testing.T, g *Group) {
	s, unit := undone(t, g), sibling(g, "unit")
	testenv.Must(t, s.Fail(t.Context(), "503", noon))
	restart := grant(t, unit, restartOn(g, "a"))
	if got := refusalOf(t, s.Redo(t.Context())); got != RefusedBusy {
		t.Errorf("during a restart Redo gets the refusal %q", got)
	}
	release(t, restart)
	testenv.Must(t, s.Redo(t.Context()))
	wantRefusal(t, unit, restartOn(g, "a"), RefusedBusy, "about to reboot")
}

func testRedoAndDeadHolder(t *testing.T, g *Group) {
	setPolicy(t, g, Policy{DeadHolder: ReleaseAfter, DeadAfterSeconds: 3600})
	ctx, s, next := t.Context(), undone(t, g), enqueue(t, g, Request{ID: "b"})
	dead := recordOf(t, s).PhaseSince.Add(time.Hour)
	testenv.Must(t, errors.Join(s.Redo(ctx), s.SetPhase(ctx, Rebooting, "1", "")))
	turn(t, sibling(g, g.Name()), next, dead, RefusedFull)
	testenv.Must(t, s.Undo(ctx, "logind has refused"))
	turn(t, sibling(g, g.Name()), next, dead.Add(-time.Second), RefusedFull)
	turn(t, sibling(g, g.Name()), next, dead, "")
}

func testRepair(t *testing.T, g *Group) {
	ctx, unit := t.Context(), sibling(g, "unit")
	setPolicy(t, g, Policy{Max: at(9)})
	undone(t, g)
	testenv.Must(t, grant(t, g, Request{ID: "back"}).SetPhase(ctx, Back, "2", ""))
	testenv.Must(t, grant(t, g, Request{ID: "failed"}).Fail(ctx, "503", noon))
	testenv.Must(t, grant(t, sibling(g, "other unit"), restartOn(g, "restarted")).Fail(ctx, "503", noon))
	grant(t, g, Request{ID: "locked", TakenBy: TakenByOperator})

	boot(t, g, Status{ID: "canary", Unhealthy: true})
	setPolicy(t, g, Policy{Max: at(0), PerZone: 1, SoakSeconds: 3600})
	setSchedule(t, g, Schedule{Blackouts: []string{"2000-01-01..3000-01-01 UTC"}})
	putOnHold(t, g, "a", time.Now())
	_, _, err := g.Fleet.ChangePolicy(ctx, func(p *Policy) { p.Max = at(0) })
	testenv.Must(t, errors.Join(err, g.Pause(ctx, Pause{}), g.Fleet.Pause(ctx, Pause{})))
	for id, isRepair := range map[string]bool{"a": true, "back": true, "failed": true, "restarted": true, "locked": false, "up": false} {
		want := restartOn(g, id)
		want.Stage, want.Since = 1, noon
		if got, err := unit.IsRepair(ctx, want); err != nil || got != isRepair {
			t.Errorf("IsRepair on %s returned %t, %v", id, got, err)
		}
		if got, err := unit.Objections(ctx, want, noon); err != nil || isRepair != (len(got) == 0) {
			t.Errorf("the objections on %s are %v, %v", id, got, err)
		}
		if !isRepair {
			turn(t, unit, enqueue(t, unit, want), noon, RefusedPaused)
			continue
		}
		s := turn(t, unit, enqueue(t, unit, want), noon, "")
		testenv.Must(t, s.Paused(ctx))
		release(t, s)
	}
	clone := restartOn(g, "a")
	clone.Hostname = "a clone"
	wantRefusal(t, unit, clone, RefusedPaused, "cluster")
}

func testRepairObeys(t *testing.T, g *Group) {
	ctx, unit, want := t.Context(), sibling(g, "unit"), restartOn(g, "a")
	undone(t, g)
	other := grant(t, unit, Request{ID: "b", Member: "m2"})
	wantRefusal(t, unit, want, RefusedFull, "by b")
	want.Member = "m1"
	wantRefusal(t, unit, want, RefusedMember, "b")
	release(t, other)
	s := grant(t, unit, want)
	testenv.Must(t, unit.Pause(ctx, Pause{}))
	if got := refusalOf(t, s.Paused(ctx)); got != RefusedPaused {
		t.Errorf("Paused gives the refusal %q", got)
	}
	testenv.Must(t, s.Fail(ctx, "503", noon))
	testenv.Must(t, grant(t, unit, want).Paused(ctx)) // the slot was kept
	release(t, s)
	wantRefusal(t, unit, want, RefusedPaused, "group unit")
}

// TestRepairRaces changes a slot of the machine between a decision and its transaction.
func TestRepairRaces(t *testing.T) {
	t.Parallel()
	endpoint := coorddtest.Start(t)
	ctx, g := t.Context(), newGroupAlone(t, newClient(t, endpoint))
	racing := func(group string, change func()) *Group {
		return groupOf(newClient(t, endpoint, beforeCommit(change)), g.prefix, group)
	}
	s, want := undone(t, g), restartOn(g, "a")
	wantRefusal(t, racing("unit", func() { testenv.Must(t, s.Redo(ctx)) }), want, RefusedBusy, "about to reboot")
	testenv.Must(t, s.Undo(ctx, ""))

	var restart *Slot
	late := &Slot{Record: s.Record, group: racing(g.Name(), func() { restart = grant(t, sibling(g, "unit"), want) })}
	if got := refusalOf(t, late.Redo(ctx)); got != RefusedBusy {
		t.Errorf("Redo gets the refusal %q", got)
	}
	release(t, restart)

	testenv.Must(t, g.Pause(ctx, Pause{}))
	wantRefusal(t, racing("unit", func() { release(t, s) }), want, RefusedPaused, "is paused")
}
