package timer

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
	"github.com/coordd/coordd/locksmith/internal/service/servicetest"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
)

type fleet struct{ *servicetest.Fleet }

func inFleet(t *testing.T, test func(f *fleet)) {
	synctest.Test(t, func(t *testing.T) { test(&fleet{servicetest.NewFleet(t)}) })
}

// host is a machine that runs lock-timer@.
type host struct {
	*servicetest.Host
	t *testing.T
}

func (f *fleet) newHost() *host { return &host{f.NewHost(), f.T} }

// wake starts lock-timer@ without a start of its service.
func (h *host) wake() error { return (&Job{Holder: h.Holder, Zone: time.UTC}).Run(h.t.Context()) }

func (f *fleet) job() recipes.Job { return must.Get(recipes.ReadJob(f.Context(), f.Client, "app")) }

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
			h.StopTime = time.Minute
			firing.Go(func() { h.fire(servicetest.ByTimer) })
			time.Sleep(11 * time.Minute)
			h.With(func() { h.RunTime = time.Second })
		}
		session := must.Get(recipes.NewSession(f.Context(), f.Client, nil))
		defer session.Close()
		must.Get(admin.CancelJob(f.Context(), session, "app"))
		time.Sleep(30 * time.Second)
		f.wantRuns("00:00 running")
		firing.Wait()
		f.wantRuns("00:30 succeeded, 00:00 cancelled")
	})
}

func TestStartByHandTakesOnlyAnOpenDueTime(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.RunTime = time.Second
		h.IsBroken = true
		h.fire(servicetest.ByTimer)
		h.IsBroken = false
		h.fire(servicetest.ByHand)
		must.Get(admin.RetryJob(f.Context(), f.Client, "app"))
		h.fire(servicetest.ByHand)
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
				h.RunTime = time.Second
				h.fire(servicetest.ByTimer)

				h.Service.HasJob, h.StartTrigger, h.TimerState, h.HasNoDetails = true, c.trigger, c.timerState, c.hasNoDetails
				h.serveQueuedStart()
				f.wantRuns(c.want)
			})
		})
	}
}

func TestStartThatIsMergedWithTheTimersIsTheTimers(t *testing.T) {
	inFleet(t, func(f *fleet) {
		first, second := f.newHost(), f.newHost()
		first.RunTime, second.RunTime = time.Minute, time.Minute
		var firing sync.WaitGroup
		firing.Go(func() { first.fire(servicetest.ByTimer) })
		time.Sleep(time.Second)
		firing.Go(func() { second.fire(servicetest.ByHand) })
		time.Sleep(time.Second)

		second.With(func() { second.QueueStart(servicetest.ByTimer) })
		firing.Wait()
		f.wantRuns("00:00 succeeded")
	})
}

func TestOnlyFactsInterruptARun(t *testing.T) {
	const failed, interrupted = "00:00 failed", "00:00 interrupted"
	nothing := func(*host) {}
	shutDown := func(h *host) { h.State = systemdtest.ShuttingDown }
	stop := func(h *host) { h.TargetStopped = h.Service.Starts + 2 }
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
					h.With(func() {
						h.KillService()
						h.Service.Signal, h.Service.Result, h.Service.MainExited = c.signal, systemd.NewResult(c.result), h.Service.Starts+1
						if c.delay == 0 {
							c.fact(h)
						}
					})
				})
				defer time.AfterFunc(time.Minute+c.delay, func() { h.With(func() { c.fact(h) }) }).Stop()
				h.fire(servicetest.ByTimer)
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
					h.With(func() {
						h.SetProcesses(systemdtest.Inactive, 0, true)
						h.Service.Result, h.State = systemd.NewResult(c.result), systemd.NewSystemState(c.state)
					})
				})
				h.fire(servicetest.ByTimer)
				if h.Leftover != c.survives {
					f.Errorf("the process has survived: %v, want %v", h.Leftover, c.survives)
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
				h.RunTime = time.Second
				h.Service.Conflicts = []string{"shutdown.target"}
				alone := h.Service
				relate(&h.Service)

				err := h.wake()
				if err == nil || !strings.Contains(err.Error(), "systemctl disable --now lock-timer@app") || !f.job().Failed() {
					f.Errorf("a start by a person ends with %v, and the job is %+v", err, f.job())
				}

				h.fire(servicetest.ByTimer)
				if job := f.job(); job.LastScheduled().Result != recipes.RunSucceeded || !job.Failed() {
					f.Errorf("after a start by the timer, the job is %+v", job)
				}

				h.Service = alone
				must.Succeed(h.wake())
				f.wantRuns("00:00 succeeded")
			})
		})
	}
}

func TestChangedCalendarTakesEffectWithoutARun(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.RunTime = time.Second
		h.IsPersistent = true
		h.fire(servicetest.ByTimer)
		h.Calendar = "00:05"
		time.Sleep(time.Until(h.StartsAt))
		must.Succeed(h.wake())
		f.wantRuns("00:00 succeeded")
		if next := f.job().Next; !next.Equal(time.Date(2000, 1, 2, 0, 5, 0, 0, time.UTC)) {
			f.Errorf("the job is due at %v, want tomorrow at 00:05", next)
		}
	})
}

func TestChangedCalendarKeepsAnOpenTime(t *testing.T) {
	change := func(_ *fleet, h *host) {
		h.Calendar = "12:00"
		h.TimerSince = time.Now()
		must.Succeed(h.wake())
	}
	miss := func(*fleet, *host) { time.Sleep(15 * time.Minute) }
	retry := func(f *fleet, _ *host) { must.Get(admin.RetryJob(f.Context(), f.Client, "app")) }
	start := func(_ *fleet, h *host) { h.fire(servicetest.ByHand) }
	cancel := func(f *fleet, _ *host) {
		session := must.Get(recipes.NewSession(f.Context(), f.Client, nil))
		defer session.Close()
		must.Get(admin.CancelJob(f.Context(), session, "app"))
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
				h.RunTime = time.Second
				h.IsBroken = true
				h.fire(servicetest.ByTimer)
				h.IsBroken = false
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
		h.RunTime = 15 * time.Minute
		time.AfterFunc(time.Minute, func() { h.With(func() { h.Calendar = "12:00" }) })
		h.fire(servicetest.ByTimer)
		f.wantRuns("00:00 succeeded")
		if next := f.job().Next; next.Hour() != 12 {
			f.Errorf("the job is due at %v, want noon", next)
		}
	})
}

func TestRepeatedHourKeepsThePace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2000, 10, 29, 0, 30, 0, 0, time.UTC))) // Berlin's first 02:30
		f := &fleet{servicetest.NewFleet(t)}
		h := f.newHost()
		h.RunTime = time.Second
		h.Calendar = "*:00/30 Europe/Berlin"
		h.fire(servicetest.ByTimer)
		for range 2 {
			time.Sleep(time.Until(h.StartsAt))
			must.Succeed(h.wake())
		}
		f.wantRuns("01:30 succeeded, 01:00 succeeded, 00:30 succeeded")
	})
}

func TestRefusalShowsUntilTheUnitIsFit(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.Service.PAMName = "login"
		if err := h.wake(); !errors.Is(err, unit.ErrUnfit) || !f.job().Failed() {
			f.Errorf("the error is %v, and the job %+v", err, f.job())
		}
		h.Service.PAMName = ""
		must.Succeed(h.wake())
		f.wantRuns("")
	})
}

func TestUnstartedJobFailsUntilAHostBeginsIt(t *testing.T) {
	inFleet(t, func(f *fleet) {
		unmet := f.newHost()
		unmet.IsUnmet = true
		unmet.fire(servicetest.ByTimer)
		if !f.job().Failed() {
			f.Errorf("the job has not failed: %+v", f.job())
		}
		other := f.newHost()
		other.RunTime = time.Minute
		time.AfterFunc(time.Second, func() {
			if f.job().Failed() {
				f.Errorf("the job runs, and has failed: %+v", f.job())
			}
		})
		other.fire(servicetest.ByTimer)
		f.wantRuns("00:00 succeeded, 00:00 unstarted")
	})
}

func TestMachineThatGoesDownPostponesItsJob(t *testing.T) {
	for name, next := range map[string]func(f *fleet, h *host, shutDown func()){
		"another machine runs it": func(f *fleet, _ *host, _ func()) {
			other := f.newHost()
			other.RunTime = time.Second
			other.fire(servicetest.ByTimer)
		},
		"the machine stays up": func(_ *fleet, h *host, _ func()) {
			must.Succeed(h.Holder.Dir.SetGoingDown(false))
			time.Sleep(time.Minute)
		},
		"the machine boots": func(_ *fleet, h *host, shutDown func()) {
			shutDown()
			must.Succeed(h.Holder.Dir.SetGoingDown(false))
			must.Succeed(h.wake())
		},
		"a hook starts it": func(_ *fleet, h *host, shutDown func()) {
			shutDown()
			h.fire(servicetest.ByHand)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, func(f *fleet) {
				h := f.newHost()
				h.RunTime = time.Second
				must.Succeed(os.Mkdir(h.Holder.Dir.Of("../locksmith"), 0o700))
				must.Succeed(h.Holder.Dir.SetGoingDown(true))
				shutDown := h.fireInBackground()
				defer shutDown()
				time.Sleep(time.Minute)
				if running := h.Holder.Dir.RunningJobs(); h.Starts() != 0 || len(running) > 0 || f.job().Failed() {
					f.Errorf("%d starts; the agent waits for %q; the job is %+v", h.Starts(), running, f.job())
				}
				next(f, h, shutDown)
				f.wantRuns("00:00 succeeded, 00:00 postponed")
			})
		})
	}
}

// fireInBackground returns a function that ends lock-timer@ and the start that waits for it.
func (h *host) fireInBackground() (stop func()) {
	h.QueueStart(servicetest.ByTimer)
	job := &Job{Holder: h.Holder, Zone: time.UTC}
	job.Ready = func() { h.With(h.StartService) }
	ctx, cancel := context.WithCancel(h.t.Context())
	var running sync.WaitGroup
	running.Go(func() { must.Succeed(job.Run(ctx)) })
	return func() {
		cancel()
		running.Wait()
		h.With(func() { h.Service.HasJob = false })
	}
}

func TestRunThatEndsJustBeforeTheHolderCounts(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.RunTime = time.Minute
		h.QueueStart(servicetest.ByTimer)
		ctx, stop := context.WithCancel(f.Context())
		defer stop()
		h.Holder.Ready = func() {
			h.With(h.StartService)
			time.AfterFunc(h.RunTime+time.Microsecond, stop)
		}
		must.Succeed((&Job{Holder: h.Holder, Zone: time.UTC}).Run(ctx))
		f.wantRuns("00:00 succeeded")
	})
}

func TestEnablingFailsWithoutAccess(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.Holder.Connect = func() (*clientv3.Client, error) { return nil, rpctypes.ErrAuthFailed }
		h.Holder.Ready = func() { f.Error("systemctl reports a success") }
		if h.wake() == nil {
			f.Error("the unit does not fail")
		}
	})
}

// fire queues the start of the service, and runs lock-timer@ for it.
func (h *host) fire(by servicetest.Starter) {
	h.With(func() { h.QueueStart(by) })
	h.serveQueuedStart()
}

func (h *host) serveQueuedStart() {
	job := &Job{Holder: h.Holder, Zone: time.UTC}
	job.Ready = func() { h.With(h.StartService) }
	if err := job.Run(h.t.Context()); err != nil {
		h.t.Error(err)
	}
}

func TestEachDueTimeIsFinishedOnce(t *testing.T) {
	inFleet(t, func(f *fleet) {
		cut, second, late := f.newHost(), f.newHost(), f.newHost()
		cut.RunTime, second.RunTime, late.RunTime = time.Minute, time.Minute, time.Minute
		var firing sync.WaitGroup
		firing.Go(func() { cut.fire(servicetest.ByTimer) })
		time.Sleep(time.Second)
		firing.Go(func() { second.fire(servicetest.ByTimer) })
		cut.Partition()
		time.Sleep(2 * time.Minute)
		cut.Heal()
		firing.Wait()
		late.fire(servicetest.ByTimer)
		if cut.Starts() != 1 || second.Starts() != 1 || late.Starts() != 0 || !late.HasReported("skipped: app has run for") {
			t.Errorf("the machines report %q, %q and %q", cut.Reports, second.Reports, late.Reports)
		}
		late.fire(servicetest.ByHand)
		if late.Starts() != 1 {
			t.Errorf("a start by hand does not run: %q", late.Reports)
		}
	})
}

func TestRunThatEndsInAnOutageIsRecordedAfterwards(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.RunTime = 3 * time.Second
		time.AfterFunc(time.Second, h.Partition)
		time.AfterFunc(time.Minute, h.Heal)
		h.fire(servicetest.ByTimer)
		if job := must.Get(recipes.ReadJob(f.Context(), f.Client, "app")); h.Starts() != 1 || job.Runs[0].Result != recipes.RunSucceeded {
			f.Errorf("%d starts, and the runs %+v", h.Starts(), job.Runs)
		}
	})
}

// After the only host of a job has rebooted, no timer fires for the run that it has interrupted.
func TestBootRepeatsAnInterruptedRun(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.RunTime = time.Minute
		boot := func() { must.Succeed((&Job{Holder: h.Holder, Zone: time.UTC}).Run(f.Context())) }
		boot()
		time.AfterFunc(time.Second, func() { h.With(func() { h.State = systemdtest.ShuttingDown; h.KillService() }) })
		h.fire(servicetest.ByTimer)
		h.State = systemd.SystemState{}
		for range 2 {
			if boot(); h.Starts() != 2 {
				t.Fatalf("%d starts, want the interrupted one and its repetition: %q", h.Starts(), h.Reports)
			}
		}
	})
}

// A persistent timer counts as fired although its job has only waited for the store when the machine went down.
func TestBootMakesUpForARunOfAPersistentTimer(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.RunTime = time.Second
		h.fire(servicetest.ByTimer)
		time.Sleep(15 * time.Minute)
		for i, isPersistent := range []bool{false, true} {
			h.IsPersistent = isPersistent
			if must.Succeed((&Job{Holder: h.Holder, Zone: time.UTC}).Run(f.Context())); h.Starts() != i+1 {
				f.Errorf("persistent: %t; %d starts: %q", isPersistent, h.Starts(), h.Reports)
			}
		}
	})
}

// The machine has gone down while it waited for the store at the first due time.
func TestBootMakesUpForTheFirstRun(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.RunTime, h.IsPersistent = time.Second, true
		boot := func() { must.Succeed((&Job{Holder: h.Holder, Zone: time.UTC}).Run(f.Context())) }
		boot()
		job := must.Get(recipes.ReadJob(f.Context(), f.Client, "app"))
		if first := time.Date(2000, 1, 1, 0, 10, 0, 0, time.UTC); h.Starts() != 0 || !job.Next.Equal(first) {
			f.Fatalf("%d starts, and the job is expected at %v; want none, and %v", h.Starts(), job.Next, first)
		}
		time.Sleep(15 * time.Minute)
		for range 2 {
			if boot(); h.Starts() != 1 {
				f.Fatalf("%d starts, want 1: %q", h.Starts(), h.Reports)
			}
		}
	})
}

func TestSkippedTimeIsRun(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.RunTime, h.Calendar = time.Second, "Sun *-03-25..31 02:30 Europe/Berlin"
		spring := time.Date(2000, 3, 26, 1, 0, 0, 0, time.UTC)
		must.Succeed((&Job{Holder: h.Holder, Zone: time.UTC}).Run(f.Context()))
		if !h.StartsAt.Equal(spring) {
			f.Errorf("the additional start is at %v, want %v", h.StartsAt, spring)
		}
		if h.Starts() != 1 || !strings.Contains(h.Token, "1999-03-28T03:00:00+02:00") {
			f.Errorf("%d starts, the last with %s", h.Starts(), h.Token)
		}
	})
}

// The timer's start for the next due time finds lock-timer@ active, and does not start another one.
func TestDueTimeDuringARunIsServed(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.RunTime = 12 * time.Minute
		time.AfterFunc(time.Minute, func() { h.With(func() { h.RunTime = time.Second }) })
		h.fire(servicetest.ByTimer)
		if h.Starts() != 2 || !strings.Contains(h.Token, `COORDD_DUE="2000-01-01T00:10:00Z"`) {
			t.Errorf("%d starts, the last with %s", h.Starts(), h.Token)
		}
	})
}

func TestHostInAnotherZoneDoesNotRepeatTheJob(t *testing.T) {
	inFleet(t, func(f *fleet) {
		newYork := must.Get(time.LoadLocation("America/New_York"))
		east, west := f.newHost(), f.newHost()
		for _, h := range []*host{east, west} {
			h.RunTime, h.Calendar = time.Second, "*-*-* 02:00:00"
		}
		fireInWest := func() {
			west.With(func() { west.QueueStart(servicetest.ByTimer) })
			job := &Job{Holder: west.Holder, Zone: newYork}
			job.Ready = func() { west.With(west.StartService) }
			must.Succeed(job.Run(f.Context()))
		}

		time.Sleep(2 * time.Hour)
		east.fire(servicetest.ByTimer)
		must.Succeed((&Job{Holder: west.Holder, Zone: newYork}).Run(f.Context())) // a boot announces the schedule
		time.Sleep(5 * time.Hour)
		fireInWest()
		f.wantRuns("02:00 succeeded")
		if west.Starts() != 0 || !west.HasReported("OnCalendar=") {
			t.Errorf("the host in the west reports %q, want a skip with advice", west.Reports)
		}

		time.Sleep(24 * time.Hour) // the other host is gone
		fireInWest()
		f.wantRuns("07:00 succeeded, 02:00 succeeded")
	})
}
