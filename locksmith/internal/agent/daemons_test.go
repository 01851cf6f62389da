package agent

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

const webHasFailed = web + " has failed"

// withDaemon runs a test with a machine that has an update to install, and runs web without a health check.
func withDaemon(t *testing.T, test func(w *world, daemon *systemdtest.Unit)) {
	withRepository(t, func(w *world, _ *repository) { test(w, w.systemd().Add(web).Enable()) })
}

func (w *world) systemd() *systemdtest.Manager { return &w.machine.update.systemd }

func (w *world) started(want ...string) {
	w.Helper()
	if got := w.systemd().Started; !slices.Equal(got, want) {
		w.Errorf("the agent has started %q, want %q", got, want)
	}
}

// becomeCanary sets a soak time, and returns a machine that waits for this one.
func (w *world) becomeCanary() *world {
	w.setPolicy(func(p *slots.Policy) { p.SoakSeconds = 600 })
	return w.laterStage()
}

// soaking updates a canary, for which a later stage then waits.
func (w *world) soaking() (r *rollout.Rollout, later *world) {
	later = w.becomeCanary()
	r = w.startPrepared()
	w.installs(r, "site 2")
	return r, later
}

// useHooks gives the machine hooks that do something.
func (w *world) useHooks(before, after func()) {
	w.hooks = config.Hooks{Before: [][]string{{"drain"}}, After: [][]string{{"undrain"}}}
	w.machine.did = func(call string) {
		if call == "before" {
			before()
		} else if strings.HasPrefix(call, "after") {
			after()
		}
	}
	w.restart()
	w.settle()
}

// failsInTime lets the deadline of the checks pass, after which the update must have failed.
func (w *world) failsInTime(r *rollout.Rollout, why string) {
	w.Helper()
	w.later(time.Minute)
	w.later(2 * w.health.Deadline)
	w.reported(r, rollout.Failed, why)
}

func TestDaemonThatTheUpdateHasStoppedIsStarted(t *testing.T) {
	withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
		r := w.startPrepared()
		daemon.Stop()
		w.installs(r, "site 2")
		w.started(web)
	})
}

func TestDaemonIsJudgedAfterTheReboot(t *testing.T) {
	withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
		r := w.startPrepared()
		daemon.Break()
		w.machine.wanted = []string{"driver"}
		w.endUpdate("")
		w.rebooted(1)
		w.started()

		daemon.Run(time.Time{})
		w.boot()
		w.settle()
		w.reported(r, rollout.Done, "")
	})
}

func TestDaemonThatDiesWithTheRebootFailsTheUpdate(t *testing.T) {
	for name, isPostponed := range map[string]bool{"with the same slot": false, "hours later": true} {
		t.Run(name, func(t *testing.T) {
			withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
				r := w.startPrepared()
				w.machine.wanted = []string{"kernel"}
				if isPostponed {
					w.machine.blocks = reason.List{note("a backup runs")}
				}
				w.endUpdate("")
				if isPostponed {
					w.later(time.Hour)
					w.phases()
					w.machine.blocks = nil
					w.later(time.Hour)
				}
				w.rebooted(1)

				daemon.Break()
				w.boot()
				w.settle()
				w.failsInTime(r, webHasFailed)
				w.started(web)
			})
		})
	}
}

// Without a soak and a stable period, the only look at the daemon is the one between the hooks and the release.
func TestDaemonOfTheHooksIsJudgedAfterThem(t *testing.T) {
	withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
		w.useHooks(daemon.Fail, daemon.Fail)
		r := w.startPrepared()
		w.endUpdate("")
		w.called("before", "update", undrained)
		w.failsInTime(r, webHasFailed)
		w.started()
	})
}

func TestDaemonIsJudgedWithoutHooksAfterTheUpdate(t *testing.T) {
	withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
		w.useHooks(daemon.Stop, func() {})
		w.hooks.After = nil
		w.restart()
		r := w.startPrepared()
		w.endUpdate("")
		w.failsInTime(r, webHasFailed)
	})
}

func TestDaemonMustOutlastItsFirstSeconds(t *testing.T) {
	withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
		r := w.startPrepared()
		daemon.Run(w.now)
		w.endUpdate("")
		w.reported(r, rollout.Checking, "has yet to keep running")
		w.later(time.Minute)
		w.reported(r, rollout.Done, "")
	})
}

func TestRetryStartsTheDaemonThatTheFirstAttemptHasBroken(t *testing.T) {
	withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
		r := w.startPrepared()
		daemon.Break()
		w.endUpdate("")
		w.failsInTime(r, webHasFailed)

		for _, isMended := range []bool{false, true} {
			w.retry(r)
			w.restart()
			w.prepareAfter(time.Minute)
			w.reported(r, rollout.Updating, "")
			daemon.FailsStart = !isMended
			w.endUpdate("")
			if !isMended {
				w.failsInTime(r, webHasFailed)
			}
		}
		w.later(time.Minute)
		w.reported(r, rollout.Done, "")
		w.started(web, web, web)
	})
}

func TestNoUpdateWithoutTheListOfDaemons(t *testing.T) {
	withDaemon(t, func(w *world, _ *systemdtest.Unit) {
		w.systemd().ListErr = errors.New("the bus is down")
		w.startPrepared()
		w.why("cannot record the running services")
		w.untouched()
	})
}

func TestDaemonMustSurviveTheSoak(t *testing.T) {
	withDaemon(t, func(canary *world, daemon *systemdtest.Unit) {
		r, w := canary.soaking()
		canary.restart()
		daemon.Fail()
		canary.failsInTime(r, webHasFailed)
		canary.started()
		w.prepareAfter(3 * time.Hour)
		w.reported(r, rollout.Waiting, "has relapsed")

		daemon.Run(canary.now)
		canary.later(time.Minute)
		canary.reported(r, rollout.Done, "")
		canary.later(time.Hour)
		daemon.Stop()
		canary.later(time.Minute)
		canary.reported(r, rollout.Done, "") // the soak is over
	})
}

func TestCrashBetweenTwoChecksRestartsTheSoak(t *testing.T) {
	withDaemon(t, func(canary *world, daemon *systemdtest.Unit) {
		r, w := canary.soaking()
		daemon.Restart(systemdtest.Signal, canary.now.Add(time.Second))
		canary.later(5 * time.Minute)
		canary.reported(r, rollout.Checking, webHasFailed)
		w.prepareAfter(2 * time.Hour)
		w.reported(r, rollout.Waiting, "has relapsed")

		canary.later(time.Minute)
		canary.reported(r, rollout.Done, "")
		daemon.Restart(systemdtest.Signal, canary.now.Add(time.Second))
		canary.later(time.Minute)
		canary.later(5 * time.Minute)
		canary.reported(r, rollout.Checking, webHasFailed) // the second crash counts for a whole soak
	})
}

func TestNextRolloutRemembersADaemonThatHasExited(t *testing.T) {
	withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
		r, _ := w.soaking()
		daemon.Stop()
		daemon.FailsStart = true
		w.cancel(r)
		w.later(time.Minute)
		w.later(24 * time.Hour)

		r = w.startPrepared()
		w.reported(r, rollout.Updating, "")
		w.endUpdate("")
		w.failsInTime(r, webHasFailed)
	})
}

func TestNextRolloutGoesOnWatchingASoak(t *testing.T) {
	withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
		r, _ := w.soaking()
		w.cancel(r)
		w.later(time.Minute)

		r = w.startPrepared()
		w.reported(r, rollout.Done, "")
		daemon.Stop()
		w.later(time.Minute)
		w.reported(r, rollout.Checking, webHasFailed)
	})
}

func TestDaemonMayBeStoppedAfterTheSoak(t *testing.T) {
	withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
		r, _ := w.soaking()
		w.cancel(r)
		w.later(24 * time.Hour)
		daemon.Stop()

		r = w.startPrepared()
		w.later(time.Minute)
		w.reported(r, rollout.Done, "")
		w.started()
	})
}

func TestDaemonThatHadFailedIsOnlyAWarning(t *testing.T) {
	withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
		daemon.Fail()
		r := w.startPrepared()
		w.installs(r, "site 2")
		if got := w.reported(r, rollout.Done, "").Update.Warnings; len(got) != 1 || !strings.Contains(got[0], web) {
			t.Errorf("the warnings are %q", got)
		}
		w.started()
	})
}

func TestDaemonThatTheUpdateAddsIsJudged(t *testing.T) {
	withRepository(t, func(w *world, _ *repository) {
		r := w.startPrepared()
		w.systemd().Add(web).Enable().Break()
		w.endUpdate("")
		w.failsInTime(r, webHasFailed)
	})
}

func TestUnlockAcceptsAFailedDaemon(t *testing.T) {
	withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
		r := w.startPrepared()
		daemon.Break()
		w.endUpdate("")
		w.failsInTime(r, webHasFailed)
		w.unlock()
		w.settle()
		w.called("before", "update", undrained)
	})
}

func TestAgentJudgesTheUpdateThatHasInstalledIt(t *testing.T) {
	withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
		r := w.startPrepared()
		testenv.Must(t, os.Remove(filepath.Join(w.state, "daemons")))
		testenv.Must(t, os.WriteFile(filepath.Join(w.state, "watched"), []byte(web), 0o600))
		daemon.Break()
		w.restart()
		w.endUpdate("")
		w.failsInTime(r, webHasFailed)
	})
}

func TestPackageThatDisablesItsDaemonFailsTheUpdate(t *testing.T) {
	withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
		r := w.startPrepared()
		daemon.Stop()
		daemon.WantedBy = nil
		w.endUpdate("")
		w.failsInTime(r, "disable and stop it on the remaining machines, and retry")

		w.retry(r)
		w.prepareAfter(time.Minute)
		w.endUpdate("")
		w.reported(r, rollout.Done, "")
		w.started()
	})
}

// A timer's night has expired by the morning, so its retry is the next night.
func TestOnlyARetryOfAnExpiredUpdateExcusesADisabledDaemon(t *testing.T) {
	for name, c := range map[string]struct {
		decide func(*world, *rollout.Rollout)
		want   rollout.State
	}{"retry": {(*world).retry, rollout.Done}, "cancel": {(*world).cancel, rollout.Failed}} {
		t.Run(name, func(t *testing.T) {
			withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
				r := w.startPrepared()
				daemon.Stop()
				daemon.WantedBy = nil
				w.endUpdate("")
				w.failsInTime(r, "was disabled during an update")

				w.now = r.Expires
				w.later(time.Hour)
				c.decide(w, r)
				w.later(time.Hour)
				w.restart()

				next := w.startPrepared()
				w.endUpdate("")
				w.later(time.Minute)
				w.later(2 * w.health.Deadline)
				w.reported(next, c.want, map[rollout.State]string{rollout.Failed: "was disabled during an update"}[c.want])
			})
		})
	}
}

// failsAfterItsSoak updates a canary, whose daemon then fails long after the soak.
func (w *world) failsAfterItsSoak(daemon *systemdtest.Unit) (later *world) {
	r, later := w.soaking()
	w.cancel(r)
	w.later(23 * time.Hour)
	daemon.Fail()
	w.restart()
	w.later(time.Hour)
	later.now = w.now
	later.settle()
	return later
}

func TestCanaryThatInstallsNothingFailsWithoutItsDaemon(t *testing.T) {
	withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
		w.failsAfterItsSoak(daemon)
		r := w.startPrepared()
		w.endUpdate("")
		w.failsInTime(r, web+" had failed before the update")
		w.started()
	})
}

func TestCanaryStartsItsFailedDaemonAfterAnInstallation(t *testing.T) {
	withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
		w.failsAfterItsSoak(daemon)
		w.manager().repository.version++
		r := w.startPrepared()
		w.installs(r, "site 3")
		w.started(web)

		daemon.Fail()
		w.failsInTime(r, web+" has failed since the update")
	})
}

func TestOnlyACanaryMustRunItsFailedDaemon(t *testing.T) {
	withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
		w.installs(w.startPrepared(), "site 2")
		w.later(24 * time.Hour)
		daemon.Fail()
		w.reported(w.startPrepared(), rollout.Done, "")
	})
}

func TestUpdateOfTheCanaryAloneDoesNotMakeItForgetADaemon(t *testing.T) {
	for name, die := range map[string]func(*systemdtest.Unit){
		"failed": (*systemdtest.Unit).Fail,
		"exited": func(daemon *systemdtest.Unit) { daemon.Exit(0) },
	} {
		t.Run(name, func(t *testing.T) {
			withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
				w.installs(w.startPrepared(), "site 2")
				w.later(24 * time.Hour)
				die(daemon)
				w.reported(w.startPrepared(), rollout.Done, "")

				w.becomeCanary()
				r := w.startPrepared()
				w.endUpdate("")
				w.failsInTime(r, web+" had failed before the update")
			})
		})
	}
}

func TestRetryExcusesNoDisablingThatTheFailureHasNotNamed(t *testing.T) {
	withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
		r := w.startPrepared()
		daemon.Stop()
		daemon.WantedBy = nil
		w.endUpdate("exit-code")
		w.reported(r, rollout.Failed, "the update has failed")

		w.retry(r)
		w.prepareAfter(time.Minute)
		w.endUpdate("")
		w.failsInTime(r, "was disabled during an update")
	})
}
