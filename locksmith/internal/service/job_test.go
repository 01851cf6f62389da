package service

import (
	"context"
	"errors"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/coordtest"
)

// wake starts lock-timer@ without a start of its service.
func (h *host) wake() error { return (&Job{Holder: h.holder, Zone: time.UTC}).Run(h.t.Context()) }

func (f *fleet) job() recipes.Job { return must.Get(recipes.ReadJob(f.Context(), f.client, "app")) }

// wantRuns checks the due times and the results of the job, the newest first.
func (f *fleet) wantRuns(want string) {
	f.Helper()
	var runs []string
	for _, run := range f.job().Runs {
		due := run.Due.Format("15:04")
		if run.Manual {
			due = "manual"
		}
		runs = append(runs, due+" "+string(run.Result))
	}
	if got := strings.Join(runs, ", "); got != want {
		f.Errorf("the runs are %q, want %q", got, want)
	}
}

func TestHungRunIsCancelledAndOnlyTheLatestTimeFollows(t *testing.T) {
	inFleet(t, func(f *fleet) {
		var firing sync.WaitGroup
		for range 3 {
			h := f.newHost()
			h.stopTime = time.Minute
			firing.Go(func() { h.fire(false) })
			time.Sleep(11 * time.Minute)
			h.with(func() { h.runTime = time.Second })
		}
		session := must.Get(recipes.NewSession(f.Context(), f.client, nil))
		defer session.Close()
		must.Get(recipes.CancelJob(f.Context(), session, "app"))
		time.Sleep(30 * time.Second)
		f.wantRuns("00:00 running")
		firing.Wait()
		f.wantRuns("00:30 succeeded, 00:00 cancelled")
	})
}

func TestStartByHandTakesOnlyAnOpenDueTime(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.runTime = time.Second
		h.isBroken = true
		h.fire(false)
		h.isBroken = false
		h.fire(true)
		must.Get(recipes.RetryJob(f.Context(), f.client, "app"))
		h.fire(true)
		f.wantRuns("00:00 succeeded, manual succeeded, 00:00 failed")
	})
}

func TestWhoHasStartedTheJob(t *testing.T) {
	const skipped, byHand = "00:00 succeeded", "manual succeeded, 00:00 succeeded"
	for name, c := range map[string]struct {
		trigger      string
		timerState   systemd.Activity
		hasNoDetails bool
		want         string
	}{
		"the timer":                  {"app.timer", systemdtest.TimerFired, false, skipped},
		"a timer that was restarted": {"app.timer", systemdtest.TimerWaiting, false, skipped},
		"a person":                   {"", systemdtest.TimerWaiting, false, byHand},
		"a person, after a skip":     {"", systemdtest.TimerFired, false, byHand},
		"a path unit":                {"app.path", systemdtest.TimerWaiting, false, byHand},
		"the timer of systemd 247":   {"", systemdtest.TimerFired, true, skipped},
		"a person with systemd 247":  {"", systemdtest.TimerWaiting, true, byHand},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, func(f *fleet) {
				h := f.newHost()
				h.runTime = time.Second
				h.fire(false)

				h.service.HasJob, h.trigger, h.timerState, h.hasNoDetails = true, c.trigger, c.timerState, c.hasNoDetails
				h.serveQueuedStart()
				f.wantRuns(c.want)
			})
		})
	}
}

func TestStartThatIsMergedWithTheTimersIsTheTimers(t *testing.T) {
	inFleet(t, func(f *fleet) {
		first, second := f.newHost(), f.newHost()
		first.runTime, second.runTime = time.Minute, time.Minute
		var firing sync.WaitGroup
		firing.Go(func() { first.fire(false) })
		time.Sleep(time.Second)
		firing.Go(func() { second.fire(true) })
		time.Sleep(time.Second)

		second.with(func() { second.queueStart(false) })
		firing.Wait()
		f.wantRuns("00:00 succeeded")
	})
}

func TestOnlyFactsInterruptARun(t *testing.T) {
	const failed, interrupted = "00:00 failed", "00:00 interrupted"
	nothing := func(*host) {}
	shutDown := func(h *host) { h.state = systemdtest.ShuttingDown }
	stop := func(h *host) { h.targetStopped = h.service.Starts + 2 }
	for name, c := range map[string]struct {
		signal syscall.Signal
		result string
		delay  time.Duration // between the death and the fact
		fact   func(*host)
		want   string
	}{
		"KILL":                          {syscall.SIGKILL, "signal", 0, nothing, failed},
		"KILL at a shutdown":            {syscall.SIGKILL, "signal", 0, shutDown, interrupted},
		"TERM":                          {syscall.SIGTERM, "signal", 0, nothing, failed},
		"TERM that systemd accepts":     {syscall.SIGTERM, "success", 0, nothing, failed},
		"QUIT":                          {syscall.SIGQUIT, "core-dump", 0, nothing, failed},
		"TERM of a stop":                {syscall.SIGTERM, "success", 0, stop, interrupted},
		"HUP just before a stop":        {syscall.SIGHUP, "signal", signalWait - time.Millisecond, stop, interrupted},
		"TERM just before a shutdown":   {syscall.SIGTERM, "success", signalWait - time.Millisecond, shutDown, interrupted},
		"TERM, and a shutdown later on": {syscall.SIGTERM, "success", 3 * signalWait, shutDown, failed},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, func(f *fleet) {
				h := f.newHost()
				time.AfterFunc(time.Minute, func() {
					h.with(func() {
						h.killService()
						h.service.Signal, h.service.Result, h.service.MainExited = c.signal, systemd.NewResult(c.result), h.service.Starts+1
						if c.delay == 0 {
							c.fact(h)
						}
					})
				})
				defer time.AfterFunc(time.Minute+c.delay, func() { h.with(func() { c.fact(h) }) }).Stop()
				h.fire(false)
				f.wantRuns(c.want)
			})
		})
	}
}

func TestLeftoversAreKilledOnlyAfterAnInterruption(t *testing.T) {
	for name, c := range map[string]struct {
		result, state string
		survives      bool
	}{
		"a success":  {"success", "running", true},
		"a failure":  {"exit-code", "running", true},
		"a shutdown": {"exit-code", "stopping", false},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, func(f *fleet) {
				h := f.newHost()
				time.AfterFunc(time.Minute, func() {
					h.with(func() {
						h.set(systemdtest.Inactive, 0, true)
						h.service.Result, h.state = systemd.NewResult(c.result), systemd.NewSystemState(c.state)
					})
				})
				h.fire(false)
				if h.leftover != c.survives {
					f.Errorf("the process has survived: %v, want %v", h.leftover, c.survives)
				}
			})
		})
	}
}

func TestUnsupportedJobStillRunsAndIsReported(t *testing.T) {
	other := []string{"db.service"}
	for name, relate := range map[string]func(*systemd.Unit){
		"Conflicts":    func(s *systemd.Unit) { s.Conflicts = append(s.Conflicts, other...) },
		"ConflictedBy": func(s *systemd.Unit) { s.ConflictedBy = other },
		"WantedBy":     func(s *systemd.Unit) { s.WantedBy = []string{"multi-user.target"} },
		"RequiredBy":   func(s *systemd.Unit) { s.RequiredBy = []string{"app.timer"} },
		"BoundBy":      func(s *systemd.Unit) { s.BoundBy = other },
		"UpheldBy":     func(s *systemd.Unit) { s.UpheldBy = other },
		"OnFailureOf":  func(s *systemd.Unit) { s.OnFailureOf = other },
		"OnSuccessOf":  func(s *systemd.Unit) { s.OnSuccessOf = other },
		"TriggeredBy":  func(s *systemd.Unit) { s.Triggers = append(s.Triggers, "app.path") },
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, func(f *fleet) {
				h := f.newHost()
				h.runTime = time.Second
				h.service.Conflicts = []string{"shutdown.target"}
				alone := h.service
				relate(&h.service)

				err := h.wake()
				if err == nil || !strings.Contains(err.Error(), "systemctl disable --now lock-timer@app") || !f.job().Failed() {
					f.Errorf("a start by a person ends with %v, and the job is %+v", err, f.job())
				}

				h.fire(false)
				if job := f.job(); job.LastScheduled().Result != recipes.RunSucceeded || !job.Failed() {
					f.Errorf("after a start by the timer, the job is %+v", job)
				}

				h.service = alone
				must.Succeed(h.wake())
				f.wantRuns("00:00 succeeded")
			})
		})
	}
}

func TestChangedCalendarTakesEffectWithoutARun(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.runTime = time.Second
		h.isPersistent = true
		h.fire(false)
		h.calendar = "00:05"
		time.Sleep(time.Until(h.startsAt))
		must.Succeed(h.wake())
		f.wantRuns("00:00 succeeded")
		if next := f.job().Next; !next.Equal(time.Date(2000, 1, 2, 0, 5, 0, 0, time.UTC)) {
			f.Errorf("the job is due at %v, want tomorrow at 00:05", next)
		}
	})
}

func TestChangedCalendarKeepsAnOpenTime(t *testing.T) {
	change := func(_ *fleet, h *host) {
		h.calendar = "12:00"
		h.timerSince = time.Now()
		must.Succeed(h.wake())
	}
	miss := func(*fleet, *host) { time.Sleep(15 * time.Minute) }
	retry := func(f *fleet, _ *host) { must.Get(recipes.RetryJob(f.Context(), f.client, "app")) }
	start := func(_ *fleet, h *host) { h.fire(true) }
	cancel := func(f *fleet, _ *host) {
		session := must.Get(recipes.NewSession(f.Context(), f.client, nil))
		defer session.Close()
		must.Get(recipes.CancelJob(f.Context(), session, "app"))
	}
	type steps []func(*fleet, *host)
	for name, c := range map[string]struct {
		steps steps
		want  string
	}{
		"overdue":                 {steps{miss, change, start}, "00:10 succeeded"},
		"overdue and cancelled":   {steps{miss, change, cancel}, "00:10 cancelled"},
		"reopened":                {steps{retry, change, start}, "00:00 succeeded"},
		"reopened and cancelled":  {steps{retry, change, cancel}, "00:00 cancelled"},
		"reopened after a change": {steps{change, retry, start}, "00:00 succeeded"},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, func(f *fleet) {
				h := f.newHost()
				h.runTime = time.Second
				h.isBroken = true
				h.fire(false)
				h.isBroken = false
				for _, step := range c.steps {
					step(f, h)
				}
				f.wantRuns(c.want + ", 00:00 failed")
				if next := f.job().Next; !next.Equal(time.Date(2000, 1, 1, 12, 0, 0, 0, time.UTC)) {
					f.Errorf("the job is due at %v, want noon", next)
				}
			})
		})
	}
}

func TestCalendarChangesDuringARun(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.runTime = 15 * time.Minute
		time.AfterFunc(time.Minute, func() { h.with(func() { h.calendar = "12:00" }) })
		h.fire(false)
		f.wantRuns("00:00 succeeded")
		if next := f.job().Next; next.Hour() != 12 {
			f.Errorf("the job is due at %v, want noon", next)
		}
	})
}

func TestRepeatedHourKeepsThePace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2000, 10, 29, 0, 30, 0, 0, time.UTC))) // Berlin's first 02:30
		server := coordtest.Start(t)
		f := &fleet{T: t, server: server, client: server.NewClient(t).Client}
		h := f.newHost()
		h.runTime = time.Second
		h.calendar = "*:00/30 Europe/Berlin"
		h.fire(false)
		for range 2 {
			time.Sleep(time.Until(h.startsAt))
			must.Succeed(h.wake())
		}
		f.wantRuns("01:30 succeeded, 01:00 succeeded, 00:30 succeeded")
	})
}

func TestRefusalShowsUntilTheUnitIsFit(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.service.PAMName = "login"
		if err := h.wake(); !errors.Is(err, ErrUnfit) || !f.job().Failed() {
			f.Errorf("the error is %v, and the job %+v", err, f.job())
		}
		h.service.PAMName = ""
		must.Succeed(h.wake())
		f.wantRuns("")
	})
}

func TestUnstartedJobFailsUntilAHostBeginsIt(t *testing.T) {
	inFleet(t, func(f *fleet) {
		unmet := f.newHost()
		unmet.isUnmet = true
		unmet.fire(false)
		if !f.job().Failed() {
			f.Errorf("the job has not failed: %+v", f.job())
		}
		other := f.newHost()
		other.runTime = time.Minute
		time.AfterFunc(time.Second, func() {
			if f.job().Failed() {
				f.Errorf("the job runs, and has failed: %+v", f.job())
			}
		})
		other.fire(false)
		f.wantRuns("00:00 succeeded, 00:00 unstarted")
	})
}

func TestMachineThatGoesDownPostponesItsJob(t *testing.T) {
	for name, next := range map[string]func(f *fleet, h *host, shutDown func()){
		"another machine runs it": func(f *fleet, _ *host, _ func()) {
			other := f.newHost()
			other.runTime = time.Second
			other.fire(false)
		},
		"the machine stays up": func(_ *fleet, h *host, _ func()) {
			must.Succeed(h.unit.Dir.SetGoingDown(false))
			time.Sleep(time.Minute)
		},
		"the machine boots": func(_ *fleet, h *host, shutDown func()) {
			shutDown()
			must.Succeed(h.unit.Dir.SetGoingDown(false))
			must.Succeed(h.wake())
		},
		"a hook starts it": func(_ *fleet, h *host, shutDown func()) {
			shutDown()
			h.fire(true)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, func(f *fleet) {
				h := f.newHost()
				h.runTime = time.Second
				must.Succeed(os.Mkdir(h.unit.Dir.Of("../locksmith"), 0o700))
				must.Succeed(h.unit.Dir.SetGoingDown(true))
				shutDown := h.fireInBackground()
				defer shutDown()
				time.Sleep(time.Minute)
				if running := h.unit.Dir.RunningJobs(); h.starts() != 0 || len(running) > 0 || f.job().Failed() {
					f.Errorf("%d starts; the agent waits for %q; the job is %+v", h.starts(), running, f.job())
				}
				next(f, h, shutDown)
				f.wantRuns("00:00 succeeded, 00:00 postponed")
			})
		})
	}
}

// fireInBackground returns a function that ends lock-timer@ and the start that waits for it.
func (h *host) fireInBackground() (stop func()) {
	h.queueStart(false)
	job := &Job{Holder: h.holder, Zone: time.UTC}
	job.Ready = func() { h.with(h.startService) }
	ctx, cancel := context.WithCancel(h.t.Context())
	var running sync.WaitGroup
	running.Go(func() { must.Succeed(job.Run(ctx)) })
	return func() {
		cancel()
		running.Wait()
		h.with(func() { h.service.HasJob = false })
	}
}

func TestRunThatEndsJustBeforeTheHolderCounts(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.runTime = time.Minute
		h.queueStart(false)
		ctx, stop := context.WithCancel(f.Context())
		defer stop()
		h.holder.Ready = func() {
			h.with(h.startService)
			time.AfterFunc(h.runTime+time.Microsecond, stop)
		}
		must.Succeed((&Job{Holder: h.holder, Zone: time.UTC}).Run(ctx))
		f.wantRuns("00:00 succeeded")
	})
}

func TestEnablingFailsWithoutAccess(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.holder.Connect = func() (*clientv3.Client, error) { return nil, rpctypes.ErrAuthFailed }
		h.holder.Ready = func() { f.Error("systemctl reports a success") }
		if h.wake() == nil {
			f.Error("the unit does not fail")
		}
	})
}
