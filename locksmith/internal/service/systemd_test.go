package service

import (
	"cmp"
	"context"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
)

const (
	guardPID  = 7
	mountUnit = "srv.mount"
)

// fakeSystemd has one service with its drop-in, a timer, and the guard. It fails the test if the services of two machines run at once.
type fakeSystemd struct {
	t       *testing.T
	unit    *Unit
	running *atomic.Int32 // services with processes, on all machines

	mu        sync.Mutex
	service   systemd.Unit
	isMounted bool
	token     string // of the last start
	leftover  bool   // a process outlives a stop
	hasGuard  bool
	startsAt  time.Time
	watchdog  *time.Timer
	next      *time.Timer // the end of a stop or of a job

	// Tests set these.
	stopTime, runTime time.Duration // 0: the service runs for ever
	isPersistent      bool
	isDisabled        bool
	isBusy            bool // the mount, which tests add to ConsistsOf of the service
	failsToStop       bool
	isBroken          bool
	exitsWithZero     bool
	isFrozen          bool // the holder's calls block
	calendar          string
	timerState        systemd.Activity
	trigger           string // of the start that is queued
	hasNoDetails      bool   // as before systemd 252
	timerSince        time.Time
	isUnmet           bool // a condition of the service
	state             systemd.SystemState
	targetStopped     uint64 // when lock-run@ was stopped; 0: it is active
}

func (f *fakeSystemd) with(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

// call is with for a call of the holder.
func (f *fakeSystemd) call(change func()) {
	for isFrozen := true; isFrozen; {
		if f.with(func() {
			if isFrozen = f.isFrozen; !isFrozen {
				change()
			}
		}); isFrozen {
			time.Sleep(time.Second)
		}
	}
}

func (f *fakeSystemd) isActive() (is bool) {
	f.with(func() { is = f.service.IsActive() })
	return is
}

func (f *fakeSystemd) hasProcesses() bool { return f.service.MainPID != 0 || f.leftover }

// set changes the processes of the service.
func (f *fakeSystemd) set(activity systemd.Activity, mainPID uint32, leftover bool) {
	had := f.hasProcesses()
	f.service.Activity, f.service.MainPID, f.service.HasJob, f.leftover = activity, mainPID, activity.IsDeactivating(), leftover
	if f.next != nil {
		f.next.Stop()
	}
	if had && !f.hasProcesses() {
		f.running.Add(-1)
	}
	if !had && f.hasProcesses() && f.running.Add(1) > 1 {
		f.t.Errorf("the service runs on two machines at %v", time.Now())
	}
}

func (f *fakeSystemd) after(d time.Duration, change func()) {
	f.next = time.AfterFunc(d, func() { f.with(change) })
}

func (f *fakeSystemd) startService() {
	f.service.HasJob = false
	if _, err := os.Stat(f.unit.path(permitFile)); err != nil || f.service.MainPID != 0 || f.isUnmet {
		return
	}
	token, _ := os.ReadFile(f.unit.path(tokenFile))
	f.token, f.service.Result, f.service.Signal = string(token), systemdtest.Success, 0
	f.service.Starts++
	f.service.Restarts = 0
	f.service.WasActive = true
	f.isMounted = true
	f.service.Invocation += "i"
	f.set(systemdtest.Running, 1, false)
	switch {
	case f.isBroken:
		f.after(time.Millisecond, func() { f.service.Result = systemdtest.ExitCode; f.set(systemdtest.Failed, 0, false) })
	case f.runTime > 0:
		f.after(f.runTime, func() { f.set(systemdtest.Inactive, 0, false) })
	}
}

func (f *fakeSystemd) killService() {
	if f.service.MainPID != 0 {
		f.service.Result, f.service.Signal = systemdtest.Signal, syscall.SIGKILL
		f.set(systemdtest.Failed, 0, false)
	}
	f.set(f.service.Activity, 0, false)
}

// endGuard does what the first two commands of lock-guard@.service do.
func (f *fakeSystemd) endGuard() {
	if f.hasGuard {
		f.hasGuard = false
		f.watchdog.Stop()
		_ = f.unit.remove(permitFile) // the test shows whether it is gone
		if !f.unit.has(finishedFile) {
			f.killService()
		}
	}
}

func isGuard(name string) bool { return strings.HasPrefix(name, "lock-guard@") }

func (f *fakeSystemd) Unit(_ context.Context, name string) (s systemd.Unit, _ error) {
	f.call(func() {
		switch {
		case name == mountUnit:
			s = systemd.Unit{ID: name, Load: systemdtest.Loaded, Activity: systemdtest.Inactive}
			s.Needs = f.service.Needs
			if f.isMounted {
				s.Activity = systemdtest.Running
			}
		case name == f.unit.waitUnit():
			s.Activity = systemdtest.Inactive
		case strings.HasPrefix(name, "lock-run@"):
			s.Activity, s.Deactivated = systemdtest.Running, f.targetStopped
			if f.targetStopped != 0 {
				s.Activity = systemdtest.Inactive
			}
		case !isGuard(name):
			s = f.service
		case f.hasGuard:
			s.Activity, s.MainPID = systemdtest.Running, guardPID
		default:
			s.Activity = systemdtest.Inactive
		}
		s.IsEnabled = !f.isDisabled
	})
	return s, nil
}

func (f *fakeSystemd) Start(_ context.Context, name string) error {
	f.call(func() {
		if isTarget(name) {
			return
		}
		if !isGuard(name) {
			f.startService()
			return
		}
		f.hasGuard, f.watchdog = true, time.AfterFunc(killMargin, func() { f.with(f.endGuard) })
	})
	return nil
}

func (f *fakeSystemd) Stop(_ context.Context, name string) error {
	f.call(func() {
		f.isMounted = f.isMounted && f.isBusy
		switch {
		case isGuard(name):
			f.endGuard()
		case f.service.IsActive() && f.failsToStop:
			f.service.Result = systemdtest.ExitCode
			f.set(systemdtest.Failed, 0, false)
		case f.service.IsActive():
			f.set(systemdtest.Stopping, 1, false)
			f.after(f.stopTime+time.Millisecond, func() { f.service.Signal = syscall.SIGTERM; f.set(systemdtest.Inactive, 0, true) })
		}
	})
	return nil
}

func (f *fakeSystemd) SetWatchdog(pid uint32, after time.Duration) (err error) {
	f.call(func() {
		if !f.hasGuard || pid != guardPID {
			err = syscall.ESRCH
			return
		}
		f.watchdog.Reset(after)
	})
	return err
}

func (f *fakeSystemd) Kill(context.Context, string) error { f.call(f.killService); return nil }
func (f *fakeSystemd) KillCgroup(string)                  {}

func (f *fakeSystemd) KillProcess(uint32) error { return f.Kill(context.Background(), f.unit.Name) }

func (f *fakeSystemd) IsDescendant(pid, ancestor uint32) bool { return pid == ancestor }

func (f *fakeSystemd) StopUnordered(ctx context.Context, name string) error { return f.Stop(ctx, name) }

func (f *fakeSystemd) Uptime() time.Duration { return time.Since(time.Unix(0, 0)) }

func (f *fakeSystemd) ResetFailed(_ context.Context, name string) error {
	f.call(func() {
		if !isGuard(name) && f.service.HasFailed() {
			f.service.Activity = systemdtest.Inactive
		}
	})
	return nil
}

func (f *fakeSystemd) Processes(context.Context, string) (all []systemd.Process, _ error) {
	f.call(func() {
		if f.hasProcesses() {
			all = []systemd.Process{{PID: 1}}
		}
	})
	return all, nil
}

func (f *fakeSystemd) Timer(context.Context, string) (timer systemd.Timer, _ error) {
	f.call(func() {
		timer = systemd.Timer{Unit: systemd.Unit{Activity: cmp.Or(f.timerState, systemdtest.TimerWaiting)}, Calendar: []string{cmp.Or(f.calendar, "*-*-* *:00/10:00")}}
		timer.StartedAt = f.timerSince
		timer.IsPersistent = f.isPersistent
	})
	return timer, nil
}

func (f *fakeSystemd) Trigger(context.Context, string) (trigger string, err error) {
	f.call(func() {
		switch {
		case !f.service.HasJob:
		case f.hasNoDetails:
			err = systemd.ErrNoActivationDetails
		default:
			trigger = f.trigger
		}
	})
	return trigger, err
}

// queueStart is a start of the service by its timer, or by hand.
func (f *fakeSystemd) queueStart(byHand bool) {
	f.service.HasJob, f.timerState, f.trigger = true, systemdtest.TimerFired, "app.timer"
	if byHand {
		f.timerState, f.trigger = systemdtest.TimerWaiting, ""
	}
}

func (f *fakeSystemd) SystemState(context.Context) (state systemd.SystemState, _ error) {
	f.call(func() { state = f.state })
	return state, nil
}

func (f *fakeSystemd) Reload(context.Context) error { return nil }

func (f *fakeSystemd) StartAt(_ context.Context, _, _ string, at time.Time) error {
	f.call(func() { f.startsAt = at })
	return nil
}

func (f *fakeSystemd) RunningJobs(context.Context) (units []string, _ error) {
	f.call(func() {
		if f.state.IsStopping() {
			units = []string{"lock-leader@app.service"}
		}
	})
	return units, nil
}

func (f *fakeSystemd) CgroupsOfChildren(uint32) []string { return nil }

func (f *fakeSystemd) HasUnitFile(context.Context, string) (bool, error) { return false, nil }

func (f *fakeSystemd) AllSessions(context.Context) ([]bus.Session, error) { return nil, nil }
