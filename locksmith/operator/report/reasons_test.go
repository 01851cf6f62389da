package report_test

import (
	"slices"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// waits makes a machine want a reboot of its own, and wait for a reason.
func (f *fleet) waits(name string, state slots.AgentState, why reason.Reason) {
	f.agent(name, func(s *slots.Status) {
		s.State, s.Wanted, s.Reasons, s.Blocked, s.Opens = state, "an update", reason.List{why}, []string{why.String()}, why.Until
	})
}

// stayUp gives a machine the slot of a drain that was undone.
func (f *fleet) stayUp(name string, phase slots.Phase, failed string) {
	f.put("/slots/holders/web/id-"+name, slots.Record{
		Request: slots.Request{ID: "id-" + name, Hostname: name, Stage: stageOf(name), TakenBy: slots.TakenByAgent, Since: f.now},
		Phase:   phase, PhaseSince: f.now, Failed: failed, StayedUp: true,
	})
}

func (f *fleet) pause() *operator.Stopped {
	s, err := f.actions().PauseRollout(f.Context(), f.rollout.ID, "")
	testenv.Must(f, err)
	return s
}

func (f *fleet) wantCodes(got reason.List, want ...reason.Code) {
	f.Helper()
	if !slices.EqualFunc(got, want, func(r reason.Reason, c reason.Code) bool { return r.Code == c }) {
		f.Errorf("the reasons are %#v, want %q", got, want)
	}
}

func TestBoundMachines(t *testing.T) {
	run(t, map[string]func(*fleet){
		"scheduled, then paused": func(f *fleet) {
			f.start(rollout.Request{Names: []string{"a"}, NotBefore: f.now.Add(time.Hour)})
			f.waits("a", "closed", f.after(0).Binds)
			f.want(f.after(late), report.Scheduled)
			f.pause()
			f.waits("a", "blocked", f.after(0).Binds)
			f.want(f.after(late), report.Paused)
			f.wantCodes(f.after(late).Targets[0].Reasons, reason.RolloutPaused)
			f.want(f.after(rollout.MaxLifetime), report.Expired, "expired while it was paused|rollout cancel ID")
		},
		"by another rollout": func(f *fleet) {
			f.start(rollout.Request{Names: []string{"a", "b"}})
			f.waits("a", "blocked", reason.Reason{Code: reason.RolloutPaused, Subject: "0a"})
			f.want(f.after(late), report.Running)
			for _, name := range []string{"a", "b"} {
				f.waits(name, "blocked", reason.Reason{Code: reason.RolloutExpired, Subject: "0a"})
			}
			f.want(f.after(0), report.Stuck, "paused|rollout cancel 0a")
		},
		"a canary outside the rollout": func(f *fleet) {
			f.start(rollout.Request{})
			f.waits("canary", "blocked", reason.Reason{Code: reason.RolloutExpired, Subject: "0a"})
			f.want(f.after(0), report.Stuck, "rollout cancel 0a")
		},
	})
}

func TestMachinesThatStayUp(t *testing.T) {
	run(t, map[string]func(*fleet){
		"an undone drain": func(f *fleet) {
			f.start(rollout.Request{})
			f.stayUp("a", slots.Verifying, "")
			f.want(f.after(0), report.Running)
			f.want(f.after(late), report.Stuck, "a stuck|has not rebooted|journalctl|unlock a")
		},
		"a failed drain and its retry": func(f *fleet) {
			f.start(rollout.Request{})
			f.stayUp("a", slots.Verifying, "")
			f.waits("a", "giving up", reason.New(reason.DrainFailed, "exit 1"))
			f.progress("a", rollout.Failed, "exit 1")
			f.want(f.after(0), report.Running, "a failed: exit 1|keeps its slot|retry") // its checks may pass
			f.stayUp("a", slots.Verifying, "nginx is down")
			f.want(f.after(0), report.Failed, "a failed|has not rebooted")
			if c, err := f.actions().Retry(f.Context(), f.rollout, nil); err != nil || len(c.Slots) > 0 {
				f.Errorf("the retry returns %+v, %v; it needs no unlock", c, err)
			}
			f.want(f.after(0), report.Running)
			f.stayUp("a", slots.Draining, "nginx is down")
			f.want(f.after(0), report.Running)
		},
		"a stopped unit": func(f *fleet) {
			f.start(rollout.Request{Names: []string{"a"}, Unit: "nginx"})
			why := reason.Reason{Code: reason.UnitStopped, Subject: "nginx.service"}
			f.put("/rollouts/"+f.rollout.ID+"/progress/id-a/a", rollout.Progress{Attempt: 1, State: rollout.Done, Why: why.String(), Reason: why})
			if r := f.after(0); r.State != report.Done || r.Summary != "1 of 1 done (1 left stopped)" || len(r.LeftOut) != 1 {
				f.Errorf("the rollout is %s: %s; left out are %v", r.State, r.Summary, r.LeftOut)
			}
		},
	})
}

func TestUnhealthyCanary(t *testing.T) {
	test := func(unit string) func(*fleet) {
		return func(f *fleet) {
			unhealthy := func(code reason.Code) {
				f.agent("canary", func(s *slots.Status) {
					s.Unhealthy, s.Undecided, s.Since, s.Reasons = true, true, f.now.AddDate(0, 0, -1), reason.List{reason.New(code, "nginx")}
				})
			}
			unhealthy(reason.Unhealthy)
			f.start(rollout.Request{Unit: unit})
			f.want(f.after(time.Hour), report.Running) // the rollout may mend it
			f.progress("canary", rollout.Done, "")
			if r := f.after(0); r.State != report.Running || !slices.Equal(r.Unforeseen, []string{"canary"}) {
				f.Errorf("the rollout is %s, and its end unknown because of %q", r.State, r.Unforeseen)
			}
			f.want(f.after(time.Hour), report.Stuck, "canary stuck|unhealthy|nginx|explain canary")
			unhealthy(reason.Stabilizing)
			f.want(f.after(time.Hour), report.Running)
			f.lose("canary")
			f.want(f.after(0), report.Stuck, "canary missing|forget canary")
		}
	}
	run(t, map[string]func(*fleet){"reboot": test(""), "restart": test("nginx")})
}

// TestKernelWithoutACanary: the canary wants no reboot, so only a person can end the wait.
func TestKernelWithoutACanary(t *testing.T) {
	f := newFleet(t, connect(t), "canary", "a")
	f.start(rollout.Request{Names: []string{"a"}, Kernel: "6.12"})
	w := slots.Request{ID: "id-a", Hostname: "a", Stage: 1, Kernel: "6.12", Distribution: "debian", Since: f.now}
	testenv.Must(t, f.group.Enqueue(t.Context(), f.lease, w))
	f.want(f.after(0), report.Running)
	f.want(f.after(late), report.Stuck, "a stuck|no canary has run kernel 6.12")
	snapshot, err := f.group.Snapshot(t.Context())
	testenv.Must(t, err)
	if forecast, err := plan.ReadForecast(t.Context(), f.group, snapshot, f.now); err != nil || len(forecast.Turns) > 0 {
		t.Errorf("the forecast is %+v, %v; want no turn", forecast, err)
	}
}
