package agent

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/agent/participant"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/agent/trigger"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes"
)

// inRollouts runs a test with an idle machine that follows rollouts.
func inRollouts(t *testing.T, test func(w *world)) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.follows()
		test(w)
	})
}

func (w *world) follows() {
	w.Helper()
	w.rollouts, w.units = rollout.NewStore(w.client, "test/"+w.Name()), newSimulatedUnits(w)
	w.allowed = config.Rollouts{Reboot: true, Restart: []string{web}, WithoutUsers: true}
	w.state, w.machine.wanted, w.machine.member, w.machine.running = w.TempDir(), nil, "", oldRelease
	w.Cleanup(func() { w.agent.participant.End(shutdownTimeout) })
	w.restart()
	w.settle()
}

// peer returns another machine of the group.
func (w *world) peer(name string, stage int) *world {
	other := &world{T: w.T, client: w.client, group: w.group, now: w.now, id: name, hostname: name, stage: stage, machine: &simulated{}}
	w.Cleanup(other.kill)
	other.follows()
	return other
}

// step is one round of Run.
func (w *world) step() (idle time.Duration) {
	w.Helper()
	idle, err := w.agent.Step(w.Context(), w.now)
	testenv.Must(w, errors.Join(err, w.agent.report(w.Context(), w.now)))
	return idle
}

// settle steps as after a change of the rollouts, until the agent waits or the machine goes down.
func (w *world) settle() {
	w.Helper()
	w.agent.participant.Expire()
	for w.step() == 0 && w.agent.State() != Gone {
	}
}

// stepUntil is settle up to a state.
func (w *world) stepUntil(want State) {
	w.Helper()
	w.agent.participant.Expire()
	for w.agent.State() != want {
		if w.step() > 0 {
			w.Fatalf("the agent waits in state %s, want %s: %v", w.agent.State(), want, w.agent.why)
		}
	}
}

func (w *world) startRollout(q rollout.Request) *rollout.Rollout {
	w.Helper()
	fleet, err := w.group.Snapshot(w.Context())
	testenv.Must(w, err)
	q.Group = w.group.Name()
	v, err := w.rollouts.Start(w.Context(), q, fleet, w.now)
	testenv.Must(w, err)
	return &v.Rollout
}

// part returns a rollout, and this machine in it.
func (w *world) part(r *rollout.Rollout) (*rollout.View, []rollout.Machine) {
	w.Helper()
	v, err := w.rollouts.Read(w.Context(), r, nil)
	testenv.Must(w, err)
	for i, m := range v.Targets {
		if m.ID == w.agent.Self.ID {
			return v, v.Targets[i : i+1]
		}
	}
	w.Fatalf("the machine is not in %+v", v)
	return nil, nil
}

// reported checks the progress that the store has.
func (w *world) reported(r *rollout.Rollout, state rollout.State, why string) rollout.Progress {
	w.Helper()
	_, own := w.part(r)
	p := own[0].Progress
	if p.State != state || !strings.Contains(p.Why, why) {
		w.Fatalf("the progress is %+v in state %s, want %s because of %q", p, w.agent.State(), state, why)
	}
	return p
}

func (w *world) retry(r *rollout.Rollout) {
	w.Helper()
	v, own := w.part(r)
	testenv.Must(w, w.rollouts.Retry(w.Context(), v, own, w.now))
}

func (w *world) skip(r *rollout.Rollout) {
	w.Helper()
	v, own := w.part(r)
	testenv.Must(w, w.rollouts.Skip(w.Context(), v, own, rollout.Decision{At: w.now}))
}

func (w *world) cancel(r *rollout.Rollout) {
	w.Helper()
	_, err := w.rollouts.Cancel(w.Context(), r.ID, rollout.Decision{At: w.now})
	testenv.Must(w, err)
}

// rebooted settles, and checks how often the agent has asked logind.
func (w *world) rebooted(times int) {
	w.Helper()
	w.settle()
	if w.machine.reboots != times {
		w.Fatalf("the agent has asked for %d reboots, want %d; it is %s: %v", w.machine.reboots, times, w.agent.State(), w.agent.why)
	}
}

func TestRolloutReboots(t *testing.T) {
	inRollouts(t, func(w *world) {
		r := w.startRollout(rollout.Request{Reason: "kernel 6.12", NotBefore: w.now.Add(time.Hour)})
		w.rebooted(0)
		w.reported(r, rollout.Waiting, "begins at 2020-01-01 13:00:00 UTC")
		w.now = w.now.Add(time.Hour)
		w.stepUntil(Draining)
		w.reported(r, rollout.Draining, "")
		w.machine.did = func(call string) {
			next := participant.Participant{Setup: &w.agent.Setup}
			if next.Load(); call == "reboot" && !next.Tasks[0].Acted {
				t.Error("the agent asks logind before the rollout is on its disk")
			}
		}
		w.rebooted(1)
		w.reported(r, rollout.Down, "")
		if got := w.machine.variables["REASON"]; got != "rollout "+r.ID+": kernel 6.12" {
			t.Errorf("the hooks get the reason %q", got)
		}
		w.machine.running, w.machine.sick, w.hostname = newKernel, "no network", "renamed"
		w.boot()
		w.rebooted(1)
		w.reported(r, rollout.Checking, "no network")
		w.machine.sick = ""
		w.rebooted(1)
		p := w.reported(r, rollout.Done, "")
		if p.Kernel != newKernel.Kernel || p.Waiting.IsZero() || p.Draining.IsZero() || p.Down.IsZero() || p.Checking.IsZero() || p.Ended.IsZero() {
			t.Errorf("the progress is %+v, want the new kernel and all times", p)
		}
		w.phases()
		if r, err := w.rollouts.Find(t.Context(), r.ID); err != nil || r.Pending != 0 {
			t.Errorf("the rollout is %+v, %v, want none pending", r, err)
		}
	})
}

// TestRolloutsAreNoLoop: the guards against requests that repeat do not stop rollouts, and rollouts do not disarm them.
func TestRolloutsAreNoLoop(t *testing.T) {
	testenv.Sequential(t)
	inRollouts(t, func(w *world) {
		w.reason, w.machine.wanted = "updates", []string{"a file that stays"}
		w.restart()
		for n := 1; n <= trigger.MaxRebootsInARow+2; n++ {
			w.rebooted(n)
			w.boot()
			w.machine.wanted = []string{"a file that stays"}
			w.rebooted(n)
			w.startRollout(rollout.Request{})
		}
	})
}

func TestRolloutNeedsConsent(t *testing.T) {
	for why, withdraw := range map[string]func(w *world){
		"set rollouts.reboot":        func(w *world) { w.allowed.Reboot = false },
		"set rollouts.without_users": func(w *world) { w.allowed.WithoutUsers = false },
		"STATE_DIRECTORY":            func(w *world) { w.state = "" },
		"cannot tell what it has":    func(w *world) { testenv.Must(w, os.WriteFile(filepath.Join(w.state, "rollouts"), []byte("{"), 0o600)) },
	} {
		t.Run(why, func(t *testing.T) {
			inRollouts(t, func(w *world) {
				withdraw(w)
				w.restart()
				r := w.startRollout(rollout.Request{})
				w.rebooted(0)
				w.reported(r, rollout.Refused, why)
				w.follows()
				w.rebooted(1)
			})
		})
	}
}

// TestRolloutBrakes: what happens after the last look at the triggers still stops the reboot.
func TestRolloutBrakes(t *testing.T) {
	for why, brake := range map[string]func(w *world, r *rollout.Rollout){
		"cancelled": (*world).cancel,
		"skipped":   (*world).skip,
		"expired":   func(w *world, r *rollout.Rollout) { w.now = r.Expires },
		"paused": func(w *world, r *rollout.Rollout) {
			_, err := w.rollouts.Pause(w.Context(), r.ID, rollout.Decision{At: w.now})
			testenv.Must(w, err)
		},
		"restored": func(w *world, _ *rollout.Rollout) {
			_, err := w.client.Put(w.Context(), recipes.EpochKey, "7")
			testenv.Must(w, err)
		},
	} {
		t.Run(why, func(t *testing.T) {
			inMemory(t, func(w *world) {
				w.useGroup()
				w.follows()
				r := w.startRollout(rollout.Request{})
				w.stepUntil(Rebooting)
				w.steps(Rebooting)
				brake(w, r)
				w.steps(GivingUp)
				w.why(why)
				w.rebooted(0)
				w.reported(r, rollout.Waiting, why)
				w.phases()
				if w.machine.isDrained() {
					t.Error("the machine stays drained")
				}
			})
		})
	}
}

// TestStoppedDrainIsNoReboot: the history does not say that the machine went down.
func TestStoppedDrainIsNoReboot(t *testing.T) {
	inRollouts(t, func(w *world) {
		r := w.startRollout(rollout.Request{})
		w.stepUntil(Draining)
		w.machine.did = func(string) { w.cancel(r) }
		w.steps(GivingUp)
	})
}

// TestEndedRolloutTakesNoSlot: no watch tells the agent, as after a restore.
func TestEndedRolloutTakesNoSlot(t *testing.T) {
	inRollouts(t, func(w *world) {
		other, r := w.take("m0", slots.TakenByAgent), w.startRollout(rollout.Request{})
		w.settle()
		w.cancel(r)
		w.release(other)
		w.now = w.now.Add(participant.InboxPoll / 2)
		w.steps(Idle)
		w.phases()
	})
}

func (w *world) useGroup() {
	var err error
	w.group, err = slots.NewGroup(w.client, "test/"+w.Name(), "web")
	testenv.Must(w, err)
	w.now, w.machine = noon, &simulated{}
	w.Cleanup(w.kill)
}

// TestRolloutFailsUntilRetry: the agent does not try again by itself, also not after its restart.
func TestRolloutFailsUntilRetry(t *testing.T) {
	for why, fault := range map[string]func(w *world){
		"the drain has failed: pods are left": func(w *world) { w.machine.before = errors.New("pods are left"); w.settle() },
		"did not go down: logind says no":     func(w *world) { w.machine.refuse = errRefused; w.settle() },
		"agent was restarted":                 func(w *world) { w.settle(); w.restart(); w.settle() },
		"3 drains were undone": func(w *world) {
			w.machine.did = func(call string) {
				if w.machine.blocks = nil; call == "before" {
					w.machine.blocks = inhibited
				}
			}
			for range trigger.MaxUndoneDrains {
				w.now = w.now.Add(time.Hour)
				w.settle()
			}
		},
	} {
		t.Run(why, func(t *testing.T) {
			inRollouts(t, func(w *world) {
				r := w.startRollout(rollout.Request{})
				fault(w)
				w.reported(r, rollout.Failed, why)
				w.phases()
				w.machine.before, w.machine.refuse, w.machine.did, w.machine.reboots = nil, nil, nil, 0
				w.restart()
				w.rebooted(0)
				w.retry(r)
				w.rebooted(1)
				w.boot()
				w.rebooted(1)
				w.reported(r, rollout.Done, "")
			})
		})
	}
}

func TestRetryEndsTheBackOff(t *testing.T) {
	inRollouts(t, func(w *world) {
		r := w.startRollout(rollout.Request{})
		w.machine.before = errors.New("pods are left")
		w.stepUntil(BackingOff)
		w.machine.before = nil
		w.retry(r)
		w.rebooted(1)
	})
}

func TestRolloutNeedsItsDisk(t *testing.T) {
	inRollouts(t, func(w *world) {
		r := w.startRollout(rollout.Request{})
		w.stepUntil(Rebooting)
		testenv.Must(w, os.Mkdir(filepath.Join(w.state, "rollouts"+".new"), 0o700))
		w.rebooted(0)
		w.reported(r, rollout.Failed, "cannot record the rollout")
	})
}

func TestRolloutOutlastsALostStateDirectory(t *testing.T) {
	inRollouts(t, func(w *world) {
		r := w.startRollout(rollout.Request{})
		w.rebooted(1)
		testenv.Must(w, os.Remove(filepath.Join(w.state, "rollouts")))
		w.boot()
		w.rebooted(1)
		w.reported(r, rollout.Done, "")
	})
}

func TestRolloutGoesOnAfterARecovery(t *testing.T) {
	inRollouts(t, func(w *world) {
		r := w.startRollout(rollout.Request{})
		w.rebooted(1)
		w.health, w.machine.uptime, w.machine.sick = config.Health{Deadline: time.Minute, StableFor: time.Minute}, time.Hour, "no network"
		w.boot()
		w.settle()
		w.reported(r, rollout.Failed, "no network")
		w.machine.sick = ""
		w.settle()
		w.reported(r, rollout.Checking, "all checks pass")
		w.now = w.now.Add(time.Minute)
		w.rebooted(1)
		w.reported(r, rollout.Done, "")
	})
}

// TestRetryCrossesARecovery: the machine becomes healthy before it sees the retry.
func TestRetryCrossesARecovery(t *testing.T) {
	inRollouts(t, func(w *world) {
		r := w.startRollout(rollout.Request{})
		w.rebooted(1)
		w.health.Deadline, w.machine.uptime, w.machine.sick = time.Minute, time.Hour, "no network"
		w.boot()
		w.settle()
		w.reported(r, rollout.Failed, "no network")
		w.retry(r)
		w.machine.sick = ""
		w.step()
		w.rebooted(1)
		w.reported(r, rollout.Done, "")
	})
}

func TestRolloutForAKernel(t *testing.T) {
	inRollouts(t, func(w *world) {
		r := w.startRollout(rollout.Request{Kernel: newKernel.Kernel})
		w.boot() // into the old one
		w.rebooted(1)
		w.boot()
		w.rebooted(1)
		w.reported(r, rollout.Failed, "runs kernel "+oldRelease.Kernel+" after its reboot")
		w.phases(slots.Verifying)
		slot, err := w.group.Find(t.Context(), "m1")
		testenv.Must(w, err)
		w.release(slot)
		w.agent.Settings.Health.StableFor = time.Minute
		w.settle()
		w.reported(r, rollout.Failed, "runs kernel "+oldRelease.Kernel+" after its reboot")
		w.machine.running.Kernel = "5.10"
		w.boot()
		w.rebooted(1)
		w.reported(r, rollout.Failed, "runs kernel 5.10")
		w.machine.running = newKernel
		w.boot()
		w.rebooted(1)
		w.reported(r, rollout.Done, "")
	})
}

func TestRolloutCountsAnotherBoot(t *testing.T) {
	inRollouts(t, func(w *world) {
		r := w.startRollout(rollout.Request{})
		w.machine.sick = "no network"
		w.boot()
		w.rebooted(0)
		w.reported(r, rollout.Checking, "no network")
		w.machine.sick = ""
		w.rebooted(0)
		w.reported(r, rollout.Done, "another reason")

		w.startRollout(rollout.Request{NotBefore: w.now.Add(time.Hour)})
		w.boot() // too early
		w.rebooted(0)
		w.now = w.now.Add(time.Hour)
		w.rebooted(1)
	})
}

// TestRolloutWaitsForCanaries: they hold back later stages although their agents have not seen the rollout.
func TestRolloutWaitsForCanaries(t *testing.T) {
	inRollouts(t, func(w *world) {
		off, late := w.peer("off", 0), w.peer("late", 1)
		r := w.startRollout(rollout.Request{})
		late.rebooted(0)
		late.reported(r, rollout.Waiting, "stage 0 comes first")
		w.rebooted(1)
		w.boot()
		w.rebooted(1)
		late.rebooted(0)
		off.skip(r)
		late.now = late.now.Add(time.Second)
		late.steps(Queued) // without a signal
		late.rebooted(1)
	})
}

// backUp returns a function that brings back the record of a rollout, as a restore with the same epoch does.
func (w *world) backUp() (restore func()) {
	resp, err := w.client.Get(w.Context(), rollout.Prefix("test/"+w.Name()), clientv3.WithPrefix())
	testenv.Must(w, err)
	return func() {
		for _, kv := range resp.Kvs {
			_, err := w.client.Put(w.Context(), string(kv.Key), string(kv.Value))
			testenv.Must(w, err)
		}
	}
}

func TestRestoreRevivesNoRollout(t *testing.T) {
	for why, end := range map[string]func(w *world, r *rollout.Rollout){
		"it was cancelled":       func(w *world, r *rollout.Rollout) { defer w.backUp()(); w.cancel(r); w.settle(); w.restart() },
		"the store was restored": func(w *world, _ *rollout.Rollout) { w.agent.participant.Revision += 1 << 40 },
	} {
		t.Run(why, func(t *testing.T) {
			inRollouts(t, func(w *world) {
				r := w.startRollout(rollout.Request{NotBefore: w.now.Add(time.Hour)})
				w.settle()
				end(w, r)
				w.now = w.now.Add(time.Hour)
				w.rebooted(0)
				w.reported(r, rollout.Failed, why)
			})
		})
	}
}

// TestRunWakesForARollout: only the watch can tell the agent in time.
func TestRunWakesForARollout(t *testing.T) {
	inRollouts(t, func(w *world) {
		w.now, w.agent.Settings.Poll = time.Now(), time.Hour
		states, end := w.run()
		defer end()
		w.await(states, Idle)
		w.startRollout(rollout.Request{})
		w.await(states, Gone)
	})
}

func TestRolloutNeedsTheStoreAtTheLastMoment(t *testing.T) {
	inRollouts(t, func(w *world) {
		w.startRollout(rollout.Request{})
		w.stepUntil(Rebooting)
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		if s, err := w.agent.participant.Brake(ended, setup.ClockFrom(w.now)); err == nil {
			t.Errorf("without an answer the brake returns %v and no error", s)
		}
	})
}

// TestRolloutBindsTheSentinel: it does so also on a machine that follows no rollouts, and in the middle of its drain.
func TestRolloutBindsTheSentinel(t *testing.T) {
	inRollouts(t, func(w *world) {
		r := w.startRollout(rollout.Request{NotBefore: w.now.Add(time.Hour)})
		w.allowed, w.machine.wanted = config.Rollouts{}, []string{"a new kernel"}
		w.restart()
		w.rebooted(0)
		if s := w.agent.status(); !s.Reasons.Has(reason.RolloutScheduled) || !s.Opens.Equal(r.NotBefore) {
			t.Errorf("the status is %+v, want that the machine waits for the rollout", s)
		}

		w.now = r.NotBefore
		w.stepUntil(Rebooting)
		_, err := w.rollouts.Pause(t.Context(), r.ID, rollout.Decision{At: w.now})
		testenv.Must(w, err)
		w.rebooted(0)
		w.phases()

		w.now = r.Expires
		w.rebooted(0)
		w.why("has expired while it was paused")
		w.cancel(r)
		w.now = w.now.Add(quickPoll)
		w.rebooted(1)
	})
}

// TestSentinelDoesNotPassScheduledCanary: when the rollout begins, the machine with the file takes its step before the canary.
func TestSentinelDoesNotPassScheduledCanary(t *testing.T) {
	inRollouts(t, func(canary *world) {
		later, begins := canary.peer("later", 1), canary.now.Add(time.Hour)
		canary.startRollout(rollout.Request{NotBefore: begins})
		canary.rebooted(0)
		later.machine.wanted = []string{"a new kernel"}
		later.rebooted(0)
		later.now = begins.Add(setup.MaxBackoff)
		later.rebooted(0)
		canary.now = later.now
		canary.rebooted(1)
		later.now = begins.Add(time.Minute)
		later.rebooted(0)
		later.waiting(1)
	})
}
