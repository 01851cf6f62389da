package leader

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/locksmith/internal/service/servicetest"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
	"github.com/coordd/coordd/recipes/services"
)

type fleet struct{ *servicetest.Fleet }

func inFleet(t *testing.T, test func(f *fleet)) {
	synctest.Test(t, func(t *testing.T) { test(&fleet{servicetest.NewFleet(t)}) })
}

// host is a machine that runs lock-leader@.
type host struct {
	*servicetest.Host
	candidate     *Candidate
	stop          func()
	exitsWithZero bool // when it crashes; guarded by With
}

// candidates starts machines one after the other, so the first one leads.
func (f *fleet) candidates(n int) (all []*host) {
	for i := range n {
		h := &host{Host: f.NewHost()}
		h.candidate = &Candidate{Holder: h.Holder, MachineID: string(rune('a' + i)), Deadline: time.Minute}
		ctx, cancel := context.WithCancel(context.Background())
		var running sync.WaitGroup
		running.Go(func() {
			if err := h.candidate.takePart(ctx); err != nil {
				f.Errorf("the candidate ends: %v", err)
			}
		})
		h.stop = func() { h.Heal(); h.With(func() { h.IsFrozen = false }); cancel(); running.Wait() }
		f.Cleanup(h.stop)
		all = append(all, h)
		time.Sleep(3 * time.Second)
	}
	return all
}

func (f *fleet) service() services.Service {
	return must.Get(services.Read(f.Context(), f.Client, "app"))
}

// wantLeader waits for a time, after which only one machine must run the service.
func (f *fleet) wantLeader(after time.Duration, leader *host) {
	f.Helper()
	time.Sleep(after)
	if !leader.IsActive() || f.Running.Load() != 1 {
		f.Fatalf("after %v, the service runs on %d machines, and not on the one with these reports: %q", after, f.Running.Load(), leader.Reports)
	}
}

func TestSlowStopKeepsTheLeadership(t *testing.T) {
	inFleet(t, func(f *fleet) {
		all := f.candidates(2)
		f.wantLeader(0, all[0])
		if !all[1].HasReported("leads since") || !strings.Contains(all[0].Token, "COORDD_TOKEN=") {
			t.Errorf("the standby reports %q, and the service gets %q", all[1].Reports, all[0].Token)
		}
		all[0].With(func() { all[0].StopTime, all[0].IsDisabled = 10*servicetest.TTL, true })
		began := time.Now()
		all[0].stop()
		if took := time.Since(began); took < 10*servicetest.TTL {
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
			func(h *host) { h.Partition(); h.With(func() { h.IsFrozen = true }) },
			func(h *host) { h.Heal(); h.With(func() { h.IsFrozen = false }) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, func(f *fleet) {
				all := f.candidates(2)
				all[0].With(func() { all[0].StopTime = time.Hour })
				fault.begin(all[0])
				f.wantLeader(6*time.Second, all[0])
				f.wantLeader(servicetest.TTL-5*time.Second, all[1])
				fault.end(all[0])
				f.wantLeader(servicetest.TTL, all[1])
				if status := all[0].candidate.Status(f.Context()); status.State != standby.Ready || all[0].HasReported("backing off") {
					t.Errorf("afterwards it is %+v, with the reports %q", status, all[0].Reports)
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
		if status := only.candidate.Status(f.Context()); only.IsActive() || status.Needed == "" {
			t.Errorf("during the outage, the service runs, or its machine may reboot: %+v", status)
		}
		only.Heal()
		f.wantLeader(servicetest.TTL, only)
	})
}

func TestBrokenReleaseDoesNotCircle(t *testing.T) {
	inFleet(t, func(f *fleet) {
		all := f.candidates(2)
		for _, h := range all {
			h.With(func() { h.IsBroken = true })
		}
		all[0].With(all[0].KillService)
		time.Sleep(30 * time.Minute)
		for _, h := range all {
			if n := h.Starts(); n < 5 || n > 12 {
				t.Errorf("a machine has started the service %d times in half an hour", n)
			}
			if status := h.candidate.Status(f.Context()); status.State != standby.BackingOff || status.Needed != "" || !status.IsDown {
				t.Errorf("a machine with a broken service is %+v; it must be free to reboot", status)
			}
		}
		all[1].With(func() { all[1].IsBroken = false })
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
			err := m.judge(t.Context(), &unit.Set{Main: &s}, false, now.Add(time.Duration(i)*c.every))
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
		must.Succeed(services.Forget(f.Context(), f.Client, f.service().Candidates[1-stays]))
		if status, end, err := all[stays].candidate.Withdraw(f.Context(), standby.ForReboot); !status.IsSole || end == nil || err != nil {
			t.Errorf("the sole candidate answers %+v, %v", status, err)
		}
		f.wantLeader(time.Minute, all[stays])
	})
}

func TestWithdrawalNeedsAWorkingSuccessor(t *testing.T) {
	inFleet(t, func(f *fleet) {
		all := f.candidates(2)
		all[1].With(func() { all[1].IsBroken = true })
		if status, end, _ := all[0].candidate.Withdraw(f.Context(), standby.ForReboot); end != nil || !strings.Contains(status.Needed, "app.service is failed") {
			t.Errorf("the leader withdraws although the service fails on its standby: %+v", status)
		}
		f.wantLeader(time.Minute, all[0])
		for !f.service().Candidates[1].IsReady {
			time.Sleep(time.Second)
		}
		if _, end, _ := all[0].candidate.Withdraw(f.Context(), standby.ForReboot); end != nil || all[0].Starts() != 2 {
			t.Errorf("the leader interrupts its service again at once: %q", all[0].Reports)
		}
	})
}

func TestWithdrawalTriesEachStandbyOnce(t *testing.T) {
	inFleet(t, func(f *fleet) {
		all := f.candidates(5)
		for _, h := range all[1:] {
			h.With(func() { h.StopTime = minBackOff })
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
		move := &Move{Store: f.Client, Name: "app", Reason: "test", Report: func(string) {}}
		if _, err := move.Run(f.Context(), f.service(), 1); err != nil {
			t.Fatal(err)
		}
		f.wantLeader(0, all[2])
		if s := f.service(); len(s.Waiting) != 2 || all[1].Starts() != 0 {
			t.Errorf("%d standbys are left, and the passed one has started %d times", len(s.Waiting), all[1].Starts())
		}
		all[0].stop()
		all[1].stop()
		if s := f.service(); !errors.Is(errorOf(move.Target(&s)), errNoStandby) {
			t.Error("a move without a standby is not refused")
		}
	})
}

func errorOf(_ int, err error) error { return err }

func TestEndByRuntimeMaxIsNoCrash(t *testing.T) {
	for lifeSeconds, isCrash := range map[uint32]bool{20: false, 5: true} {
		m := &monitor{unit: "app.service", deadline: time.Minute}
		main := &systemd.Unit{RuntimeMax: 20 * time.Second}
		main.Activity = systemdtest.Running
		var err error
		for second := uint32(0); second < 200 && err == nil; second++ {
			main.Restarts = second / lifeSeconds
			main.Invocation = strings.Repeat("i", int(main.Restarts))
			err = m.judge(t.Context(), &unit.Set{Main: main}, false, time.Unix(int64(second), 0))
		}
		if unit.IsFailure(err) != isCrash {
			t.Errorf("for a service that lives for %d s, the error is %v", lifeSeconds, err)
		}
	}
}
