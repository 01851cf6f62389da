package agent

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
	"github.com/coordd/coordd/locksmith/internal/update"
	"github.com/coordd/coordd/locksmith/internal/update/daemons"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

const upgradeUnit = "upgrade.service"

// simulatedUpdate is the unit of an update, and the packages that it installs.
type simulatedUpdate struct {
	unfit    error
	result   *update.Result // nil: there is none
	packages []string
	starts   int
	systemd  systemdtest.Manager
	manager  simulatedManager
}

// interrupt is what a power cut does.
func (u *simulatedUpdate) interrupt() {
	u.manager.running.Step = ""
	if u.result != nil && u.result.IsRunning {
		u.result = nil
	}
}

func (m *simulated) ResetUpdate(context.Context, string) error {
	if m.update.unfit == nil {
		m.update.result = nil
	}
	return m.update.unfit
}

func (m *simulated) StartUpdate(context.Context, string) error {
	m.update.result = &update.Result{IsRunning: true}
	m.update.starts++
	m.update.packages = m.update.manager.install(m.update.packages)
	m.do("update")
	return nil
}

func (m *simulated) UpdateResult(context.Context, string) (update.Result, error) {
	if m.update.result == nil {
		return update.Result{IsLost: true, Failure: "no result"}, nil
	}
	return *m.update.result, nil
}

func (m *simulated) Packages(context.Context) ([]string, error) {
	return slices.Sorted(slices.Values(append(m.update.packages, "base 1"))), nil
}

func (m *simulated) Systemd() daemons.Systemd { return &m.update.systemd }

// inUpdates runs a test with an idle machine that allows updates.
func inUpdates(t *testing.T, test func(w *world)) {
	inRollouts(t, func(w *world) { test(w.allowUpdates()) })
}

func (w *world) allowUpdates() *world {
	w.allowed.Update, w.health.Deadline = upgradeUnit, time.Hour
	w.restart()
	w.settle()
	w.machine.calls = nil
	return w
}

// updating starts a rollout, and steps until its unit runs.
func (w *world) updating() *rollout.Rollout {
	w.Helper()
	r := w.startRollout(rollout.Request{Update: true})
	w.runs(r, 1)
	return r
}

// runs settles, and checks that the unit runs, for the nth time.
func (w *world) runs(r *rollout.Rollout, n int) {
	w.Helper()
	w.settle()
	w.reported(r, rollout.Updating, "journalctl -fu "+upgradeUnit)
	if w.machine.update.starts != n {
		w.Fatalf("the unit was started %d times, want %d", w.machine.update.starts, n)
	}
}

// endUpdate ends the unit, and settles.
func (w *world) endUpdate(failure string, installed ...string) {
	w.Helper()
	w.machine.update.result = &update.Result{Failure: failure}
	w.machine.update.packages = append(w.machine.update.packages, installed...)
	w.settle()
}

func (w *world) called(want ...string) {
	w.Helper()
	if !slices.Equal(w.machine.calls, want) {
		w.Fatalf("the machine has got the calls %q, want %q", w.machine.calls, want)
	}
}

func (w *world) unlock() {
	w.Helper()
	slot, err := w.group.Find(w.Context(), w.agent.Self.ID)
	testenv.Must(w, err)
	testenv.Must(w, slot.Unlock(w.Context(), "ann", "", w.now))
}

func (w *world) later(d time.Duration) {
	w.Helper()
	w.now = w.now.Add(d)
	w.settle()
}

func (w *world) setPolicy(change func(*slots.Policy)) {
	w.Helper()
	_, _, err := w.group.ChangePolicy(w.Context(), change)
	testenv.Must(w, err)
}

const undrained = "after rebooted=false"

func TestUpdateWithoutReboot(t *testing.T) {
	inUpdates(t, func(w *world) {
		r := w.updating()
		w.phases(slots.Updating)
		if !w.machine.silenced {
			t.Error("the machine is not silenced during its update")
		}
		w.machine.sick = "nginx starts"
		w.endUpdate("", "nginx 2")
		w.reported(r, rollout.Checking, "nginx starts")
		w.called("before", "update")

		w.machine.sick = ""
		w.settle()
		u := w.reported(r, rollout.Done, "").Update
		if u.Rebooted || u.Packages.String() != "nginx 2" || w.machine.silenced || w.machine.placeholder {
			t.Errorf("the update is %+v with %v; silenced: %t; placeholder: %t", u, u.Packages, w.machine.silenced, w.machine.placeholder)
		}
		w.called("before", "update", undrained)
		w.phases()
		w.history(slots.Returned, "")
	})
}

func TestUpdateRebootsInTheSameSlot(t *testing.T) {
	inUpdates(t, func(w *world) {
		w.setPolicy(func(p *slots.Policy) { p.RolloutsOnly = true })
		r := w.updating()
		fence := w.agent.slot().Fence()
		w.machine.wanted = []string{"kernel"}
		w.endUpdate("", "linux 2")
		w.called("before", "update", "reboot")
		if got := w.phases(slots.Rebooting).Holders[0].Fence; got != fence {
			t.Errorf("the machine reboots with slot %d, and has updated with %d", got, fence)
		}
		w.boot()
		w.settle()
		if u := w.reported(r, rollout.Done, "").Update; !u.Rebooted || u.Result != rollout.UpdateSucceeded {
			t.Errorf("the update is %+v", u)
		}
		w.called("before", "update", "reboot", "after rebooted=true")
		w.phases()
	})
}

// A blocker stands for all rules of admission, the quorum among them.
func TestUpdateIsAdmittedBeforeBothSteps(t *testing.T) {
	inUpdates(t, func(w *world) {
		blocked := reason.List{reason.New(reason.Quorum, "a member is down")}
		r := w.startRollout(rollout.Request{Update: true})
		w.stepUntil(Updating)
		w.machine.blocks = blocked
		w.settle()
		w.called("before", undrained)

		w.machine.blocks, w.machine.calls = nil, nil
		w.later(time.Hour)
		w.runs(r, 1)
		w.machine.blocks, w.machine.wanted, w.machine.sick = blocked, []string{"kernel"}, "nginx starts"
		w.endUpdate("")
		w.called("before", "update") // the checks come before the hooks
		w.machine.sick = ""
		w.settle()
		w.phases()
		w.reported(r, rollout.Waiting, "")

		w.machine.blocks = nil
		w.later(time.Hour)
		w.called("before", "update", undrained, "before", "reboot")
		w.boot()
		w.settle()
		w.reported(r, rollout.Done, "")
	})
}

func TestNothingInterruptsAnUpdate(t *testing.T) {
	for name, event := range map[string]func(*world, *rollout.Rollout){
		"pause": func(w *world, _ *rollout.Rollout) {
			testenv.Must(w, w.group.Pause(w.Context(), slots.Pause{By: "ann"}))
		},
		"cancel":      (*world).cancel,
		"skip":        (*world).skip,
		"expiry":      func(w *world, _ *rollout.Rollout) { w.now = w.now.Add(2 * rollout.DefaultLifetime) },
		"shutdown -c": func(w *world, _ *rollout.Rollout) { w.machine.placeholder = false },
		"new agent":   func(w *world, _ *rollout.Rollout) { w.restart() },
		"no setting":  func(w *world, _ *rollout.Rollout) { w.allowed.Update = ""; w.restart() },
		"damaged journal": func(w *world, _ *rollout.Rollout) {
			testenv.Must(w, statedir.Dir(w.state).Write("machine", "{"))
			w.restart()
		},
		"dead-holder policy": func(w *world, _ *rollout.Rollout) {
			w.setPolicy(func(p *slots.Policy) { p.DeadHolder, p.DeadAfterSeconds = slots.ReleaseAfter, 1 })
			_, err := w.group.AcquireInTurn(w.Context(), w.queued("other").Request, time.Now().Add(time.Hour))
			if !errors.Is(err, slots.ErrRefused) {
				w.Errorf("another machine gets %v, want a refusal", err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inUpdates(t, func(w *world) {
				event(w, w.updating())
				w.later(time.Hour)
				w.later(time.Hour)
				w.phases(slots.Updating)
				w.called("before", "update")
				w.endUpdate("")
				w.phases()
				if w.neverRebooted(); w.agent.journal.IsDrained() {
					t.Error("the machine stays drained")
				}
			})
		})
	}
}

// queued puts another machine into the queue.
func (w *world) queued(id string) slots.Record {
	w.Helper()
	lease, err := w.client.Grant(w.Context(), 600)
	testenv.Must(w, err)
	r := slots.Request{ID: id}
	testenv.Must(w, w.group.Enqueue(w.Context(), lease.ID, r))
	return slots.Record{Request: r}
}

func TestUnlockDuringAnUpdate(t *testing.T) {
	t.Run("it needs another slot for its reboot", func(t *testing.T) {
		inUpdates(t, func(w *world) {
			r := w.updating()
			w.unlock()
			other := w.take("other", slots.TakenByOperator)
			w.restart()
			w.runs(r, 1)
			w.machine.wanted = []string{"kernel"}
			w.endUpdate("")
			w.called("before", "update", undrained)
			w.release(other)
			w.rebooted(1)
		})
	})
	t.Run("a failure takes a slot again", func(t *testing.T) {
		inUpdates(t, func(w *world) {
			w.updating()
			w.unlock()
			w.endUpdate("status 100")
			w.later(time.Hour)
			w.phases(slots.Verifying)
			w.called("before", "update")
		})
	})
}

func TestFailedUpdateKeepsItsSlot(t *testing.T) {
	failures := map[string]func(*world){
		"status 100": func(w *world) { w.endUpdate("status 100", "nginx 2") },
		"went down while it ran": func(w *world) {
			w.machine.update.packages = []string{"nginx 2"}
			w.boot()
		},
		"nginx is down": func(w *world) {
			w.machine.sick = "nginx is down"
			w.endUpdate("", "nginx 2")
			w.later(2 * time.Hour)
			w.machine.sick = ""
		},
		"whether it needs a reboot": func(w *world) {
			w.machine.wantErr, w.machine.update.result, w.machine.update.packages = errors.New("dnf hangs"), &update.Result{}, []string{"nginx 2"}
			w.step()
			w.later(setup.CheckTimeout + time.Second)
			w.machine.wantErr = nil
		},
	}
	remedies := map[string]func(*world, *rollout.Rollout){
		"unlock": func(w *world, r *rollout.Rollout) {
			w.unlock()
			w.settle()
			w.reported(r, rollout.Failed, "the update has failed")
		},
		"retry": func(w *world, r *rollout.Rollout) {
			w.machine.blocks = reason.List{reason.New(reason.Alertmanager, "nginx is down")}
			w.retry(r)
			w.runs(r, 2)
			w.endUpdate("", "curl 2")
			if got := w.reported(r, rollout.Done, "").Update.Packages.String(); got != "curl 2, nginx 2" {
				w.Errorf("both attempts have installed %s", got)
			}
		},
		"new rollout": func(w *world, r *rollout.Rollout) {
			w.cancel(r)
			w.peer("canary", 0).allowUpdates()
			next := w.startRollout(rollout.Request{Update: true})
			w.runs(next, 2)
			w.endUpdate("")
			w.reported(next, rollout.Done, "")
			w.reported(r, rollout.Failed, "the update has failed")
		},
	}
	for why, fail := range failures {
		for name, remedy := range remedies {
			t.Run(why+"/"+name, func(t *testing.T) {
				inUpdates(t, func(w *world) {
					w.stage = 1
					r := w.allowUpdates().updating()
					fail(w)
					for _, event := range []func(){w.restart, w.boot, w.restart} {
						w.later(time.Hour)
						w.reported(r, rollout.Failed, why)
						state := w.phases(slots.Verifying)
						if terms, _ := w.group.Terms(w.Context()); state.Holders[0].Failed == "" || terms.Standing.Failures != 1 || w.machine.silenced {
							t.Fatalf("the slot is %+v in %+v; silenced: %t", state.Holders[0], terms, w.machine.silenced)
						}
						w.called("before", "update")
						event()
					}
					w.settle()
					remedy(w, r)
					w.phases()
					if w.agent.journal.IsDrained() {
						t.Error("the machine stays drained")
					}
				})
			})
		}
	}
}

// rollout start gives this advice for a machine that would update before the canaries.
func TestUnlockedMachineWaitsForTheCanariesAgain(t *testing.T) {
	inUpdates(t, func(w *world) {
		w.stage = 1
		failed := w.allowUpdates().updating()
		w.endUpdate("status 100")
		w.cancel(failed)
		w.unlock()
		w.settle()

		w.setPolicy(func(p *slots.Policy) { p.SoakSeconds = 3600 })
		canary := w.peer("canary", 0).allowUpdates()
		next := canary.updating()
		w.settle()
		w.reported(next, rollout.Waiting, "stage 0 comes first")
		canary.endUpdate("")
		w.later(10 * time.Minute)
		w.why("waits 1h for the soak of earlier stages")
	})
}

func TestStoppedRetryLeavesTheFailure(t *testing.T) {
	inUpdates(t, func(w *world) {
		r := w.updating()
		w.endUpdate("status 100")
		w.retry(r)
		w.stepUntil(Updating)
		w.cancel(r)
		w.later(time.Hour)
		w.phases(slots.Verifying)
		w.why("status 100")
		w.called("before", "update", "before")
	})
}

func TestBrokenPackageIsNamedAndRepaired(t *testing.T) {
	for _, isUnlocked := range []bool{false, true} {
		t.Run(map[bool]string{false: "with its slot", true: "unlocked"}[isUnlocked], func(t *testing.T) {
			inUpdates(t, func(w *world) {
				r := w.updating()
				w.machine.sick = "nginx is down"
				w.endUpdate("", "site 2")
				w.later(2 * time.Hour)
				w.reported(r, rollout.Failed, "site 2")
				w.history(slots.Failed, "site 2")
				w.retry(r)
				if isUnlocked {
					w.unlock()
					_, err := w.group.Acquire(w.Context(), slots.Request{ID: "other", TakenBy: slots.TakenByOperator})
					if !errors.Is(err, slots.ErrRefused) || !strings.Contains(err.Error(), "by one (unhealthy)") {
						w.Fatalf("the failed machine still counts as down, but another one is told: %v", err)
					}
				}
				w.runs(r, 2)
				w.phases(slots.Updating)
				w.endUpdate("", "site 3")
				w.called("before", "update", "before", "update")
				w.machine.sick = ""
				w.settle()
				w.reported(r, rollout.Done, "")
				w.phases()
			})
		})
	}
}

func TestRollbackProvesNothing(t *testing.T) {
	for name, soakSeconds := range map[string]int64{"during the checks": 0, "during the soak": 3600} {
		t.Run(name, func(t *testing.T) {
			inUpdates(t, func(canary *world) {
				canary.setPolicy(func(p *slots.Policy) { p.SoakSeconds = soakSeconds })
				later := canary.peer("two", 1).allowUpdates()
				r := canary.updating()
				if soakSeconds == 0 {
					canary.machine.sick = "nginx is down"
				}
				canary.endUpdate("", "site 2")
				canary.machine.sick = "nginx is down"
				canary.later(time.Minute)
				canary.machine.sick, canary.machine.update.packages = "", []string{"site 1"}
				canary.later(time.Minute)
				canary.reported(r, rollout.Failed, "somebody has replaced site 2")
				later.settle()
				later.reported(r, rollout.Waiting, map[int64]string{0: "stage 0 comes first", 3600: "has relapsed"}[soakSeconds])

				canary.retry(r)
				canary.runs(r, 2)
				canary.endUpdate("", "site 3")
				canary.reported(r, rollout.Done, "")
			})
		})
	}
}

func TestUpdateFailsInItsSoak(t *testing.T) {
	for why, event := range map[string]func(*world){
		"somebody has replaced site 2": func(w *world) { w.machine.update.packages = []string{"site 1"} },
		"its packages are site 2":      func(w *world) { w.machine.sick = "nginx is down" },
	} {
		t.Run(why, func(t *testing.T) {
			inUpdates(t, func(canary *world) {
				canary.setPolicy(func(p *slots.Policy) { p.SoakSeconds = 600 })
				canary.peer("two", 1).allowUpdates()
				r := canary.updating()
				canary.endUpdate("", "site 2")
				canary.reported(r, rollout.Done, "")
				event(canary)
				canary.later(time.Minute)
				canary.later(canary.health.Deadline)
				canary.reported(r, rollout.Failed, why)
				canary.reported(r, rollout.Failed, "-u locksmithd") // the unit's log shows only a success
				canary.phases()
				canary.retry(r)
				canary.runs(r, 2)
			})
		})
	}
}

func TestRelapseStopsTheSameStage(t *testing.T) {
	inUpdates(t, func(w *world) {
		w.setPolicy(func(p *slots.Policy) { p.SoakSeconds = 600 })
		next := w.peer("two", 0).allowUpdates()
		r := w.updating()
		w.endUpdate("", "site 2")
		w.machine.sick = "nginx is down"
		w.later(time.Minute)
		w.reported(r, rollout.Checking, "nginx is down")
		next.settle()
		next.called()

		w.becomes("")
		w.reported(r, rollout.Done, "")
		next.runs(r, 1)
		next.endUpdate("")
		w.machine.sick = "a disk is full"
		w.later(time.Minute)
		w.reported(r, rollout.Done, "") // the rollout is over
		w.phases()
	})
}

func TestBreakerDoesNotStopARepair(t *testing.T) {
	inUpdates(t, func(w *world) {
		w.setPolicy(func(p *slots.Policy) { p.Breaker = new(1) })
		r := w.updating()
		w.endUpdate("status 100")
		if w.phases(slots.Verifying).Pause == nil {
			t.Fatal("the failure has not paused the group")
		}
		w.retry(r)
		w.runs(r, 2)
	})
}

func TestUpdatedMachineUndrainsWithoutTheStore(t *testing.T) {
	for name, wanted := range map[string][]string{"without a reboot": nil, "instead of its reboot": {"kernel"}} {
		t.Run(name, func(t *testing.T) {
			inUpdates(t, func(w *world) {
				w.updating()
				kv := w.client.KV
				w.client.KV = denying{kv}
				w.machine.update.result, w.machine.wanted = &update.Result{}, wanted
				for range 6 {
					_, _ = w.agent.Step(w.Context(), w.now) // most fail
				}
				w.client.KV = kv
				w.called("before", "update", undrained)
			})
		})
	}
}

func TestShutdownThatWaitsForTheUpdate(t *testing.T) {
	inUpdates(t, func(w *world) {
		r := w.updating()
		w.machine.update.result = &update.Result{}
		w.boot()
		w.settle()
		w.reported(r, rollout.Done, "")
		w.phases()
	})
}

func TestRolloutsOnlyLetsTheOperatorChoose(t *testing.T) {
	inRollouts(t, func(canary *world) {
		w := canary.peer("two", 1)
		w.setPolicy(func(p *slots.Policy) { p.RolloutsOnly = true })
		canary.machine.wanted = []string{"libc"}
		canary.settle()
		w.startRollout(rollout.Request{Names: []string{"two"}})
		w.rebooted(1)
	})
}

func TestDrainThatStopsACheckedService(t *testing.T) {
	inUpdates(t, func(w *world) {
		w.machine.did = func(call string) {
			if call != "update" {
				w.machine.sick = map[string]string{"before": "nginx is stopped"}[call]
			}
		}
		r := w.updating()
		w.endUpdate("")
		w.reported(r, rollout.Done, "")
	})
}

func TestBootDoesNotReplaceAnUpdate(t *testing.T) {
	inUpdates(t, func(w *world) {
		w.machine.update.unfit = errors.New("it needs Type=oneshot")
		r := w.startRollout(rollout.Request{Update: true})
		w.settle()
		w.why("Type=oneshot")
		w.called()
		w.boot()
		w.machine.update.unfit = nil
		w.runs(r, 1)
		w.endUpdate("")
		if w.reported(r, rollout.Done, "").Update.Rebooted {
			t.Error("the boot before the update counts as its reboot")
		}
	})
}

func TestAgentRestartsAtEachStepOfAnUpdate(t *testing.T) {
	testenv.Long(t)
	testenv.Sequential(t)
	for name, wanted := range map[string][]string{"without a reboot": nil, "with a reboot": {"kernel"}} {
		t.Run(name, func(t *testing.T) {
			inUpdates(t, func(w *world) {
				for round := range 16 {
					r := w.startRollout(rollout.Request{Update: true})
					w.agent.participant.Expire()
					for i := range 40 {
						if i == round {
							w.restart()
						}
						w.step()
						if u := w.machine.update.result; u != nil && u.IsRunning {
							u.IsRunning, w.machine.wanted = false, wanted
						}
						if w.agent.State() == Gone {
							w.boot()
						}
					}
					w.reported(r, rollout.Done, "")
					if w.machine.update.starts != round+1 || w.machine.reboots != len(wanted)*(round+1) {
						t.Fatalf("%d rollouts have led to %d updates and %d reboots", round+1, w.machine.update.starts, w.machine.reboots)
					}
				}
			})
		})
	}
}

func TestLaterStagesCompareWithTheCanary(t *testing.T) {
	inUpdates(t, func(canary *world) {
		canary.machine.update.packages = []string{"old 2"}
		w := canary.peer("two", 1).allowUpdates()
		r := canary.updating()
		w.settle()
		w.reported(r, rollout.Waiting, "stage 0 comes first")
		canary.endUpdate("", "nginx 2")

		w.runs(r, 1)
		w.machine.wanted, w.machine.target = []string{"kernel"}, newKernel
		w.endUpdate("", "nginx 2", "old 2", "linux 3")
		if got := w.reported(r, rollout.Waiting, "").Update.Untried.String(); got != "linux 3" {
			t.Errorf("no canary has run %q, want linux 3", got)
		}
		w.why("no canary has run kernel")
		w.called("before", "update", undrained)
	})
}

func TestRolloutsOnly(t *testing.T) {
	inRollouts(t, func(w *world) {
		content := w.peer("content", 0)
		w.setPolicy(func(p *slots.Policy) { p.RolloutsOnly = true })
		asked := w.now
		w.machine.wanted = []string{"kernel"}
		w.settle()
		w.restart()
		w.later(time.Hour)
		w.why("--needed")
		if s := w.agent.status(); !s.NeedsReboot() || !s.WantedSince.Equal(asked) {
			t.Errorf("the status is %+v, want a need since %v", s, asked)
		}

		r := w.startRollout(rollout.Request{Needed: true})
		w.stepUntil(Rebooting)
		w.cancel(r)
		w.rebooted(0)

		r = w.startRollout(rollout.Request{Needed: true})
		content.rebooted(0)
		w.rebooted(1)
		w.boot()
		w.settle()
		if v, _ := w.part(r); v.Pending != 0 || len(v.LeftOut) != 1 {
			t.Errorf("the rollout is %+v", v)
		}
	})
}

func TestRolloutsOnlyStopsADrain(t *testing.T) {
	inRollouts(t, func(w *world) {
		w.machine.wanted = []string{"kernel"}
		w.stepUntil(Rebooting)
		w.setPolicy(func(p *slots.Policy) { p.RolloutsOnly = true })
		w.rebooted(0)
		w.phases()
	})
}
