package rollout

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
)

func TestCombinationsOfRequests(t *testing.T) {
	for _, test := range []struct {
		q    Request
		want string // "": it is valid
	}{
		{Request{Update: true, Zones: []string{"a"}}, ""},
		{Request{Needed: true, Kernel: "6.12"}, ""},
		{Request{Update: true, Unit: "nginx"}, "either updates or restarts"},
		{Request{Update: true, Kernel: "6.12"}, "kernel: "},
		{Request{Update: true, Needed: true}, "needed: "},
		{Request{Needed: true, Unit: "nginx"}, "not a restart"},
	} {
		test.q.Group = "web"
		if err := test.q.Check(noon); (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%+v gets %v, want %q", test.q, err, test.want)
		}
	}
}

func TestNeeded(t *testing.T) {
	s := inMemory(t, 6)
	s.Store = s.DryRun()
	web := s.fleet.Groups["web"]
	web.Agents[1].Wanted = "a new kernel"
	web.Agents[2].Wanted = "a new libc"
	web.Agents[3].Wanted, web.Agents[3].Spent = "a file that outlasts reboots", true
	web.Agents[4].Wanted, web.Agents[4].OnlyRollouts = "another rollout", true
	web.Agents[5].Undecided = true
	web.Machines = []slots.Machine{{ID: "off", Group: "web", Hostname: "off", Stage: 2, Wanted: "a new kernel"}}

	v, err := s.try(Request{Needed: true})
	testenv.Must(t, err)
	if ids(v) != "id1 id2 not id0 not id3 not id4 not id5 not off" || v.FirstStage != 1 || v.LastStage != 1 {
		t.Errorf("the rollout has %s, in the stages %d to %d", ids(v), v.FirstStage, v.LastStage)
	}
	for _, m := range v.LeftOut {
		if isUnknown := m.ID == "id5" || m.ID == "off"; strings.Contains(m.LeftOut, "needs no reboot") == isUnknown {
			t.Errorf("%s is left out because %s", m.ID, m.LeftOut)
		}
	}
	v, err = s.try(Request{Needed: true, Kernel: "6.12", Names: []string{"id1", "id2"}})
	testenv.Must(t, err)
	if ids(v) != "id1 not id2" {
		t.Errorf("with a kernel the rollout has %s", ids(v))
	}
	_, err = s.try(Request{Needed: true, Names: []string{"id0"}})
	s.fails(err, ErrNothingToDo, "no machine needs a reboot")
	_, err = s.try(Request{Needed: true, Names: []string{"id0", "off"}})
	s.fails(err, ErrNothingToDo, "no answer from off")
	_, err = s.try(Request{Needed: true, Kernel: "6.12", Names: []string{"id2"}}) // it does need one
	s.fails(err, ErrNothingToDo, "no machine without kernel 6.12 needs a reboot")
}

func TestRefusalsOfUpdates(t *testing.T) {
	s := inMemory(t, 5)
	agents := s.fleet.Groups["web"].Agents
	agents[0].Rollouts = nil
	agents[2].Rollouts.Restart = []string{"upgrade.service"}
	agents[3].Rollouts = &slots.Consent{KnowsUpdates: true, Update: "upgrade.service"}
	agents[4].Rollouts = &slots.Consent{KnowsUpdates: true, Update: "upgrade.service", WithoutUsers: true}
	v := s.start(Request{Update: true})
	for i, why := range []string{"too old", "rollouts.update", "rollouts.update", "rollouts.without_users", ""} {
		if p := v.Targets[i].Progress; !strings.Contains(p.Why, why) || (p.State == Refused) != (why != "") {
			t.Errorf("machine %d has %+v, want the refusal %q", i, p, why)
		}
	}
	if why := (&Rollout{}).Refusal(agents[4].Rollouts, true); !strings.Contains(why, "rollouts.reboot") {
		t.Errorf("a machine that allows only updates answers a reboot with %q", why)
	}
	_, err := s.try(Request{})
	s.fails(err, ErrConflict, "rollout cancel")

	// Earlier agents would reboot for a record under this key.
	if resp, err := s.client.Get(t.Context(), s.records("web")+v.ID); err != nil || resp.Count != 0 {
		t.Errorf("the key of a reboot has %v, %v", resp, err)
	}
}

func TestTriedPackages(t *testing.T) {
	const canaries = 8
	s := inMemory(t, canaries+2)
	for i := range s.fleet.Groups["web"].Agents {
		s.fleet.Groups["web"].Agents[i].Stage = max(0, i-canaries+1)
	}
	v, ctx := s.start(Request{Update: true}), t.Context()
	part := func(i int) *Assignment { return s.assignment(v.Targets[i].Target) }
	versions := []string{"common 1", "common 2", "second 1"}
	var adding sync.WaitGroup
	for i := range canaries {
		a, own := part(i), fmt.Sprint("own ", i)
		versions = append(versions, own)
		adding.Go(func() {
			if err := s.Inbox("web").AddTried(ctx, a, []string{"common 1", own}); err != nil {
				t.Error(err)
			}
		})
	}
	adding.Wait()
	in, canary := s.Inbox("web"), part(0)
	testenv.Must(t, in.AddTried(ctx, part(canaries), []string{"second 1"}))
	for i, want := range map[int][]string{canaries: {"common 2", "second 1"}, canaries + 1: {"common 2"}} {
		if got, err := in.Untried(ctx, part(i), versions); err != nil || !slices.Equal(got, want) {
			t.Errorf("for machine %d, %q are untried, %v; want %q", i, got, err, want)
		}
	}

	writesNothing := func(when, version string) {
		before, err := s.client.Get(ctx, "x")
		testenv.Must(t, err)
		testenv.Must(t, in.AddTried(ctx, canary, []string{version}))
		after, err := s.client.Get(ctx, "x", clientv3.WithCountOnly())
		testenv.Must(t, err)
		if after.Header.Revision != before.Header.Revision {
			t.Errorf("AddTried writes %s", when)
		}
	}
	writesNothing("what is known", "common 1")
	_, err := s.client.Delete(ctx, s.recordKey(&v.Rollout))
	testenv.Must(t, err)
	writesNothing("for a rollout that is gone", "late 1")
}
