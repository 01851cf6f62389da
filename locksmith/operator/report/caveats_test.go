package report_test

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/fleetlock"
	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

func (f *fleet) wantUnaffected(c report.Caveats, warnings int, want string) {
	f.Helper()
	got, err := json.Marshal(c.Unaffected)
	if err != nil || string(got) != want || len(c.Warnings) != warnings {
		f.Errorf("unaffected are %s, %v, with the warnings %q;\nwant %s with %d", got, err, c.Warnings, want, warnings)
	}
}

func (f *fleet) fleetLock(group, id string) *slots.Slot {
	slot, err := f.groupOf(group).Acquire(f.Context(), slots.Request{ID: id, TakenBy: fleetlock.TakenBy})
	testenv.Must(f, err)
	return slot
}

func (f *fleet) pauseGroup(name string, cluster bool) report.Caveats {
	actions := operator.Actions{Reports: f.reader, Group: f.groupOf(name), By: "ann", IsGroupNamed: true}
	p, err := actions.Pause(f.Context(), cluster, "a storm")
	testenv.Must(f, err)
	return p.Caveats
}

func TestWhoRebootsAnyway(t *testing.T) {
	wants := func(s *slots.Status) { s.Wanted = "an update" }
	cancel := func(f *fleet) report.Caveats {
		s, err := f.dryRun().CancelRollout(f.Context(), f.rollout.ID, "")
		testenv.Must(f, err)
		return s.Caveats
	}
	run(t, map[string]func(*fleet){
		"a pause of the group": func(f *fleet) {
			testenv.Must(f, f.fleetLock("coreos", "z1").Release(f.Context()))
			f.fleetLock("web", "z2")
			f.slot("web", "a", slots.Rebooting, "")
			f.slot("web", "b", slots.Draining, "")
			f.slot("unit-nginx.service", "c", slots.Verifying, "")
			f.slot("web", "old", slots.Draining, "")
			f.outdatedAgent("old")
			f.put("/slots/groups/empty/policy", slots.Policy{})
			f.wantUnaffected(f.pauseGroup("default", false), 1, `{"groups":["coreos","web"]}`)
			f.wantUnaffected(f.pauseGroup("web", false), 4, `{"groups":["coreos"],"begun":["a"],"earlier_agents":["old"],"fleetlock":["z2"]}`)
			f.wantUnaffected(f.pauseGroup("coreos", false), 0, `{}`)
			f.wantUnaffected(f.pauseGroup("default", true), 3, `{"begun":["a"],"earlier_agents":["old"],"fleetlock":["z2"]}`)
		},
		"a rollout": func(f *fleet) {
			testenv.Must(f, f.fleetLock("web", "z").Release(f.Context()))
			f.put("/agents/db/1", slots.Status{ID: "1", Wanted: "an update"})
			f.put("/agents/idle/2", slots.Status{ID: "2"})
			f.agent("a", wants)
			f.agent("b", func(s *slots.Status) { s.Wanted, s.OnlyRollouts = "the rollout", true })
			f.agent("c", wants)
			f.outdatedAgent("old")
			r, err := f.actions().StartRollout(f.Context(), rollout.Request{Group: "web", Names: []string{"a", "b", "old"}})
			testenv.Must(f, err)
			f.rollout = &r.Rollout
			const unbound = `{"groups":["db"],"own_requests":["c"],"earlier_agents":["old"],"fleetlock":["z"]}`
			f.wantUnaffected(r.Caveats, 5, unbound) // and nobody has a webhook
			f.wantUnaffected(f.pause().Caveats, 4, unbound)
			f.wantUnaffected(cancel(f), 4, `{"groups":["db"],"own_requests":["a","c"],"earlier_agents":["old"],"fleetlock":["z"]}`)
			f.pauseGroup("web", true)
			f.silence("old")
			f.wantUnaffected(cancel(f), 0, `{}`)
		},
		"another rollout binds the machine": func(f *fleet) {
			f.agent("a", wants)
			f.start(rollout.Request{Names: []string{"a"}, NotBefore: f.now.Add(24 * time.Hour)})
			f.start(rollout.Request{Names: []string{"b"}})
			f.wantUnaffected(cancel(f), 0, `{}`)
		},
		"agents that may not read rollouts": func(f *fleet) {
			f.agent("a", func(s *slots.Status) { s.Rollouts = &slots.Consent{} })
			f.agent("b", func(s *slots.Status) { s.Rollouts.Obstacle = "permission denied" })
			f.start(rollout.Request{})
			f.wantUnaffected(f.pause().Caveats, 0, `{}`)
			f.reader = f.reader.KnowingUsers(true)
			f.wantUnaffected(f.pause().Caveats, 2, `{"not_following":["a","b"]}`) // and it was already paused
		},
	})
}
