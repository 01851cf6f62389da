package servicetest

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
	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
)

const guardPID = 7

// MountUnit is a mount that tests can make a part of the service.
const MountUnit = "srv.mount"

// Systemd has one service with its drop-in, a timer, and the guard. It fails the test if the services of two machines run at once.
type Systemd struct {
	t       *testing.T
	unit    *unit.Unit
	running *atomic.Int32 // services with processes, on all machines

	mu        sync.Mutex
	Service   systemd.Unit
	isMounted bool
	Token     string // of the last start
	Leftover  bool   // a process outlives a stop
	hasGuard  bool
	StartsAt  time.Time
	watchdog  *time.Timer
	next      *time.Timer // the end of a stop or of a job

	// Tests set these.
	StopTime, RunTime time.Duration // 0: the service runs for ever
	IsPersistent      bool
	IsDisabled        bool
	IsBusy            bool // the mount, which tests add to ConsistsOf of the service
	FailsToStop       bool
	IsBroken          bool
	IsFrozen          bool // the holder's calls block
	Calendar          string
	TimerState        systemd.Activity
	StartTrigger      string // of the start that is queued
	HasNoDetails      bool   // as before systemd 252
	TimerSince        time.Time
	IsUnmet           bool // a condition of the service
	State             systemd.SystemState
	TargetStopped     uint64 // when lock-run@ was stopped; 0: it is active
}

// With holds the lock of all fields during a change.
func (s *Systemd) With(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

// call is With for a call of the holder.
func (s *Systemd) call(change func()) {
	for isFrozen := true; isFrozen; {
		if s.With(func() {
			if isFrozen = s.IsFrozen; !isFrozen {
				change()
			}
		}); isFrozen {
			time.Sleep(time.Second)
		}
	}
}

// IsActive reports whether the service runs.
func (s *Systemd) IsActive() (is bool) {
	s.With(func() { is = s.Service.IsActive() })
	return is
}

func (s *Systemd) hasProcesses() bool { return s.Service.MainPID != 0 || s.Leftover }

// SetProcesses changes the processes of the service. Call it in With.
func (s *Systemd) SetProcesses(activity systemd.Activity, mainPID uint32, leftover bool) {
	had := s.hasProcesses()
	s.Service.Activity, s.Service.MainPID, s.Service.HasJob, s.Leftover = activity, mainPID, activity.IsDeactivating(), leftover
	if s.next != nil {
		s.next.Stop()
	}
	if had && !s.hasProcesses() {
		s.running.Add(-1)
	}
	if !had && s.hasProcesses() && s.running.Add(1) > 1 {
		s.t.Errorf("the service runs on two machines at %v", time.Now())
	}
}

func (s *Systemd) after(d time.Duration, change func()) {
	s.next = time.AfterFunc(d, func() { s.With(change) })
}

// StartService starts the service, unless its gate or a condition skips that. Call it in With.
func (s *Systemd) StartService() {
	s.Service.HasJob = false
	if _, err := os.Stat(s.unit.Path(unit.PermitFile)); err != nil || s.Service.MainPID != 0 || s.IsUnmet {
		return
	}
	token, _ := os.ReadFile(s.unit.Path(standby.TokenFile))
	s.Token, s.Service.Result, s.Service.Signal = string(token), systemdtest.Success, 0
	s.Service.Starts++
	s.Service.Restarts = 0
	s.Service.WasActive = true
	s.isMounted = true
	s.Service.Invocation += "i"
	s.SetProcesses(systemdtest.Running, 1, false)
	switch {
	case s.IsBroken:
		s.after(time.Millisecond, func() { s.Service.Result = systemdtest.ExitCode; s.SetProcesses(systemdtest.Failed, 0, false) })
	case s.RunTime > 0:
		s.after(s.RunTime, func() { s.SetProcesses(systemdtest.Inactive, 0, false) })
	}
}

// KillService ends all processes of the service. Call it in With.
func (s *Systemd) KillService() {
	if s.Service.MainPID != 0 {
		s.Service.Result, s.Service.Signal = systemdtest.Signal, syscall.SIGKILL
		s.SetProcesses(systemdtest.Failed, 0, false)
	}
	s.SetProcesses(s.Service.Activity, 0, false)
}

// endGuard does what the first two commands of lock-guard@.service do.
func (s *Systemd) endGuard() {
	if s.hasGuard {
		s.hasGuard = false
		s.watchdog.Stop()
		_ = s.unit.Remove(unit.PermitFile) // the test shows whether it is gone
		if !s.unit.Has(unit.FinishedFile) {
			s.KillService()
		}
	}
}

func isGuard(name string) bool { return strings.HasPrefix(name, "lock-guard@") }

func (s *Systemd) Unit(_ context.Context, name string) (u systemd.Unit, _ error) {
	s.call(func() {
		switch {
		case name == MountUnit:
			u = systemd.Unit{ID: name, Load: systemdtest.Loaded, Activity: systemdtest.Inactive}
			u.Needs = s.Service.Needs
			if s.isMounted {
				u.Activity = systemdtest.Running
			}
		case name == s.unit.WaitUnit():
			u.Activity = systemdtest.Inactive
		case strings.HasPrefix(name, "lock-run@"):
			u.Activity, u.Deactivated = systemdtest.Running, s.TargetStopped
			if s.TargetStopped != 0 {
				u.Activity = systemdtest.Inactive
			}
		case !isGuard(name):
			u = s.Service
		case s.hasGuard:
			u.Activity, u.MainPID = systemdtest.Running, guardPID
		default:
			u.Activity = systemdtest.Inactive
		}
		u.IsEnabled = !s.IsDisabled
	})
	return u, nil
}

func (s *Systemd) Start(_ context.Context, name string) error {
	s.call(func() {
		if unitname.IsTarget(name) {
			return
		}
		if !isGuard(name) {
			s.StartService()
			return
		}
		s.hasGuard, s.watchdog = true, time.AfterFunc(unit.KillMargin, func() { s.With(s.endGuard) })
	})
	return nil
}

func (s *Systemd) Stop(_ context.Context, name string) error {
	s.call(func() {
		s.isMounted = s.isMounted && s.IsBusy
		switch {
		case isGuard(name):
			s.endGuard()
		case s.Service.IsActive() && s.FailsToStop:
			s.Service.Result = systemdtest.ExitCode
			s.SetProcesses(systemdtest.Failed, 0, false)
		case s.Service.IsActive():
			s.SetProcesses(systemdtest.Stopping, 1, false)
			s.after(s.StopTime+time.Millisecond, func() { s.Service.Signal = syscall.SIGTERM; s.SetProcesses(systemdtest.Inactive, 0, true) })
		}
	})
	return nil
}

func (s *Systemd) SetWatchdog(pid uint32, after time.Duration) (err error) {
	s.call(func() {
		if !s.hasGuard || pid != guardPID {
			err = syscall.ESRCH
			return
		}
		s.watchdog.Reset(after)
	})
	return err
}

func (s *Systemd) Kill(context.Context, string) error { s.call(s.KillService); return nil }
func (s *Systemd) KillCgroup(string)                  {}

func (s *Systemd) KillProcess(uint32) error { return s.Kill(context.Background(), s.unit.Name) }

func (s *Systemd) IsDescendant(pid, ancestor uint32) bool { return pid == ancestor }

func (s *Systemd) StopUnordered(ctx context.Context, name string) error { return s.Stop(ctx, name) }

func (s *Systemd) Uptime() time.Duration { return time.Since(time.Unix(0, 0)) }

func (s *Systemd) ResetFailed(_ context.Context, name string) error {
	s.call(func() {
		if !isGuard(name) && s.Service.HasFailed() {
			s.Service.Activity = systemdtest.Inactive
		}
	})
	return nil
}

func (s *Systemd) Processes(context.Context, string) (all []systemd.Process, _ error) {
	s.call(func() {
		if s.hasProcesses() {
			all = []systemd.Process{{PID: 1}}
		}
	})
	return all, nil
}

func (s *Systemd) Timer(context.Context, string) (timer systemd.Timer, _ error) {
	s.call(func() {
		timer = systemd.Timer{Unit: systemd.Unit{Activity: cmp.Or(s.TimerState, systemdtest.TimerWaiting)}, Calendar: []string{cmp.Or(s.Calendar, "*-*-* *:00/10:00")}}
		timer.StartedAt = s.TimerSince
		timer.IsPersistent = s.IsPersistent
	})
	return timer, nil
}

func (s *Systemd) Trigger(context.Context, string) (trigger string, err error) {
	s.call(func() {
		switch {
		case !s.Service.HasJob:
		case s.HasNoDetails:
			err = systemd.ErrNoActivationDetails
		default:
			trigger = s.StartTrigger
		}
	})
	return trigger, err
}

func (s *Systemd) SystemState(context.Context) (state systemd.SystemState, _ error) {
	s.call(func() { state = s.State })
	return state, nil
}

func (s *Systemd) Reload(context.Context) error { return nil }

func (s *Systemd) StartAt(_ context.Context, _, _ string, at time.Time) error {
	s.call(func() { s.StartsAt = at })
	return nil
}

func (s *Systemd) RunningJobs(context.Context) (units []string, _ error) {
	s.call(func() {
		if s.State.IsStopping() {
			units = []string{"lock-leader@app.service"}
		}
	})
	return units, nil
}

func (s *Systemd) CgroupsOfChildren(uint32) []string { return nil }

func (s *Systemd) HasUnitFile(context.Context, string) (bool, error) { return false, nil }

func (s *Systemd) AllSessions(context.Context) ([]bus.Session, error) { return nil, nil }

// Starter is who starts a job.
type Starter int

// The starters.
const (
	ByTimer Starter = iota
	ByHand
)

// QueueStart queues a start of the service. Call it in With.
func (s *Systemd) QueueStart(by Starter) {
	s.Service.HasJob, s.TimerState, s.StartTrigger = true, systemdtest.TimerFired, "app.timer"
	if by == ByHand {
		s.TimerState, s.StartTrigger = systemdtest.TimerWaiting, ""
	}
}
