package agent

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/window"
	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/overview"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

func (w *world) reports() *report.Reader { return report.NewReader(w.client, "test/"+w.Name()) }

func (w *world) actions() *operator.Actions {
	return &operator.Actions{Reports: w.reports(), Group: w.group, By: "ann"}
}

// vanish ends the machine's status, as a crash does within a minute.
func (w *world) vanish() { w.agent.presence.Close() }

// comeBack starts the agent of a machine that was only cut off.
func (w *world) comeBack() {
	w.Helper()
	w.restart()
	w.settle()
}

// atPresent moves the machines to the real time, which the actions of an operator use.
func atPresent(machines ...*world) {
	for _, w := range machines {
		w.now = time.Now()
		w.settle()
	}
}

// forget forgets the machine, and returns the warnings.
func (w *world) forget() string {
	w.Helper()
	forgotten, err := w.actions().Forget(w.Context(), w.agent.Self.Hostname, "")
	testenv.Must(w, err)
	return strings.Join(forgotten.Warnings, "\n")
}

func (w *world) wantReport(r *rollout.Rollout, state report.State, summary string) {
	w.Helper()
	got, err := w.reports().Read(w.Context(), r)
	testenv.Must(w, err)
	if got.State != state || got.Summary != summary {
		w.Fatalf("the rollout is %s with %q and the problems %+v, want %s with %q", got.State, got.Summary, got.Problems, state, summary)
	}
}

// rebootsAndReturns lets the machine have its first reboot.
func (w *world) rebootsAndReturns() {
	w.Helper()
	w.rebooted(1)
	w.boot()
	w.settle()
}

// withCanaries runs a test with two canaries and a later machine in a rollout of reboots. The canary gone
// has vanished before its turn.
func withCanaries(t *testing.T, test func(r *rollout.Rollout, canary, gone, later *world)) {
	inRollouts(t, func(canary *world) {
		gone, later := canary.peer("gone", 0), canary.peer("later", 1)
		atPresent(canary, gone, later)
		r := canary.startRollout(rollout.Request{})
		later.rebooted(0)
		gone.vanish()
		test(r, canary, gone, later)
	})
}

func TestRolloutContinuesWithoutAForgottenMachine(t *testing.T) {
	withCanaries(t, func(r *rollout.Rollout, canary, gone, later *world) {
		if warnings := gone.forget(); warnings != "" {
			t.Errorf("forget warns: %s", warnings)
		}
		later.rebooted(0)
		canary.rebootsAndReturns()
		later.rebootsAndReturns()
		later.wantReport(r, report.Done, "2 of 2 done")

		// It is too late now: nobody could pause or cancel the rollout anymore.
		gone.comeBack()
		gone.rebooted(0)
		later.wantReport(r, report.Done, "2 of 2 done")
	})
}

func TestForgottenMachineThatReturnsTakesPart(t *testing.T) {
	for name, comeBack := range map[string]func(*world){
		"with a new agent": func(w *world) { w.restart() },
		"after a suspend":  func(*world) {},
	} {
		t.Run(name, func(t *testing.T) {
			inRollouts(t, func(canary *world) {
				gone, later := canary.peer("gone", 0), canary.peer("later", 1)
				atPresent(canary, gone, later)
				r := canary.startRollout(rollout.Request{})
				gone.machine.blocks = reason.List{{Code: reason.Command, Detail: "a backup runs"}}
				gone.rebooted(0)
				gone.vanish()
				gone.forget()
				canary.rebootsAndReturns()

				comeBack(gone)
				for range 3 {
					gone.step()
				}
				later.rebooted(0)
				later.wantReport(r, report.Running, "1 of 3 done, 2 waiting")

				gone.machine.blocks = nil
				gone.rebootsAndReturns()
				later.rebootsAndReturns()
				later.wantReport(r, report.Done, "3 of 3 done")
			})
		})
	}
}

func TestLastCanaryStaysInItsRollout(t *testing.T) {
	withCanaries(t, func(r *rollout.Rollout, canary, gone, later *world) {
		gone.forget()
		canary.vanish()
		if warnings := canary.forget(); !strings.Contains(warnings, "rollout skip --id "+r.ID+" one") {
			t.Errorf("forget warns %q", warnings)
		}
		later.rebooted(0)

		// A script may skip what it has forgotten, whether or not that is needed.
		_, err := later.actions().Skip(t.Context(), r, []string{"gone"}, "")
		testenv.Must(t, err)
		later.rebooted(0)

		result, err := later.actions().GiveUp(t.Context(), "one", "")
		testenv.Must(t, err)
		if warnings := strings.Join(result.Warnings, "\n"); !strings.Contains(warnings, "later stages now go without one") {
			t.Errorf("the warnings are %q", warnings)
		}
		later.rebooted(1)
	})
}

func TestCanaryOfAnotherKindIsNoSubstitute(t *testing.T) {
	for name, kind := range map[string]machine.Release{"distribution": {Distribution: "fedora"}, "platform": {Platform: "debian trixie arm64"}} {
		t.Run(name, func(t *testing.T) {
			inRollouts(t, func(other *world) {
				canary, later := other.peer("canary", 0), other.peer("later", 1)
				for _, w := range []*world{canary, later} {
					w.machine.running = kind
					w.comeBack()
				}
				atPresent(other, canary, later)
				other.startRollout(rollout.Request{})

				canary.vanish()
				canary.forget()
				other.rebootsAndReturns()
				later.rebooted(0)
			})
		})
	}
}

func TestMachineWithAnEarlierAgentStaysInItsRollout(t *testing.T) {
	withCanaries(t, func(_ *rollout.Rollout, canary, gone, later *world) {
		_, err := gone.client.Put(t.Context(), "test/"+t.Name()+"/machines/web/gone/gone", `{"distribution":"debian"}`)
		testenv.Must(t, err)
		if warnings := gone.forget(); !strings.Contains(warnings, "its agent is of an earlier release") {
			t.Errorf("forget warns %q", warnings)
		}
		canary.rebootsAndReturns()
		later.rebooted(0)
	})
}

func TestForgettingEndsNoRolloutTooEarly(t *testing.T) {
	t.Run("paused", func(t *testing.T) {
		inPair(t, func(done, gone *world) {
			atPresent(done, gone)
			r := done.startRollout(rollout.Request{})
			done.rebootsAndReturns()
			_, err := done.actions().PauseRollout(t.Context(), r.ID, "a bad kernel")
			testenv.Must(t, err)

			gone.vanish()
			gone.forget()
			done.machine.wanted = []string{"libc"}
			done.rebooted(1)
		})
	})
	t.Run("not begun", func(t *testing.T) {
		inRollouts(t, func(w *world) {
			atPresent(w)
			w.startRollout(rollout.Request{NotBefore: w.now.Add(time.Hour)})
			w.vanish()
			w.forget()

			w.comeBack()
			w.now = w.now.Add(time.Hour)
			w.rebooted(1)
		})
	})
}

func TestMachineThatTheRolloutMayHaveKilledStaysInIt(t *testing.T) {
	withCanaries(t, func(r *rollout.Rollout, canary, killed, later *world) {
		killed.comeBack()
		killed.rebooted(1)
		killed.vanish()
		killed.unlock()
		if warnings := killed.forget(); !strings.Contains(warnings, "still waits for gone") {
			t.Errorf("forget warns %q", warnings)
		}
		canary.rebootsAndReturns()
		later.rebooted(0)
	})
}

func TestGivingUpIsOneCommand(t *testing.T) {
	for name, trouble := range map[string]func(*world){
		"it does not come back": (*world).vanish,
		"it is not healthy": func(w *world) {
			w.machine.sick = "nginx is down"
			w.boot()
			w.settle()
			w.later(2 * time.Hour)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inRollouts(t, func(canary *world) {
				later := canary.peer("later", 1)
				canary.health.Deadline = time.Hour
				canary.comeBack()
				atPresent(canary, later)
				r := canary.startRollout(rollout.Request{})

				canary.stepUntil(Draining)
				if _, err := canary.actions().GiveUp(t.Context(), "one", ""); !errors.Is(err, slots.ErrNotMissing) {
					t.Errorf("giving up on a machine that drains returns %v", err)
				}
				canary.rebooted(1)
				trouble(canary)
				later.rebooted(0)

				result, err := later.actions().GiveUp(t.Context(), "one", "it is broken")
				testenv.Must(t, err)
				if warnings := strings.Join(result.Warnings, "\n"); !strings.Contains(warnings, "rollout pause "+r.ID) {
					t.Errorf("the warnings are %q", warnings)
				}
				later.rebootsAndReturns()
				later.wantReport(r, report.Done, "1 of 2 done, 1 skipped")
			})
		})
	}
}

// inEphemeral runs a test with an idle ephemeral machine.
func inEphemeral(t *testing.T, test func(w *world)) {
	inUpdates(t, func(w *world) {
		w.ephemeral, w.stage = true, slots.MaxStage
		w.comeBack()
		test(w)
	})
}

func (w *world) mayVanish(want bool) {
	w.Helper()
	if entry := w.entry(); entry.MayVanish() != want {
		w.Fatalf("at %v the monitor may forget the machine: %t. Its entry is %+v", w.now, !want, entry)
	}
}

func TestEphemeralMachineIsOnProbation(t *testing.T) {
	reboot := func(w *world) {
		w.machine.wanted = []string{"libc"}
		w.rebooted(1)
		w.mayVanish(false)
		w.boot()
		w.settle()
	}
	for name, c := range map[string]struct {
		change func(*world)
		soak   time.Duration
		want   time.Duration
	}{
		"after a reboot":  {reboot, 0, 15 * time.Minute},
		"after an update": {func(w *world) { w.updating(); w.endUpdate("", "curl 2") }, 0, 15 * time.Minute},
		"with a soak":     {reboot, time.Hour, time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			inEphemeral(t, func(w *world) {
				w.mayVanish(true)
				c.change(w)
				w.setPolicy(func(p *slots.Policy) { p.SoakSeconds = int64(c.soak / time.Second) })
				w.later(c.want - time.Minute)
				w.comeBack()
				w.mayVanish(false)
				w.later(2 * time.Minute)
				w.mayVanish(true)
			})
		})
	}
}

func TestEphemeralMachineTakesNoSlotForItsOwnBoot(t *testing.T) {
	inEphemeral(t, func(w *world) {
		w.machine.wanted, w.machine.blocks = []string{"a kernel"}, reason.List{{Code: reason.Users, Detail: "somebody is logged in"}}
		w.settle()

		w.machine.sick = "somebody has removed nginx"
		w.boot()
		w.settle()
		w.later(8 * time.Hour)
		w.phases()
		if w.mayVanish(true); w.entry().Failed {
			t.Error("the machine has failed, so it will not be forgotten")
		}
	})
}

func TestCrashRestartsTheProbation(t *testing.T) {
	inEphemeral(t, func(w *world) {
		w.updating()
		w.endUpdate("", "curl 2")
		w.now = w.now.Add(time.Hour)
		w.boot()
		w.settle()
		w.later(time.Minute)
		w.mayVanish(false)
	})
}

func TestMemberIsNeverEphemeral(t *testing.T) {
	inEphemeral(t, func(w *world) {
		w.machine.member = "store-1"
		w.comeBack()
		w.settle()
		w.mayVanish(false)
		if why := w.advises(report.SettingsInvalid, "locksmithd check"); !strings.Contains(why, "machine.ephemeral is refused") {
			t.Errorf("the status says %q", why)
		}

		w.machine.sick = "it is still booting"
		w.boot()
		w.settle()
		w.phases(slots.Verifying)
	})
}

// observe is a round of the monitor in which it looks at the running updates.
func (w *world) observe() {
	w.Helper()
	fleet, err := w.group.Snapshot(w.Context())
	testenv.Must(w, err)
	w.reports().MonitorDuties(slog.New(slog.DiscardHandler)).Observe(w.Context(), fleet, w.now)
}

// wantProblems checks the codes of all problems in the status.
func (w *world) wantProblems(want ...report.Code) {
	w.Helper()
	status, err := overview.Read(w.Context(), w.client, "test/"+w.Name(), w.now)
	testenv.Must(w, err)
	if !slices.EqualFunc(status.Problems, want, func(p report.Problem, code report.Code) bool { return p.Code == code }) {
		w.Fatalf("the problems are %+v, want the codes %v", status.Problems, want)
	}
}

func TestNightWithADeadRepositoryIsAProblem(t *testing.T) {
	withRepository(t, func(w *world, repo *repository) {
		repo.isDown = true
		r := w.startRollout(rollout.Request{Update: true, Expires: w.now.Add(4 * time.Hour)})
		w.prepareAfter(0)
		w.prepareAfter(time.Hour)
		w.observe()

		repo.isDown = false
		w.later(6 * time.Hour)
		w.startRollout(rollout.Request{Update: true, NotBefore: w.now.Add(time.Hour)})
		if why := w.advises(report.UpdateExpired, "rollout status "+r.ID, "--update"); !strings.Contains(why, mirrorError) {
			t.Errorf("the cause is %q", why)
		}

		w.prepareAfter(time.Hour)
		w.wantProblems()
	})
}

func TestUpdateOfOneMachineDoesNotHideAnExpiredNight(t *testing.T) {
	inUpdates(t, func(one *world) {
		two := one.peer("two", 0).allowUpdates()
		one.startRollout(rollout.Request{Update: true, Expires: one.now.Add(time.Hour)})
		one.now = one.now.Add(2 * time.Hour)

		for _, w := range []*world{one, two} {
			w.now = one.now
			w.wantProblems(report.UpdateExpired)
			w.runs(w.startRollout(rollout.Request{Update: true, Names: []string{w.agent.Self.Hostname}}), 1)
			w.endUpdate("")
		}
		one.wantProblems()
	})
}

func TestFailedUpdateDoesNotMakeUpForAnExpiredNight(t *testing.T) {
	inUpdates(t, func(w *world) {
		r := w.startRollout(rollout.Request{Update: true, Expires: w.now.Add(time.Hour)})
		w.now = w.now.Add(report.OverdueAfter + time.Hour)

		w.runs(w.startRollout(rollout.Request{Update: true, Names: []string{"one"}}), 1)
		w.endUpdate("dpkg has failed")
		w.advises(report.UpdateOverdue, "rollout status "+r.ID, "--update")
	})
}

func TestUpdateOfALabMachineSaysToLeaveItOn(t *testing.T) {
	inEphemeral(t, func(w *world) {
		r, err := w.actions().StartRollout(t.Context(), rollout.Request{Group: "web", Update: true, Names: []string{"one"}})
		testenv.Must(t, err)
		if warnings := strings.Join(r.Warnings, "\n"); !strings.Contains(warnings, "leave one on for 15m") {
			t.Errorf("the warnings are %q", warnings)
		}
	})
}

func TestExpiredNight(t *testing.T) {
	const night = 4 * time.Hour
	hold := func(w *world) {
		testenv.Must(w, w.group.PutOnHold(w.Context(), slots.MachineHold{ID: w.id, Reason: "a test", Since: w.now, Until: w.now.Add(20 * 24 * time.Hour)}))
	}
	closeWindow := func(w *world) {
		w.windows.Windows = []window.Window{{Start: "11:00", Length: time.Hour}}
		w.comeBack()
	}
	block := func(w *world) { w.machine.blocks = reason.List{{Code: reason.Command, Detail: "a backup runs"}} }

	for name, c := range map[string]struct {
		atNight, inTheMorning func(*world)
		next, afterTwoWeeks   []report.Code
	}{
		"a machine was stuck": {block, func(*world) {}, []report.Code{report.UpdateExpired}, []report.Code{report.UpdateExpired, report.UpdateOverdue}},
		"time ran out":        {closeWindow, func(*world) {}, nil, []report.Code{report.UpdateOverdue}},
		"it is on hold":       {hold, func(*world) {}, nil, nil},
		"it is forgotten":     {block, func(w *world) { w.vanish(); w.forget() }, nil, nil},
	} {
		t.Run(name, func(t *testing.T) {
			inUpdates(t, func(done *world) {
				undone := done.peer("undone", 1).allowUpdates()
				c.atNight(undone)
				r := done.startRollout(rollout.Request{Update: true, Expires: done.now.Add(night)})
				done.runs(r, 1)
				done.endUpdate("")
				undone.settle()
				undone.later(night - time.Minute)
				undone.observe()

				undone.later(time.Hour)
				c.inTheMorning(undone)
				undone.wantProblems(c.next...)
				undone.now = undone.now.Add(report.OverdueAfter)
				undone.wantProblems(c.afterTwoWeeks...)
			})
		})
	}
}
