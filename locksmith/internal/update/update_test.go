package update

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
)

const (
	name     = "upgrade.service"
	runner   = "locksmith-update@upgrade.service"
	duration = 3 * time.Hour // of an update
)

var errBus = errors.New("the bus is gone")

// simulated is a systemd with an update and its runner. Jobs wait a while before they begin.
type simulated struct {
	*testing.T
	unit Unit
	log  strings.Builder

	status     int32 // with which the update exits
	remains    bool  // RemainAfterExit=yes
	isSkipped  bool  // a condition fails
	startErr   error // the start does not happen
	losesReply bool  // the start happens, and returns an error

	systemdtest.Manager
	runs atomic.Int32 // that have ended
}

// simulate runs a test in a bubble, on a machine without logind.
func simulate(t *testing.T, test func(*simulated)) {
	t.Setenv("DBUS_SYSTEM_BUS_ADDRESS", "unix:path="+filepath.Join(t.TempDir(), "no-bus"))
	synctest.Test(t, func(t *testing.T) {
		s := &simulated{T: t}
		s.unit = Unit{Name: name, Dir: t.TempDir(), Systemd: s}
		for _, name := range []string{name, runner} {
			u := s.Add(name)
			u.OneShot = true
			u.Stop()
		}
		test(s)
	})
}

func (s *simulated) setBus(err error) { s.Change(name, func(*systemdtest.Unit) { s.ReadErr = err }) }

func (s *simulated) Start(ctx context.Context, unit string) error {
	if err := errors.Join(s.startErr, ctx.Err()); err != nil {
		return err
	}
	s.Change(unit, func(u *systemdtest.Unit) {
		if !u.IsDown() {
			return
		}
		u.HasJob = true
		if unit == runner {
			go s.runRunner()
		} else {
			go s.runUpdate()
		}
	})
	if s.losesReply {
		return errBus
	}
	return nil
}

func (s *simulated) Stop(_ context.Context, unit string) error {
	s.Change(unit, func(u *systemdtest.Unit) {
		if u.IsActivating() {
			s.Error("the update was stopped while it ran")
		}
		u.HasJob = true
	})
	time.AfterFunc(time.Second, func() {
		s.Change(unit, func(u *systemdtest.Unit) { u.HasJob, u.Activity = false, systemdtest.Inactive })
	})
	return nil
}

func (s *simulated) runUpdate() {
	time.Sleep(time.Second)
	if s.isSkipped {
		s.Change(name, func(u *systemdtest.Unit) { u.HasJob = false })
		return
	}
	s.Change(name, func(u *systemdtest.Unit) {
		u.Activity, u.Result, u.Invocation = systemdtest.Starting, systemdtest.Success, fmt.Sprint(s.runs.Load())
	})
	time.Sleep(duration)
	s.Change(name, func(u *systemdtest.Unit) {
		s.runs.Add(1)
		u.HasJob, u.Activity, u.ExitStatus = false, systemdtest.Inactive, s.status
		if s.status != 0 {
			u.Fail()
		} else if s.remains {
			u.Activity = systemdtest.Exited
		}
	})
}

func (s *simulated) runRunner() {
	time.Sleep(time.Second)
	_ = s.unit.Run(s.Context(), &s.log) // the agent reads only the file
	s.Change(runner, func(u *systemdtest.Unit) { u.HasJob = false })
}

// begin starts an update as the agent does.
func (s *simulated) begin() {
	s.Helper()
	testenv.Must(s, s.unit.Reset(s.Context()))
	testenv.Must(s, s.unit.Start(s.Context()))
}

// ends waits for the result as the agent does. runs is how often the update must have run to its end by then.
func (s *simulated) ends(failure string, runs int) {
	s.Helper()
	r := Result{IsRunning: true}
	for deadline := time.Now().Add(5 * duration); r.IsRunning && time.Now().Before(deadline); time.Sleep(700 * time.Millisecond) {
		r, _ = s.unit.Result(s.Context()) // after an error it still runs
	}
	if r.IsRunning || (r.Failure == "") != (failure == "") || !strings.Contains(r.Failure, failure) || int(s.runs.Load()) != runs {
		s.Errorf("the result is %+v after %d runs, want the failure %q after %d", r, s.runs.Load(), failure, runs)
	}
}

// runAlone runs the runner without the agent's checks.
func (s *simulated) runAlone(ctx context.Context, failure string, runs int) {
	s.Helper()
	if err := s.unit.Run(ctx, io.Discard); (err == nil) != (failure == "") {
		s.Errorf("Run returned %v, want the failure %q", err, failure)
	}
	s.ends(failure, runs)
}

func TestResults(t *testing.T) {
	for title, test := range map[string]func(*simulated){
		"a success, without logind": func(s *simulated) {
			s.begin()
			s.ends("", 1)
			if !strings.Contains(s.log.String(), "cannot block shutdowns") {
				s.Errorf("the log is %q", &s.log)
			}
		},
		"a failure outlasts reset-failed, but not a success": func(s *simulated) {
			s.status = 100
			s.begin()
			s.ends("result exit-code and the status 100", 1)
			s.Change(name, func(u *systemdtest.Unit) {
				u.Activity, u.Result, s.status = systemdtest.Inactive, systemdtest.Success, 0
			})
			s.ends("status 100", 1)
			s.begin()
			s.ends("", 2)
		},
		"a condition skips the unit after an earlier success": func(s *simulated) {
			s.begin()
			s.ends("", 1)
			s.isSkipped = true
			s.begin()
			s.ends("conditions", 1)
		},
		"systemd is reloaded before there is a result": func(s *simulated) {
			s.begin()
			s.ends("", 1)
			s.Change(name, func(*systemdtest.Unit) {
				if s.Reloads != 1 {
					s.Errorf("systemd was reloaded %d times", s.Reloads)
				}
			})
		},
		"RemainAfterExit": func(s *simulated) {
			s.remains = true
			for runs := 1; runs <= 2; runs++ {
				s.begin()
				s.ends("", runs)
			}
		},
		"the bus is gone while the update ends": func(s *simulated) {
			s.begin()
			time.Sleep(duration / 2)
			s.setBus(errBus)
			time.Sleep(duration)
			if r, err := s.unit.Result(s.Context()); !r.IsRunning || !errors.Is(err, errBus) {
				s.Errorf("without the bus the result is %+v, %v", r, err)
			}
			s.setBus(nil)
			s.ends("", 1)
			if n := strings.Count(s.log.String(), errBus.Error()); n != 1 {
				s.Errorf("the log has the outage %d times", n)
			}
		},
		"systemd refuses the start": func(s *simulated) {
			s.startErr = errors.New("access denied")
			s.runAlone(s.Context(), "access denied", 0)
		},
		"the reply to the start is lost": func(s *simulated) {
			s.losesReply = true
			s.runAlone(s.Context(), "", 1)
		},
		"a shutdown stops the runner": func(s *simulated) {
			ctx, cancel := context.WithTimeout(s.Context(), time.Minute)
			defer cancel()
			s.runAlone(ctx, "", 1)
		},
		"a timer has started the unit": func(s *simulated) {
			testenv.Must(s, s.Start(s.Context(), name))
			if err := s.unit.Reset(s.Context()); err == nil || !strings.Contains(err.Error(), "runs already") {
				s.Errorf("Reset returned %v", err)
			}
			s.runAlone(s.Context(), "", 2) // the first run may have missed packages
		},
		"the runner is killed after an earlier success": func(s *simulated) {
			s.begin()
			s.ends("", 1)
			testenv.Must(s, s.unit.Reset(s.Context()))
			testenv.Must(s, s.Start(s.Context(), name))
			s.Change(runner, func(u *systemdtest.Unit) { u.Activity, u.Result = systemdtest.Failed, systemdtest.Signal })
			s.ends("has left no result", 2)
		},
		"the runner is killed while it writes": func(s *simulated) {
			testenv.Must(s, os.WriteFile(s.unit.resultFile(), nil, 0o600))
			s.ends("has left no result", 0)
		},
		"the result cannot be stored": func(s *simulated) {
			s.unit.Dir = filepath.Join(s.unit.Dir, "missing")
			s.runAlone(s.Context(), "has left no result", 1)
		},
	} {
		t.Run(title, func(t *testing.T) { simulate(t, test) })
	}
}

func TestUnfitUnits(t *testing.T) {
	for want, spoil := range map[string]func(*systemdtest.Unit){
		"Type=oneshot":      func(u *systemdtest.Unit) { u.OneShot = false },
		"(not-found)":       func(u *systemdtest.Unit) { u.Load = systemdtest.NotFound },
		"RefuseManualStart": func(u *systemdtest.Unit) { u.RefusesStart = true },
	} {
		for _, unit := range []string{name, runner} {
			t.Run(want+" of "+unit, func(t *testing.T) {
				simulate(t, func(s *simulated) {
					s.Change(unit, spoil)
					if err := s.unit.Reset(s.Context()); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), unit) {
						s.Errorf("Reset returned %v", err)
					}
					if unit == name {
						s.runAlone(s.Context(), want, 0)
					}
				})
			})
		}
	}
}

// A service with Type=simple may run for ever.
func TestRunDoesNotWaitForADaemon(t *testing.T) {
	simulate(t, func(s *simulated) {
		s.Change(name, func(u *systemdtest.Unit) { u.OneShot, u.Activity = false, systemdtest.Running })
		ended := make(chan error, 1)
		go func() { ended <- s.unit.Run(s.Context(), io.Discard) }()
		time.Sleep(time.Minute)
		if len(ended) == 0 {
			s.Error("Run blocks shutdowns for a unit that it will refuse")
		}
		s.Change(name, (*systemdtest.Unit).Stop)
		if err := <-ended; err == nil || !strings.Contains(err.Error(), "Type=oneshot") {
			s.Errorf("Run returned %v", err)
		}
	})
}
