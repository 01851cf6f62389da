package leader

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/retry"
	"github.com/coordd/coordd/recipes/services"
)

// crash ends the service, and restarts it as Restart= does.
func (h *host) crash() {
	h.With(func() {
		if h.exitsWithZero {
			must.Succeed(os.WriteFile(h.Holder.Path(unit.SucceededFile), nil, 0o600))
		}
		h.Service.Restarts++
		h.Service.Invocation += "r"
	})
}

// crashEvery gives machines a version that crashes whenever it has run for a time, until repair is called.
func (f *fleet) crashEvery(life time.Duration, hosts ...*host) (repair func()) {
	ctx, cancel := context.WithCancel(f.Context())
	var crashing sync.WaitGroup
	for _, h := range hosts {
		crashing.Go(func() {
			for retry.Until(ctx, min(life/2, time.Second), h.IsActive) && retry.Sleep(ctx, life) {
				h.crash()
			}
		})
	}
	f.Cleanup(crashing.Wait)
	return cancel
}

// askToUpdate also makes the machine a candidate again.
func (f *fleet) askToUpdate(h *host) (status standby.Status, isGranted bool) {
	status, end, err := h.candidate.Withdraw(f.Context(), standby.ForUpdate)
	must.Succeed(err)
	if end != nil {
		end(true)
	}
	return status, end != nil
}

func TestUpdateKeepsTheLastVersionThatWorks(t *testing.T) {
	for _, size := range []int{2, 4} {
		for _, life := range []time.Duration{5 * time.Second, 25 * time.Second, 55 * time.Second} {
			t.Run(fmt.Sprint(size, " machines, ", life), func(t *testing.T) {
				inFleet(t, func(f *fleet) {
					all := f.candidates(size)
					repair := f.crashEvery(life, all[1:]...)
					for attempt := range 2 {
						if status, isGranted := f.askToUpdate(all[0]); isGranted || !status.HasFailedElsewhere {
							f.Fatalf("the service crashes on the standbys, and the leader answers attempt %d with %+v", attempt, status)
						}
						f.wantLeader(time.Second, all[0])
						time.Sleep(3 * minBackOff)
					}
					repair()
					if status, isGranted := f.askToUpdate(all[0]); !isGranted {
						f.Errorf("after the repair, the leader answers %+v", status)
					}
				})
			})
		}
	}
}

func TestUpdateFailsIfTheSuccessorCannotStart(t *testing.T) {
	for _, size := range []int{2, 3} {
		inFleet(t, func(f *fleet) {
			all := f.candidates(size)
			newest := all[size-1]
			newest.With(func() { newest.IsBroken = true })
			if status, _ := f.askToUpdate(all[0]); !status.HasFailedElsewhere || !strings.Contains(status.Needed, "is failed") {
				f.Errorf("the leader of %d machines answers %+v", size, status)
			}
		})
	}
}

func TestLeaderHandsOverToTheMachineThatWasRepaired(t *testing.T) {
	inFleet(t, func(f *fleet) {
		all := f.candidates(4)
		f.crashEvery(5*time.Second, all[1], all[3])
		for _, h := range []*host{all[2], all[0]} {
			if status, isGranted := f.askToUpdate(h); !isGranted {
				f.Fatalf("the repair is refused: %+v", status)
			}
			time.Sleep(time.Second)
		}
		f.wantLeader(0, all[2])
	})
}

func TestOneFailureDoesNotGiveUpAVersion(t *testing.T) {
	inFleet(t, func(f *fleet) {
		all := f.candidates(2)
		f.crashEvery(25*time.Second, all[1])
		time.Sleep(2 * stableTime)
		all[0].With(all[0].KillService)
		time.Sleep(minBackOff / 2)
		if status, isGranted := f.askToUpdate(all[0]); isGranted {
			f.Errorf("the last machine whose version works answers %+v", status)
		}
	})
}

func TestRestartsAfterASuccessFailAnUpdateOnlyIfTheyAreNew(t *testing.T) {
	for first, isUsual := range []bool{true, false} {
		inFleet(t, func(f *fleet) {
			all := f.candidates(2)
			for _, h := range all {
				h.With(func() { h.exitsWithZero = true })
			}
			f.crashEvery(10*time.Second, all[first:]...)
			time.Sleep(stableTime)
			all[0].crash()
			time.Sleep(5 * time.Second)
			if status, isGranted := f.askToUpdate(all[0]); isGranted != isUsual {
				f.Errorf("the restarts are usual: %t; the leader answers %+v", isUsual, status)
			}
		})
	}
}

func TestBadVersionDoesNotBecomeTheMeasure(t *testing.T) {
	inFleet(t, func(f *fleet) {
		all := f.candidates(2)
		all[1].With(func() { all[1].exitsWithZero = true })
		f.crashEvery(10*time.Second, all[1])
		f.askToUpdate(all[0])
		f.wantLeader(5*time.Second, all[0])
		all[0].With(all[0].KillService)
		f.wantLeader(2*stableTime, all[1])
		if status, isGranted := f.askToUpdate(all[0]); isGranted {
			f.Fatalf("after a failover, the machine gives up its version: %+v", status)
		}
		f.wantLeader(5*time.Second, all[0])
		must.Succeed(f.move())
		time.Sleep(2 * stableTime)
		if status, isGranted := f.askToUpdate(all[0]); isGranted {
			f.Errorf("after a move, the machine gives up its version: %+v", status)
		}
	})
}

func TestUnsteadyUnits(t *testing.T) {
	worker, mailer := &systemd.Unit{}, &systemd.Unit{}
	worker.ID, worker.Restarts = "worker@1.service", 1
	mailer.ID, mailer.Activity = "mailer.service", systemdtest.Failed
	s := &unit.Set{Main: &systemd.Unit{}, Parts: []*systemd.Unit{worker, mailer}}
	u, now := newUnsteadyUnits(), time.Now()
	for _, want := range []string{"mailer.service worker@", "mailer.service worker@", "mailer.service"} {
		if got := u.observe(s, now); got != want {
			t.Errorf("the unsteady units are %q, want %q", got, want)
		}
		now = now.Add(stableTime / 2)
	}
}

func TestTrialOfASuccessor(t *testing.T) {
	type report = services.Report
	began := time.Now()
	for name, c := range map[string]struct {
		report       report
		runningSince time.Time
		passes       bool
		failure      string
	}{
		"a long start":                {},
		"a leader without a report":   {runningSince: began.Add(-time.Hour), failure: "has not become stable"},
		"a start that hangs":          {report: report{Failure: "starting for more than 15m"}, failure: "starting for more"},
		"a part that always restarts": {report: report{IsStable: true, Unsteady: "batch@"}, runningSince: began, passes: true},
		"another part that does":      {report: report{IsStable: true, Unsteady: "batch@ web@"}, runningSince: began, failure: "web@ has"},
	} {
		s := &services.Service{
			Leader:     &recipes.Place{Lease: 1},
			Candidates: []services.Candidate{{Lease: 1, IsReady: true, RunningSince: c.runningSince, Report: c.report}},
		}
		hasPassed, failure := (&trial{usual: []string{"batch@"}, last: s, since: began}).judge(standby.Withdrawn, s, began.Add(maxUnstable))
		if hasPassed != c.passes || (failure == "") != (c.failure == "") || !strings.Contains(failure, c.failure) {
			t.Errorf("%s: it has passed: %t, and the failure is %q", name, hasPassed, failure)
		}
	}
}

func TestOneCrashOnlyDelaysAnUpdate(t *testing.T) {
	inFleet(t, func(f *fleet) {
		all := f.candidates(2)
		time.Sleep(stableTime)
		began := time.Now()
		time.AfterFunc(stableTime/2, all[1].crash)
		if status, isGranted := f.askToUpdate(all[0]); !isGranted || time.Since(began) < stableTime*3/2 {
			f.Errorf("after %v, the leader answers %+v", time.Since(began), status)
		}
	})
}

func TestServiceThatCrashesEverywhereCanBeRepaired(t *testing.T) {
	inFleet(t, func(f *fleet) {
		all := f.candidates(3)
		f.crashEvery(25*time.Second, all...)
		for _, state := range []standby.State{standby.Leading, standby.Ready} {
			if got := all[0].candidate.Status(f.Context()); got.State != state {
				f.Fatalf("the machine is %+v, want %s", got, state)
			}
			if status, isGranted := f.askToUpdate(all[0]); !isGranted {
				f.Errorf("in the state %s, the machine refuses its repair: %+v", state, status)
			}
			time.Sleep(2 * minBackOff)
		}
	})
}

func TestFailureThatNobodyHearsIsNotRepeatedAtOnce(t *testing.T) {
	inFleet(t, func(f *fleet) {
		all := f.candidates(2)
		all[0].With(func() { all[0].StopTime = standby.WithdrawTimeout })
		f.crashEvery(5*time.Second, all[1])
		f.askToUpdate(all[0])
		f.wantLeader(2*stableTime, all[0])
		if status := all[0].candidate.Status(f.Context()); !strings.Contains(status.Needed, "last handover has failed") {
			f.Errorf("the leader would interrupt its service again: %+v", status)
		}
	})
}

func TestRestartedAgentStillWaitsForAStableSuccessor(t *testing.T) {
	inFleet(t, func(f *fleet) {
		leader := f.candidates(3)[0]
		time.Sleep(stableTime)
		began := time.Now()
		interrupted, cancel := context.WithTimeout(f.Context(), stableTime/2)
		defer cancel()
		if _, _, err := leader.candidate.Withdraw(interrupted, standby.ForUpdate); err == nil {
			f.Fatal("the interrupted withdrawal succeeds")
		}
		if status, isGranted := f.askToUpdate(leader); !isGranted || time.Since(began) < stableTime {
			f.Errorf("%v after the handover, the machine answers %+v", time.Since(began), status)
		}
	})
}

func TestOnlyTheUpdateOfALeaderWaitsForAStableSuccessor(t *testing.T) {
	for _, test := range []struct {
		machine int
		purpose standby.Purpose
		waits   bool
	}{{0, standby.ForUpdate, true}, {0, standby.ForReboot, false}, {1, standby.ForUpdate, false}} {
		inFleet(t, func(f *fleet) {
			all := f.candidates(2)
			time.Sleep(stableTime)
			began := time.Now()
			status, end, err := all[test.machine].candidate.Withdraw(f.Context(), test.purpose)
			if took := time.Since(began); end == nil || (took >= stableTime) != test.waits {
				f.Errorf("%+v: the withdrawal returns %+v, %v after %v", test, status, err, took)
			}
		})
	}
}

func TestUpdateAfterAMoveWaitsForAStableSuccessor(t *testing.T) {
	inFleet(t, func(f *fleet) {
		uninvolved := f.candidates(3)[2].candidate // it knows as little as one that was restarted
		time.Sleep(stableTime)
		began := time.Now()
		must.Succeed(f.move())
		status, end, err := uninvolved.Withdraw(f.Context(), standby.ForUpdate)
		if took := time.Since(began); end == nil || took < stableTime {
			f.Errorf("the withdrawal returns %+v, %v after %v", status, err, took)
		}
	})
}

func TestCrashMakesAServiceUnstableForAMinute(t *testing.T) {
	inFleet(t, func(f *fleet) {
		leader := f.candidates(1)[0]
		time.Sleep(2 * stableTime)
		leader.crash()
		for _, want := range []bool{false, true} {
			time.Sleep(stableTime * 2 / 3)
			if s := f.service(); isStable(&s) != want {
				f.Errorf("the leader reports %+v; want stable: %t", leaderReport(&s), want)
			}
		}
	})
}
