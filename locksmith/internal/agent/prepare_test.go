package agent

import (
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/internal/update/pkgmanager"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// withRepository runs a test with an idle machine that has a shipped unit, and can get site 2.
func withRepository(t *testing.T, test func(*world, *repository)) {
	inUpdates(t, func(w *world) {
		w.manager().repository = &repository{version: 2}
		test(w, w.manager().repository)
	})
}

func (w *world) manager() *simulatedManager { return &w.machine.update.manager }

// laterStage returns a machine of stage 1 with the same repository.
func (w *world) laterStage() *world {
	other := w.peer("two", 1).allowUpdates()
	other.manager().repository = w.manager().repository
	return other
}

// prepareAfter lets time pass, and then settles often enough for both steps of a preparation.
func (w *world) prepareAfter(d time.Duration) {
	w.Helper()
	w.later(d)
	w.settle()
	w.settle()
}

func (w *world) startPrepared() *rollout.Rollout {
	w.Helper()
	r := w.startRollout(rollout.Request{Update: true})
	w.prepareAfter(0)
	return r
}

// installs ends the running unit, and checks the packages in the report.
func (w *world) installs(r *rollout.Rollout, want string) {
	w.Helper()
	w.reported(r, rollout.Updating, "")
	w.endUpdate("")
	if got := w.reported(r, rollout.Done, "").Update.Packages.String(); got != want {
		w.Errorf("the machine has installed %q, want %q", got, want)
	}
}

// untouched checks that the machine was never drained, and that nobody has a slot or waits for one.
func (w *world) untouched() {
	w.Helper()
	w.called()
	w.phases()
	w.waiting(0)
}

func TestFailedPreparationNeedsNoPerson(t *testing.T) {
	for name, test := range map[string]struct {
		fail func(*world)
		want string
	}{
		"record": {func(w *world) { w.manager().repository.isDown = true }, mirrorError},
		"download": {func(w *world) {
			w.settle()
			w.settle()
			w.manager().repository.isDown = true
		}, mirrorError},
		"systemd": {func(w *world) { w.manager().unanswered = errors.New("no bus") }, "no bus"},
	} {
		t.Run(name, func(t *testing.T) {
			withRepository(t, func(w *world, repo *repository) {
				r := w.startRollout(rollout.Request{Update: true})
				began := w.now
				test.fail(w)
				w.prepareAfter(0)
				w.restart()
				for range 10 {
					w.prepareAfter(5 * time.Minute)
				}
				w.untouched()
				w.why(test.want)
				if p := w.reported(r, rollout.Waiting, "").Preparation; p.Error != test.want || !p.FailingSince.Equal(began) {
					t.Errorf("the preparation is %+v, want %q since %v", p, test.want, began)
				}
				repo.isDown = false
				w.manager().unanswered = nil
				w.prepareAfter(5 * time.Minute)
				w.installs(r, "site 2")
			})
		})
	}
}

func TestUnpreparedCanaryHoldsOthersUntilTheCancel(t *testing.T) {
	withRepository(t, func(canary *world, repo *repository) {
		w := canary.laterStage()
		repo.hangs = true
		r := canary.startPrepared()
		w.machine.wanted = []string{"libc"}
		w.rebooted(0)
		canary.cancel(r)
		canary.settle()
		if running := canary.manager().running; running.Step != "" {
			t.Errorf("%+v still runs", running)
		}
		w.rebooted(1)
	})
}

func TestLaterStageGetsWhatTheCanaryGot(t *testing.T) {
	withRepository(t, func(canary *world, repo *repository) {
		w := canary.laterStage()
		r := canary.startPrepared()
		w.prepareAfter(0)
		p := w.reported(r, rollout.Waiting, "stage 0 comes first").Preparation
		if p.Planned.String() != "site 2" || p.Untried.Count != 0 {
			t.Errorf("the preparation is %+v with %v", p, p.Planned)
		}
		canary.installs(r, "site 2")
		repo.version = 3
		w.boot()
		w.prepareAfter(time.Hour)
		w.installs(r, "site 2")
	})
}

func TestRetryOfTheCanaryReachesLaterStages(t *testing.T) {
	withRepository(t, func(canary *world, repo *repository) {
		w := canary.laterStage()
		r := canary.startPrepared()
		w.prepareAfter(0)
		canary.endUpdate("site 2 is bad")
		repo.version = 3
		canary.retry(r)
		canary.prepareAfter(0)
		w.prepareAfter(0)
		canary.endUpdate("")
		repo.version = 4
		w.prepareAfter(time.Hour)
		w.installs(r, "site 3")
	})
}

func TestRetryStopsADrainForTheOldVersions(t *testing.T) {
	withRepository(t, func(canary *world, repo *repository) {
		w := canary.peer("two", 0).allowUpdates()
		w.manager().repository = repo
		r := canary.startPrepared()
		w.prepareAfter(0)
		canary.endUpdate("site 2 is bad")
		w.setPolicy(func(p *slots.Policy) { p.Max = new(2) })
		w.stepUntil(Updating)
		w.step() // only the brakes remain
		repo.version = 3
		canary.retry(r)
		w.step()
		w.prepareAfter(0)
		w.called("before", undrained, "before", "update")
		w.installs(r, "site 3")
	})
}

func TestTwoDueUpdatesRunInTurn(t *testing.T) {
	withRepository(t, func(w *world, repo *repository) {
		scheduled := w.startRollout(rollout.Request{Update: true, NotBefore: w.now.Add(time.Hour)})
		hotfix := w.awaitingSlot()
		repo.version = 3
		w.prepareAfter(time.Hour)
		w.installs(hotfix, "site 2")
		w.prepareAfter(0)
		w.installs(scheduled, "site 3")
	})
}

func TestRelapseBelongsToTheUpdateThatRanLast(t *testing.T) {
	withRepository(t, func(w *world, repo *repository) {
		w.setPolicy(func(p *slots.Policy) { p.SoakSeconds = 600 })
		w.laterStage()
		scheduled := w.scheduleUpdate()
		hotfix := w.startRollout(rollout.Request{Update: true, Names: []string{"one"}})
		w.prepareAfter(0)
		w.installs(hotfix, "site 2")
		repo.version = 3
		w.prepareAfter(untilSaturday)
		w.installs(scheduled, "site 3")
		w.machine.sick = "nginx is down"
		w.later(time.Minute)
		w.reported(scheduled, rollout.Checking, "nginx is down")
	})
}

func TestLaterStageFollowsALateCanary(t *testing.T) {
	for name, delay := range map[string]func(*world, *repository){
		"it was off": func(canary *world, _ *repository) { canary.now = canary.now.Add(time.Hour) },
		"its mirror was down": func(canary *world, repo *repository) {
			repo.isDown = true
			canary.prepareAfter(0)
			repo.isDown = false
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRepository(t, func(canary *world, repo *repository) {
				w := canary.laterStage()
				r := canary.startRollout(rollout.Request{Update: true})
				w.prepareAfter(0)
				delay(canary, repo)
				repo.version = 3
				canary.prepareAfter(5 * time.Second)
				for range 3 { // no watch wakes the machine
					w.now = w.now.Add(time.Second)
					w.step()
				}
				repo.version = 4
				canary.installs(r, "site 3")
				w.prepareAfter(time.Hour)
				w.installs(r, "site 3")
			})
		})
	}
}

func TestLaterStageKeepsTheVersionsOfADoneCanary(t *testing.T) {
	withRepository(t, func(canary *world, repo *repository) {
		late := canary.peer("late", 0).allowUpdates()
		late.manager().repository = repo
		w := canary.laterStage()
		r := canary.startPrepared()
		w.prepareAfter(0)
		canary.installs(r, "site 2")
		repo.version = 3
		late.prepareAfter(time.Hour)
		late.installs(r, "site 3")
		w.prepareAfter(time.Hour)
		w.installs(r, "site 2")
	})
}

func TestPackageThatNoCanaryHasIsOnlyAWarning(t *testing.T) {
	withRepository(t, func(canary *world, repo *repository) {
		w := canary.laterStage()
		repo.version = 0
		r := canary.startPrepared()
		repo.version = 3
		w.machine.blocks = inhibited
		w.prepareAfter(0)
		if got := w.reported(r, rollout.Waiting, "").Preparation.Untried.String(); got != "site 3" {
			t.Errorf("no canary has run %q, want site 3", got)
		}
		w.machine.blocks = nil
		w.prepareAfter(0)
		w.installs(r, "site 3")
	})
}

func TestScheduledUpdateRecordsWhenItIsDue(t *testing.T) {
	withRepository(t, func(w *world, repo *repository) {
		r := w.startRollout(rollout.Request{Update: true, NotBefore: w.now.Add(time.Hour)})
		w.prepareAfter(0)
		repo.version = 3
		w.prepareAfter(time.Hour)
		w.installs(r, "site 3")
	})
}

// awaitingSlot returns a rollout for which the machine has prepared, and has not had a slot yet.
func (w *world) awaitingSlot() *rollout.Rollout {
	w.Helper()
	other := w.take("other", slots.TakenByOperator)
	r := w.startPrepared()
	w.release(other)
	return r
}

func TestGoneVersionFailsUndrained(t *testing.T) {
	for why, lose := range map[string]func(*world){
		"site was withdrawn": func(w *world) { w.manager().repository.version = 1 },
		"the record is lost": func(w *world) {
			w.manager().recordID = ""
			w.restart()
		},
	} {
		t.Run(why, func(t *testing.T) {
			withRepository(t, func(w *world, repo *repository) {
				r := w.awaitingSlot()
				lose(w)
				w.prepareAfter(time.Hour)
				w.reported(r, rollout.Failed, why)
				repo.version = 3
				w.boot()
				w.prepareAfter(time.Hour)
				w.reported(r, rollout.Failed, "locksmithctl rollout retry --id "+r.ID)
				w.called()
				w.phases()
				w.retry(r)
				w.prepareAfter(0)
				w.installs(r, "site 3")
			})
		})
	}
}

func TestRecheckDoesNotKeepTheSlot(t *testing.T) {
	for name, fault := range map[string]repository{"it fails": {isDown: true}, "it hangs": {hangs: true}} {
		t.Run(name, func(t *testing.T) {
			withRepository(t, func(w *world, repo *repository) {
				r := w.awaitingSlot()
				w.manager().isDownloaded = false
				*repo = fault
				w.later(time.Hour)
				w.phases(slots.Held)
				w.later(time.Minute)
				w.untouched()
				*repo = repository{version: 2}
				w.prepareAfter(5 * time.Second)
				w.installs(r, "site 2")
			})
		})
	}
}

func TestSlowMirrorDelaysAnUpdateOnce(t *testing.T) {
	withRepository(t, func(w *world, repo *repository) {
		r := w.awaitingSlot()
		repo.hangs = true
		w.later(time.Hour)
		w.later(time.Minute)
		other := w.take("other", slots.TakenByOperator)
		repo.hangs = false
		w.settle()
		repo.hangs = true
		w.release(other)
		w.later(time.Hour)
		w.installs(r, "site 2")
	})
}

func TestUnpreparedRetryKeepsTheSlotOfTheFailure(t *testing.T) {
	for name, fault := range map[string]repository{"down": {isDown: true}, "hangs": {hangs: true}, "gone": {version: 1}} {
		t.Run(name, func(t *testing.T) {
			withRepository(t, func(w *world, repo *repository) {
				r := w.startPrepared()
				w.machine.wanted = []string{"a half-installed kernel"}
				w.endUpdate("status 100")
				fence := w.agent.slot().Fence()
				w.retry(r)
				w.machine.blocks = inhibited
				w.prepareAfter(0)
				w.machine.blocks = nil
				w.manager().isDownloaded = false
				*repo = fault
				for range 2 {
					w.later(time.Hour)
					w.prepareAfter(time.Minute)
					if holder := w.phases(slots.Verifying).Holders[0]; holder.Fence != fence || holder.Failed == "" {
						t.Errorf("the slot is %+v, want the failed slot %d", holder, fence)
					}
					w.called("before", "update")
					w.restart()
				}
			})
		})
	}
}

func TestUpToDateMachineIsNotDrained(t *testing.T) {
	withRepository(t, func(canary *world, _ *repository) {
		canary.manager().oldCode = []string{"dbus.service"} // no update restarts it
		canary.manager().installation.OldCode = canary.manager().oldCode
		canary.installs(canary.startPrepared(), "site 2")
		canary.machine.calls = nil
		w := canary.laterStage()
		r := canary.startPrepared()
		if u := canary.reported(r, rollout.Done, "nothing to install").Update; u.Packages.Count != 0 || u.KeptBack.String() != "held" {
			t.Errorf("the update is %+v", u)
		}
		canary.untouched()
		w.prepareAfter(0)
		w.installs(r, "site 2")
		if untried := w.reported(r, rollout.Done, "").Update.Untried; untried.Count != 0 {
			t.Errorf("%s counts as untried, but the canary runs it", untried)
		}
	})
}

func TestNothingToInstallIsNotEnough(t *testing.T) {
	for name, cause := range map[string]func(*world){
		"a reboot is due":      func(w *world) { w.machine.wanted = []string{"kernel"} },
		"a trigger fails":      func(w *world) { w.machine.wantErr = errors.New("dnf hangs") },
		"a check fails":        func(w *world) { w.machine.sick = "nginx is down" },
		"dpkg was interrupted": func(w *world) { w.manager().isInterrupted = true },
		"nginx runs old code":  func(w *world) { w.manager().oldCode = []string{"nginx.service"} },
		"a failure was unlocked": func(w *world) {
			w.manager().repository.version = 2
			r := w.startPrepared()
			w.endUpdate("status 100")
			w.cancel(r)
			w.unlock()
			w.settle()
			w.restart()
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRepository(t, func(w *world, repo *repository) {
				repo.version = 0
				cause(w)
				w.reported(w.startPrepared(), rollout.Updating, "")
				w.phases(slots.Updating)
			})
		})
	}
}

func TestLargeRolloutSpreadsItsDownloads(t *testing.T) {
	withRepository(t, func(w *world, repo *repository) {
		r := w.startLarge(rollout.Request{Update: true}, false)
		w.prepareAfter(0)
		if w.manager().recordID != "" {
			t.Error("the last of 400 machines has refreshed its index at once")
		}
		w.prepareAfter(lastDelay)
		repo.version = 3
		w.prepareAfter(4 * time.Minute)
		w.why("its download begins at")
		w.untouched()
		w.prepareAfter(time.Minute)
		w.installs(r, "site 2")
	})
}

func TestReportHasTheFindingsOfTheUnit(t *testing.T) {
	for name, wanted := range map[string][]string{"without a reboot": nil, "with a reboot": {"kernel"}} {
		t.Run(name, func(t *testing.T) {
			withRepository(t, func(w *world, _ *repository) {
				r := w.startPrepared()
				unit := pkgmanager.Report{
					KeptBack:    []string{"postgresql"},
					KeptConfigs: []string{"/etc/nginx/nginx.conf"},
					OldCode:     []string{"dbus.service"},
					NewKernel:   newKernel.Kernel,
					Warnings:    []string{"cannot remove a kernel"},
				}
				w.manager().installation = unit
				w.machine.wanted = wanted
				w.endUpdate("")
				want := rollout.Findings{
					KeptBack:    rollout.PackagesOf(unit.KeptBack),
					KeptConfigs: rollout.PackagesOf(unit.KeptConfigs),
					Warnings:    unit.Warnings,
				}
				if wanted == nil {
					want.OldCode = rollout.PackagesOf(unit.OldCode)
					want.NewKernel = unit.NewKernel
				} else {
					w.machine.running = newKernel
					w.boot()
					w.settle()
				}
				if got := w.reported(r, rollout.Done, "").Update.Findings; !reflect.DeepEqual(got, want) {
					t.Errorf("the findings are %+v, want %+v", got, want)
				}
			})
		})
	}
}

func TestFailedUpdateShowsThePackageManagersError(t *testing.T) {
	withRepository(t, func(w *world, _ *repository) {
		r := w.startPrepared()
		w.manager().installation.Error = "No space left on device"
		w.endUpdate("status 1")
		w.reported(r, rollout.Failed, "No space left on device")
		w.history(slots.Failed, "No space left on device")
	})
}
