package report_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

func canUpdate(s *slots.Status) { s.Rollouts.KnowsUpdates, s.Rollouts.Update = true, "upgrade.service" }

func (f *fleet) allowUpdates(names ...string) {
	for _, name := range names {
		f.agent(name, canUpdate)
	}
}

// warnsAtStart checks whether the start of a rollout has a warning.
func (f *fleet) warnsAtStart(q rollout.Request, text string, want bool) {
	f.Helper()
	q.Group = "web"
	r, err := f.dryRun().StartRollout(f.Context(), q)
	testenv.Must(f, err)
	if strings.Contains(strings.Join(r.Warnings, "\n"), text) != want {
		f.Errorf("%+v has the warnings %q; want %q among them: %t", q, r.Warnings, text, want)
	}
}

func TestUpdates(t *testing.T) {
	run(t, map[string]func(*fleet){
		"without its canary": func(f *fleet) {
			const warning = "no canary tries the packages first: canary "
			f.allowUpdates("canary", "a", "b", "c")
			f.warnsAtStart(rollout.Request{Update: true, Names: []string{"a"}}, warning, true)
			f.warnsAtStart(rollout.Request{Update: true}, warning, false)
			f.warnsAtStart(rollout.Request{Names: []string{"a"}}, warning, false)
		},
		"a repair comes before the canary": func(f *fleet) {
			const warning = "do not wait for the canaries: a."
			f.allowUpdates("canary", "a", "b", "c")
			for name, failure := range map[string]string{"canary": "status 100", "a": "status 100", "b": ""} {
				f.put("/slots/holders/web/id-"+name, slots.Record{
					Request: slots.Request{ID: "id-" + name, Group: "web", Hostname: name, Stage: stageOf(name), TakenBy: slots.TakenByAgent},
					Phase:   slots.Verifying, Updated: true, Failed: failure,
				})
			}
			f.warnsAtStart(rollout.Request{Update: true}, warning, true)
			f.warnsAtStart(rollout.Request{Update: true, Names: []string{"canary", "c"}}, warning, false)
			f.warnsAtStart(rollout.Request{}, warning, false)
		},
		"it takes long": func(f *fleet) {
			f.allowUpdates("a", "b", "c")
			f.start(rollout.Request{Update: true})
			f.slot("web", "a", slots.Updating, "")
			f.progress("a", rollout.Updating, "")
			f.want(f.after(time.Minute), report.Running)
			f.want(f.after(late), report.Stuck, "a stuck|nothing interrupts it|explain a")
			f.wantUnaffected(f.pause().Caveats, 1, `{"begun":["a"]}`)
		},
	})
}

func TestRolloutsOnly(t *testing.T) {
	awaits := reason.Reason{Code: reason.AwaitsRollout, Subject: "web"}
	run(t, map[string]func(*fleet){
		"a canary outside the rollout waits for one": func(f *fleet) {
			f.waits("canary", slots.AgentBlocked, awaits)
			f.policy(slots.Policy{RolloutsOnly: true})
			q := rollout.Request{Names: []string{"a"}}
			f.warnsAtStart(q, "canary is of an earlier stage and needs a reboot", true)
			f.start(q)
			f.want(f.after(late), report.Running)
		},
		"a canary in the rollout has yet to notice it": func(f *fleet) {
			f.waits("canary", slots.AgentBlocked, awaits)
			f.start(rollout.Request{})
			f.want(f.after(time.Minute), report.Running)
		},
		"no machine needs a reboot": func(f *fleet) {
			r, err := f.actions().StartRollout(f.Context(), rollout.Request{Group: "web", Needed: true})
			testenv.Must(f, err)
			if r.ID != "" || r.State != report.Done || r.Summary != "no machine needs a reboot" {
				f.Errorf("the report is %+v", r)
			}
		},
		"who reboots anyway": func(f *fleet) {
			testenv.Must(f, f.fleetLock("web", "z").Release(f.Context()))
			f.allowUpdates("a", "obedient")
			f.slot("web", "a", slots.Rebooting, "")
			f.agent("b", func(s *slots.Status) { canUpdate(s); s.OthersReboot = true })
			f.outdatedAgent("c")
			f.wantUnaffected(f.reader.RolloutsOnlyCaveats(f.Context(), "web"), 4,
				`{"begun":["a"],"earlier_agents":["c"],"fleetlock":["z"],"other_programs":["b"]}`)
		},
	})
}

func TestOutdatedAgentsStopUpdates(t *testing.T) {
	wantRefusal := func(f *fleet, err error) {
		f.Helper()
		if !errors.Is(err, rollout.ErrConflict) || !strings.HasSuffix(err.Error(), "e50cfaa0 first: old") {
			f.Errorf("the error is %v, want a conflict that names the agent", err)
		}
	}

	run(t, map[string]func(*fleet){
		"at the start": func(f *fleet) {
			f.allowUpdates("a")
			f.outdatedAgent("old")
			_, err := f.actions().StartRollout(f.Context(), rollout.Request{Group: "web", Update: true, Names: []string{"a"}})
			wantRefusal(f, err)
		},
		"in a retry": func(f *fleet) {
			f.startUpdate()
			f.reports("a", rollout.Progress{State: rollout.Failed})
			f.outdatedAgent("old")
			_, err := f.actions().Retry(f.Context(), f.rollout, nil)
			wantRefusal(f, err)

			f.allowUpdates("old")
			_, err = f.actions().Retry(f.Context(), f.rollout, nil)
			testenv.Must(f, err)
		},
	})
}

func TestRolloutBeforeAScheduledOne(t *testing.T) {
	schedule := func(f *fleet) { f.start(rollout.Request{NotBefore: f.now.Add(72 * time.Hour)}) }
	run(t, map[string]func(*fleet){
		"no agent waits": func(f *fleet) {
			schedule(f)
			f.warnsAtStart(rollout.Request{}, f.rollout.ID, false)
		},
		"sentinel files wait for the scheduled one": func(f *fleet) {
			f.allowUpdates("canary")
			schedule(f)
			f.waits("canary", "closed", f.after(0).Binds)
			f.waits("a", "closed", f.after(0).Binds)
			q := rollout.Request{Names: []string{"a"}}
			f.warnsAtStart(q, "canary is of an earlier stage and needs a reboot", true)
			f.start(q)
			f.wantEnd(f.after(0), usual)
		},
	})
}
