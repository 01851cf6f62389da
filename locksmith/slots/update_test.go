package slots

import (
	"errors"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/testenv"
)

func TestUpdates(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(t *testing.T, endpoint string) {
		client := newClient(t, endpoint)
		for name, test := range map[string]func(*testing.T, *Group){
			"rollouts_only has a key of its own":   testRolloutsOnlyKey,
			"only an update ends its failure":      testUpdateFailure,
			"an update may repair a failed return": testUpdateAfterFailedReturn,
			"a restart may use an updating slot":   testRestartDuringUpdate,
			"no policy releases an updating slot":  testUpdateAndDeadHolder,
		} {
			t.Run(name, func(t *testing.T) { test(t, newGroupAlone(t, client)) })
		}
	})
}

func testRolloutsOnlyKey(t *testing.T, g *Group) {
	wantPolicy := func(want Policy) {
		t.Helper()
		terms, err := g.Terms(t.Context())
		testenv.Must(t, err)
		all := snapshot(t, g)
		if listed := all.group(g.Name()).Policy; terms.Policy != want || listed != want {
			t.Errorf("the policy is %+v, and in a snapshot %+v; want %+v", terms.Policy, listed, want)
		}
		if other, err := sibling(g, "other").Terms(t.Context()); err != nil || other.Policy.RolloutsOnly {
			t.Errorf("another group has %+v, %v", other, err)
		}
	}
	setPolicy(t, g, Policy{Zones: 2, RolloutsOnly: true})
	found, err := g.client.Get(t.Context(), g.base, clientv3.WithPrefix())
	if err != nil || len(found.Kvs) != 1 || string(found.Kvs[0].Value) != `{"zones":2}` {
		t.Fatalf("an earlier release reads %v, %v", found, err)
	}
	put(t, g, g.policyKey(), `{"zones":3}`) // and writes this
	wantPolicy(Policy{Zones: 3, RolloutsOnly: true})
	setPolicy(t, g, Policy{Zones: 3})
	wantPolicy(Policy{Zones: 3})
	if _, _, err := g.Fleet.ChangePolicy(t.Context(), func(p *Policy) { p.RolloutsOnly = true }); err == nil {
		t.Error("the cluster accepts a policy that only groups have")
	}
}

// updating returns the slot of machine a, which installs packages.
func updating(t *testing.T, g *Group) *Slot {
	t.Helper()
	s := grant(t, g, Request{ID: "a", Hostname: "a", TakenBy: TakenByAgent})
	testenv.Must(t, errors.Join(s.SetPhase(t.Context(), Draining, "1", ""), s.SetPhase(t.Context(), Updating, "1", "")))
	return s
}

func testUpdateFailure(t *testing.T, g *Group) {
	ctx, s := t.Context(), updating(t, g)
	testenv.Must(t, errors.Join(s.SetPhase(ctx, Verifying, "1", ""), s.Fail(ctx, "status 100", noon)))
	testenv.Must(t, errors.Join(s.SetPhase(ctx, Back, "2", ""), s.SetPhase(ctx, Verifying, "2", "")))
	if r := recordOf(t, s); r.Failed != "status 100" {
		t.Errorf("after a boot the record is %+v", r)
	}
	testenv.Must(t, errors.Join(s.Redo(ctx), s.SetPhase(ctx, Draining, "2", "")))
	if r := recordOf(t, s); r.Failed != "status 100" {
		t.Errorf("before the next update the record is %+v", r)
	}
	testenv.Must(t, s.SetPhase(ctx, Updating, "2", ""))
	if r := recordOf(t, s); r.Failed != "" || r.StayedUp || !r.Updated {
		t.Errorf("during the next update the record is %+v", r)
	}
}

// The machine has updated with an earlier slot, which an operator has released.
func testUpdateAfterFailedReturn(t *testing.T, g *Group) {
	ctx, s := t.Context(), grant(t, g, Request{ID: "a", TakenBy: TakenByAgent})
	testenv.Must(t, errors.Join(s.SetPhase(ctx, Back, "2", ""), s.SetPhase(ctx, Verifying, "2", ""), s.Fail(ctx, "503", noon)))
	testenv.Must(t, errors.Join(s.Redo(ctx), s.SetPhase(ctx, Draining, "2", ""), s.SetPhase(ctx, Updating, "2", "")))
}

func testRestartDuringUpdate(t *testing.T, g *Group) {
	s, unit := updating(t, g), sibling(g, "unit")
	wantRefusal(t, unit, restartOn(g, "b"), RefusedFull, "")
	restart := grant(t, unit, restartOn(g, "a"))
	if got := refusalOf(t, s.SetPhase(t.Context(), Rebooting, "1", "")); got != RefusedBusy {
		t.Errorf("during the restart the reboot gets the refusal %q", got)
	}
	release(t, restart)
	testenv.Must(t, s.SetPhase(t.Context(), Rebooting, "1", ""))
	wantRefusal(t, unit, restartOn(g, "a"), RefusedBusy, "about to reboot")
}

func testUpdateAndDeadHolder(t *testing.T, g *Group) {
	s, next := updating(t, g), enqueue(t, g, Request{ID: "b"})
	later := recordOf(t, s).PhaseSince.Add(24 * time.Hour)
	for _, policy := range []DeadHolder{ReleaseIfAbsent, ReleaseAfter} {
		setPolicy(t, g, Policy{DeadHolder: policy, DeadAfterSeconds: 60})
		turn(t, sibling(g, g.Name()), next, later, RefusedFull)
	}
	testenv.Must(t, s.SetPhase(t.Context(), Rebooting, "1", ""))
	turn(t, sibling(g, g.Name()), next, later, "")
}
