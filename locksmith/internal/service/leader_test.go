package service

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/coordtest"
)

const ttl = 15 * time.Second

// fleet is a store in memory, and machines that have the unit app.service.
type fleet struct {
	*testing.T
	server  *coordtest.Server
	client  *clientv3.Client
	running atomic.Int32
}

func inFleet(t *testing.T, test func(f *fleet)) {
	synctest.Test(t, func(t *testing.T) {
		server := coordtest.Start(t)
		test(&fleet{T: t, server: server, client: server.NewClient(t).Client})
	})
}

type host struct {
	*fakeSystemd
	*coordtest.Line
	holder    Holder
	candidate *Candidate
	stop      func()
	reports   []string // guarded by mu
}

func (f *fleet) newHost() *host {
	h := &host{fakeSystemd: &fakeSystemd{t: f.T, running: &f.running}, Line: f.server.NewLine()}
	h.unit = &Unit{Name: "app.service", Dir: standby.Dir(f.TempDir() + "/lock-leader"), Systemd: h.fakeSystemd}
	must.Succeed(os.MkdirAll(h.unit.path(""), 0o700))
	h.service = systemd.Unit{
		ID: h.unit.Name, Load: systemdtest.Loaded, Activity: systemdtest.Inactive,
		Needs: []string{h.unit.path(permitFile)}, Triggers: []string{"app.timer"},
	}
	h.holder = Holder{
		Unit: *h.unit, Name: "app", TTL: ttl, Explain: error.Error, Ready: func() {},
		Connect: func() (*clientv3.Client, error) { return clientv3.New(h.Config()) },
		Report:  func(line string) { h.with(func() { h.reports = append(h.reports, line) }) },
	}
	f.Cleanup(h.Heal)
	return h
}

func (h *host) hasReported(text string) (has bool) {
	h.with(func() {
		has = slices.ContainsFunc(h.reports, func(line string) bool { return strings.Contains(line, text) })
	})
	return has
}

func (h *host) starts() (n int) {
	h.with(func() { n = int(h.service.Starts) })
	return n
}

// candidates starts machines one after the other, so the first one leads.
func (f *fleet) candidates(n int) (all []*host) {
	for i := range n {
		h := f.newHost()
		h.candidate = &Candidate{Holder: h.holder, MachineID: string(rune('a' + i)), Deadline: time.Minute}
		ctx, cancel := context.WithCancel(context.Background())
		var running sync.WaitGroup
		running.Go(func() {
			if err := h.candidate.takePart(ctx); err != nil {
				f.Errorf("the candidate ends: %v", err)
			}
		})
		h.stop = func() { h.Heal(); h.with(func() { h.isFrozen = false }); cancel(); running.Wait() }
		f.Cleanup(h.stop)
		all = append(all, h)
		time.Sleep(3 * time.Second)
	}
	return all
}

func (f *fleet) service() recipes.Service {
	return must.Get(recipes.ReadService(f.Context(), f.client, "app"))
}

// wantLeader waits for a time, after which only one machine must run the service.
func (f *fleet) wantLeader(after time.Duration, leader *host) {
	f.Helper()
	time.Sleep(after)
	if !leader.isActive() || f.running.Load() != 1 {
		f.Fatalf("after %v, the service runs on %d machines, and not on the one with these reports: %q", after, f.running.Load(), leader.reports)
	}
}

func TestSlowStopKeepsTheLeadership(t *testing.T) {
	inFleet(t, func(f *fleet) {
		all := f.candidates(2)
		f.wantLeader(0, all[0])
		if !all[1].hasReported("leads since") || !strings.Contains(all[0].token, "COORDD_TOKEN=") {
			t.Errorf("the standby reports %q, and the service gets %q", all[1].reports, all[0].token)
		}
		all[0].with(func() { all[0].stopTime, all[0].isDisabled = 10*ttl, true })
		began := time.Now()
		all[0].stop()
		if took := time.Since(began); took < 10*ttl {
			t.Errorf("the service was killed after %v", took)
		}
		f.wantLeader(time.Second, all[1])
		if s := f.service(); len(s.Candidates) != 1 {
			t.Errorf("a candidate that was disabled is still enrolled: %+v", s.Candidates)
		}
	})
}

// The fake fails the test if the service outlives its lease.
func TestServiceEndsBeforeItsLease(t *testing.T) {
	for name, fault := range map[string]struct{ begin, end func(*host) }{
		"cut off": {(*host).Partition, (*host).Heal},
		"frozen": {
			func(h *host) { h.Partition(); h.with(func() { h.isFrozen = true }) },
			func(h *host) { h.Heal(); h.with(func() { h.isFrozen = false }) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, func(f *fleet) {
				all := f.candidates(2)
				all[0].with(func() { all[0].stopTime = time.Hour })
				fault.begin(all[0])
				f.wantLeader(6*time.Second, all[0])
				f.wantLeader(ttl-5*time.Second, all[1])
				fault.end(all[0])
				f.wantLeader(ttl, all[1])
				if status := all[0].candidate.Status(f.Context()); status.State != standby.Ready || all[0].hasReported("backing off") {
					t.Errorf("afterwards it is %+v, with the reports %q", status, all[0].reports)
				}
			})
		})
	}
}

func TestServiceReturnsAfterAnOutage(t *testing.T) {
	inFleet(t, func(f *fleet) {
		only := f.candidates(1)[0]
		only.Partition()
		time.Sleep(10 * time.Minute)
		if status := only.candidate.Status(f.Context()); only.isActive() || status.Needed == "" {
			t.Errorf("during the outage, the service runs, or its machine may reboot: %+v", status)
		}
		only.Heal()
		f.wantLeader(ttl, only)
	})
}

func TestBrokenReleaseDoesNotCircle(t *testing.T) {
	inFleet(t, func(f *fleet) {
		all := f.candidates(2)
		for _, h := range all {
			h.with(func() { h.isBroken = true })
		}
		all[0].with(all[0].killService)
		time.Sleep(30 * time.Minute)
		for _, h := range all {
			if n := h.starts(); n < 5 || n > 12 {
				t.Errorf("a machine has started the service %d times in half an hour", n)
			}
			if status := h.candidate.Status(f.Context()); status.State != standby.BackingOff || status.Needed != "" || !status.IsDown {
				t.Errorf("a machine with a broken service is %+v; it must be free to reboot", status)
			}
		}
		all[1].with(func() { all[1].isBroken = false })
		f.wantLeader(maxBackOff+time.Second, all[1])
	})
}

func TestMonitor(t *testing.T) {
	active := func(invocation string, restarts uint32) systemd.Unit {
		return systemd.Unit{Activity: systemdtest.Running, Invocation: invocation, Restarts: restarts}
	}
	withJob := func(activity systemd.Activity) systemd.Unit {
		return systemd.Unit{Activity: activity, Invocation: "a", HasJob: true}
	}
	starting, stopping, queued := withJob(systemdtest.Starting), withJob(systemdtest.Stopping), withJob(systemdtest.Inactive)
	for name, c := range map[string]struct {
		check  string
		every  time.Duration
		states []systemd.Unit
		want   string // in the failure at the last state
	}{
		"a restart by hand":      {"true", time.Hour, []systemd.Unit{active("a", 0), stopping, starting, active("b", 0)}, ""},
		"rare crashes":           {"true", time.Minute, []systemd.Unit{active("a", 2), active("a", 2), active("b", 3), active("c", 4)}, ""},
		"a crash loop":           {"true", time.Second, []systemd.Unit{active("a", 1), active("b", 2), active("c", 3)}, "3 times"},
		"a long start":           {"false", time.Hour, []systemd.Unit{starting, starting, active("a", 0)}, ""},
		"a start that waits":     {"true", time.Minute, []systemd.Unit{queued, queued}, "other units"},
		"a check that never has": {"false", 30 * time.Second, []systemd.Unit{active("a", 0), active("a", 0), active("a", 0)}, "not passed within"},
	} {
		m, now := &monitor{unit: "app.service", check: []string{c.check}, deadline: time.Minute}, time.Now()
		m.waitsSince = now
		for i, s := range c.states {
			err := m.judge(t.Context(), &set{main: &s}, false, now.Add(time.Duration(i)*c.every))
			if wantsFailure := i == len(c.states)-1 && c.want != ""; wantsFailure != (err != nil) || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s, at state %d: %v", name, i, err)
			}
		}
	}
}

func TestOnlyOneOfTwoWithdraws(t *testing.T) {
	inFleet(t, func(f *fleet) {
		all := f.candidates(2)
		ends := make([]func(bool), len(all))
		var asking sync.WaitGroup
		for i, h := range all {
			asking.Go(func() { _, ends[i], _ = h.candidate.Withdraw(f.Context(), standby.ForReboot) })
		}
		asking.Wait()
		stays := slices.IndexFunc(ends, func(end func(bool)) bool { return end == nil })
		if stays < 0 || ends[1-stays] == nil {
			t.Fatalf("of two withdrawals, these are granted: %v", ends)
		}
		f.wantLeader(0, all[stays])

		leaves := all[1-stays]
		ends[1-stays](false)
		leaves.stop()
		time.Sleep(time.Hour)
		if status := all[stays].candidate.Status(f.Context()); !strings.Contains(status.Needed, "service forget") {
			t.Errorf("while the other machine is down, this one is %+v", status)
		}
		must.Succeed(recipes.ForgetCandidate(f.Context(), f.client, f.service().Candidates[1-stays]))
		if status, end, err := all[stays].candidate.Withdraw(f.Context(), standby.ForReboot); !status.IsSole || end == nil || err != nil {
			t.Errorf("the sole candidate answers %+v, %v", status, err)
		}
		f.wantLeader(time.Minute, all[stays])
	})
}

func TestWithdrawalNeedsAWorkingSuccessor(t *testing.T) {
	inFleet(t, func(f *fleet) {
		all := f.candidates(2)
		all[1].with(func() { all[1].isBroken = true })
		if status, end, _ := all[0].candidate.Withdraw(f.Context(), standby.ForReboot); end != nil || !strings.Contains(status.Needed, "app.service is failed") {
			t.Errorf("the leader withdraws although the service fails on its standby: %+v", status)
		}
		f.wantLeader(time.Minute, all[0])
		for !f.service().Candidates[1].IsReady {
			time.Sleep(time.Second)
		}
		if _, end, _ := all[0].candidate.Withdraw(f.Context(), standby.ForReboot); end != nil || all[0].starts() != 2 {
			t.Errorf("the leader interrupts its service again at once: %q", all[0].reports)
		}
	})
}

func TestWithdrawalTriesEachStandbyOnce(t *testing.T) {
	inFleet(t, func(f *fleet) {
		all := f.candidates(5)
		for _, h := range all[1:] {
			h.with(func() { h.stopTime = minBackOff })
		}
		f.crashEvery(settleTime/2, all[1:]...)
		status, end, _ := all[0].candidate.Withdraw(f.Context(), standby.ForReboot)
		if end != nil || !strings.Contains(status.Needed, "has failed on all other candidates") {
			t.Errorf("the service crashes on all standbys, and the leader answers %+v", status)
		}
		f.wantLeader(5*time.Minute, all[0])
	})
}

func TestWithdrawalOutlastsItsCallerForAWhile(t *testing.T) {
	inFleet(t, func(f *fleet) {
		standing := f.candidates(2)[1].candidate
		_, end, _ := standing.Withdraw(f.Context(), standby.ForReboot)
		end(false)
		for _, want := range []standby.State{standby.Withdrawn, standby.Ready} {
			time.Sleep(lingerTime * 2 / 3)
			if status := standing.Status(f.Context()); status.State != want {
				t.Errorf("it is %+v, want %s", status, want)
			}
		}
	})
}

func TestMovePassesStandbysThatAreAhead(t *testing.T) {
	inFleet(t, func(f *fleet) {
		all := f.candidates(3)
		move := &Move{Store: f.client, Name: "app", Reason: "test", Report: func(string) {}}
		if _, err := move.Run(f.Context(), f.service(), 1); err != nil {
			t.Fatal(err)
		}
		f.wantLeader(0, all[2])
		if s := f.service(); len(s.Waiting) != 2 || all[1].starts() != 0 {
			t.Errorf("%d standbys are left, and the passed one has started %d times", len(s.Waiting), all[1].starts())
		}
		all[0].stop()
		all[1].stop()
		if s := f.service(); !errors.Is(errorOf(move.Target(&s)), errNoStandby) {
			t.Error("a move without a standby is not refused")
		}
	})
}

func errorOf(_ int, err error) error { return err }

// fire queues the start of the service as its timer does, or with byHand as a person does.
func (h *host) fire(byHand bool) {
	h.with(func() { h.queueStart(byHand) })
	h.serveQueuedStart()
}

func (h *host) serveQueuedStart() {
	job := &Job{Holder: h.holder, Zone: time.UTC}
	job.Ready = func() { h.with(h.startService) }
	if err := job.Run(h.t.Context()); err != nil {
		h.t.Error(err)
	}
}

func TestEachDueTimeIsFinishedOnce(t *testing.T) {
	inFleet(t, func(f *fleet) {
		cut, second, late := f.newHost(), f.newHost(), f.newHost()
		cut.runTime, second.runTime, late.runTime = time.Minute, time.Minute, time.Minute
		var firing sync.WaitGroup
		firing.Go(func() { cut.fire(false) })
		time.Sleep(time.Second)
		firing.Go(func() { second.fire(false) })
		cut.Partition()
		time.Sleep(2 * time.Minute)
		cut.Heal()
		firing.Wait()
		late.fire(false)
		if cut.starts() != 1 || second.starts() != 1 || late.starts() != 0 || !late.hasReported("skipped: app has run for") {
			t.Errorf("the machines report %q, %q and %q", cut.reports, second.reports, late.reports)
		}
		late.fire(true)
		if late.starts() != 1 {
			t.Errorf("a start by hand does not run: %q", late.reports)
		}
	})
}

func TestRunThatEndsInAnOutageIsRecordedAfterwards(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.runTime = 3 * time.Second
		time.AfterFunc(time.Second, h.Partition)
		time.AfterFunc(time.Minute, h.Heal)
		h.fire(false)
		if job := must.Get(recipes.ReadJob(f.Context(), f.client, "app")); h.starts() != 1 || job.Runs[0].Result != recipes.RunSucceeded {
			f.Errorf("%d starts, and the runs %+v", h.starts(), job.Runs)
		}
	})
}

// After the only host of a job has rebooted, no timer fires for the run that it has interrupted.
func TestBootRepeatsAnInterruptedRun(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.runTime = time.Minute
		boot := func() { must.Succeed((&Job{Holder: h.holder, Zone: time.UTC}).Run(f.Context())) }
		boot()
		time.AfterFunc(time.Second, func() { h.with(func() { h.state = systemdtest.ShuttingDown; h.killService() }) })
		h.fire(false)
		h.state = systemd.SystemState{}
		for range 2 {
			if boot(); h.starts() != 2 {
				t.Fatalf("%d starts, want the interrupted one and its repetition: %q", h.starts(), h.reports)
			}
		}
	})
}

// A persistent timer counts as fired although its job has only waited for the store when the machine went down.
func TestBootMakesUpForARunOfAPersistentTimer(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.runTime = time.Second
		h.fire(false)
		time.Sleep(15 * time.Minute)
		for i, isPersistent := range []bool{false, true} {
			h.isPersistent = isPersistent
			if must.Succeed((&Job{Holder: h.holder, Zone: time.UTC}).Run(f.Context())); h.starts() != i+1 {
				f.Errorf("persistent: %t; %d starts: %q", isPersistent, h.starts(), h.reports)
			}
		}
	})
}

// The machine has gone down while it waited for the store at the first due time.
func TestBootMakesUpForTheFirstRun(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.runTime, h.isPersistent = time.Second, true
		boot := func() { must.Succeed((&Job{Holder: h.holder, Zone: time.UTC}).Run(f.Context())) }
		boot()
		job := must.Get(recipes.ReadJob(f.Context(), f.client, "app"))
		if first := time.Date(2000, 1, 1, 0, 10, 0, 0, time.UTC); h.starts() != 0 || !job.Next.Equal(first) {
			f.Fatalf("%d starts, and the job is expected at %v; want none, and %v", h.starts(), job.Next, first)
		}
		time.Sleep(15 * time.Minute)
		for range 2 {
			if boot(); h.starts() != 1 {
				f.Fatalf("%d starts, want 1: %q", h.starts(), h.reports)
			}
		}
	})
}

func TestSkippedTimeIsRun(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.runTime, h.calendar = time.Second, "Sun *-03-25..31 02:30 Europe/Berlin"
		spring := time.Date(2000, 3, 26, 1, 0, 0, 0, time.UTC)
		must.Succeed((&Job{Holder: h.holder, Zone: time.UTC}).Run(f.Context()))
		if !h.startsAt.Equal(spring) {
			f.Errorf("the additional start is at %v, want %v", h.startsAt, spring)
		}
		if h.starts() != 1 || !strings.Contains(h.token, "1999-03-28T03:00:00+02:00") {
			f.Errorf("%d starts, the last with %s", h.starts(), h.token)
		}
	})
}

// The timer's start for the next due time finds lock-timer@ active, and does not start another one.
func TestDueTimeDuringARunIsServed(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.newHost()
		h.runTime = 12 * time.Minute
		time.AfterFunc(time.Minute, func() { h.with(func() { h.runTime = time.Second }) })
		h.fire(false)
		if h.starts() != 2 || !strings.Contains(h.token, `COORDD_DUE="2000-01-01T00:10:00Z"`) {
			t.Errorf("%d starts, the last with %s", h.starts(), h.token)
		}
	})
}

func TestEndByRuntimeMaxIsNoCrash(t *testing.T) {
	for lifeSeconds, isCrash := range map[uint32]bool{20: false, 5: true} {
		m := &monitor{unit: "app.service", deadline: time.Minute}
		main := &systemd.Unit{RuntimeMax: 20 * time.Second}
		main.Activity = systemdtest.Running
		var err error
		for second := uint32(0); second < 200 && err == nil; second++ {
			main.Restarts = second / lifeSeconds
			main.Invocation = strings.Repeat("i", int(main.Restarts))
			err = m.judge(t.Context(), &set{main: main}, false, time.Unix(int64(second), 0))
		}
		if isFailure(err) != isCrash {
			t.Errorf("for a service that lives for %d s, the error is %v", lifeSeconds, err)
		}
	}
}
