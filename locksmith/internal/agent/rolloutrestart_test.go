package agent

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/agent/participant"
	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/pipeline/admission"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
	"github.com/coordd/coordd/locksmith/restart"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

const web = "web.service"

// simulatedUnits is a service manager with the unit web, whose restarts the test carries out. Its fields may be changed while the
// agent has no job.
type simulatedUnits struct {
	systemdtest.Manager
	web *systemdtest.Unit

	w         *world
	lockDir   string
	quorum    reason.List // why the store cannot spare the unit
	onRestart func(context.Context) error
	restarts  atomic.Int32
	check     []string // in the files
}

func newSimulatedUnits(w *world) *simulatedUnits {
	u := &simulatedUnits{w: w, lockDir: w.TempDir()}
	u.web = u.Add(web)
	return u
}

func (u *simulatedUnits) group() *slots.Group {
	g, _ := slots.NewGroup(u.w.client, "test/"+u.w.Name(), unitname.Group(web))
	return g
}

func (u *simulatedUnits) Prepare(_ context.Context, c *restart.Config) error {
	c.Group, c.LockDir = u.group(), u.lockDir
	c.Admission.Quorum = func(context.Context) reason.List { return u.quorum }
	return nil
}

func (u *simulatedUnits) Restart(ctx context.Context, _ string) error {
	u.restarts.Add(1)
	if u.onRestart == nil {
		return nil
	}
	return u.onRestart(ctx)
}

// awaitJob waits until the job has news.
func (w *world) awaitJob() {
	w.Helper()
	select {
	case <-w.agent.participant.Wake:
	case <-time.After(time.Minute):
		w.Fatal("the restart does not go on")
	}
}

// restarted steps until the agent has no job, and checks how often it has asked systemd.
func (w *world) restarted(times int32) {
	w.Helper()
	for w.settle(); w.agent.participant.IsRestarting(); w.step() {
		w.awaitJob()
	}
	if got := w.units.restarts.Load(); got != times {
		w.Fatalf("the agent has asked for %d restarts, want %d", got, times)
	}
}

// unitHolders checks how many slots of the unit are held.
func (w *world) unitHolders(want int) []slots.Record {
	w.Helper()
	s, err := w.units.group().State(w.Context())
	if err != nil || len(s.Holders) != want {
		w.Fatalf("the group of the unit is %+v, %v, want %d holders", s, err, want)
	}
	return s.Holders
}

func TestRolloutRestarts(t *testing.T) {
	inRollouts(t, func(w *world) {
		r := w.startRollout(rollout.Request{Unit: "web"})
		w.boot() // that is no restart
		open := w.agent.Schedule
		w.blackout()
		w.restarted(0)
		w.reported(r, rollout.Waiting, "the window is")
		w.agent.Schedule, w.machine.blocks = open, inhibited
		w.restarted(0)
		w.reported(r, rollout.Waiting, inhibited[0].Detail)
		w.machine.blocks = reason.List{{Code: reason.Uptime}, {Code: reason.Inhibitor, Subject: admission.RestartInhibitor}}
		w.restarted(1)
		w.reported(r, rollout.Done, "")
		w.unitHolders(0)
		w.restart()
		w.restarted(1)
		w.neverRebooted()
	})
}

func TestRolloutRestartsOnlyListedUnits(t *testing.T) {
	inRollouts(t, func(w *world) {
		r := w.startRollout(rollout.Request{Unit: "ssh"})
		w.restarted(0)
		w.reported(r, rollout.Refused, "add ssh.service to rollouts.restart")
	})
}

func TestRestartFailsUntilRetry(t *testing.T) {
	for why, test := range map[string]struct {
		fault func(w *world)
		kept  int
	}{
		"not-found":   {func(w *world) { w.units.web.Load = systemdtest.NotFound }, 0},
		"exit code 1": {func(w *world) { w.units.onRestart = func(context.Context) error { return errors.New("exit code 1") } }, 1},
		"no answer":   {func(w *world) { w.machine.sick, w.agent.Settings.Health.Deadline = "no answer", time.Millisecond }, 1},
	} {
		t.Run(why, func(t *testing.T) {
			inRollouts(t, func(w *world) {
				r := w.startRollout(rollout.Request{Unit: web})
				test.fault(w)
				w.restarted(int32(test.kept))
				w.reported(r, rollout.Failed, why)
				w.unitHolders(test.kept)
				w.units.web.Load, w.units.onRestart, w.machine.sick = systemdtest.Loaded, nil, ""
				w.units.restarts.Store(0)
				w.restart()
				w.restarted(0)
				w.retry(r)
				w.restarted(1)
				w.reported(r, rollout.Done, "")
				w.unitHolders(0)
			})
		})
	}
}

// TestRestartIsNotRepeatedAfterACrash: the next agent finds the disk as it was when systemd was asked.
func TestRestartIsNotRepeatedAfterACrash(t *testing.T) {
	inRollouts(t, func(w *world) {
		r, disk := w.startRollout(rollout.Request{Unit: web}), statedir.Dir(w.state)
		var saved []byte
		w.units.onRestart = func(context.Context) (err error) {
			saved, _, err = disk.Read("rollouts")
			return err
		}
		w.restarted(1)
		testenv.Must(w, disk.Write("rollouts", string(saved)))
		want := restart.Config{Request: admission.Request{SlotRequest: slots.Request{ID: "m1", Hostname: "one", Unit: web}}}
		slot, err := w.units.group().Acquire(t.Context(), want.Want())
		testenv.Must(w, err)
		testenv.Must(w, slot.SetPhase(t.Context(), slots.Rebooting, w.machine.bootID(), ""))
		w.restart()
		w.restarted(1)
		w.reported(r, rollout.Failed, "killed before the unit was healthy")
		w.unitHolders(1)
	})
}

// TestRestartAsksWithItsSlot: the rollout ends while the machine waits, and no watch has told the agent.
func TestRestartAsksWithItsSlot(t *testing.T) {
	inRollouts(t, func(w *world) {
		other := w.take("m0", slots.TakenByAgent)
		r := w.startRollout(rollout.Request{Unit: web})
		w.settle()
		w.awaitJob()
		w.step()
		w.reported(r, rollout.Waiting, "m0")
		w.cancel(r)
		w.release(other)
		w.awaitJob()
		w.step()
		w.restarted(0)
		w.unitHolders(0)
	})
}

func TestRestartWaitsForCanariesAndSoak(t *testing.T) {
	inRollouts(t, func(w *world) {
		late := w.peer("late", 1)
		_, _, err := w.group.ChangePolicy(t.Context(), func(p *slots.Policy) { p.SoakSeconds = 3600 })
		testenv.Must(w, err)
		r := w.startRollout(rollout.Request{Unit: web})
		late.restarted(0)
		late.reported(r, rollout.Waiting, "stage 0 comes first")
		w.restarted(1)
		for late.settle(); late.agent.participant.Tasks[0].Progress.Why == ""; late.step() {
			late.awaitJob()
		}
		late.reported(r, rollout.Waiting, "stage 1 waits 1h for the soak")
		_, _, err = w.group.ChangePolicy(t.Context(), func(p *slots.Policy) { p.SoakSeconds = 0 })
		testenv.Must(w, err)
		late.restarted(1)
	})
}

// TestRestartSaysSinceWhenItIsBlocked: by that, the status tells a machine that is stuck from one that waits for its turn.
func TestRestartSaysSinceWhenItIsBlocked(t *testing.T) {
	for why, block := range map[string]func(w *world){
		inhibited[0].Detail: func(w *world) { w.machine.blocks = inhibited },
		"no bus":            func(w *world) { w.units.ReadErr = errors.New("no bus") },
		"no quorum":         func(w *world) { w.units.quorum = reason.List{reason.New(reason.Quorum, "no quorum")} },
	} {
		t.Run(why, func(t *testing.T) {
			inRollouts(t, func(w *world) {
				r := w.startRollout(rollout.Request{Unit: web})
				block(w)
				for range 3 {
					for w.settle(); w.agent.participant.IsRestarting() && w.agent.participant.Tasks[0].Progress.Why == ""; w.step() {
						w.awaitJob()
					}
					if p := w.reported(r, rollout.Waiting, why); !p.Blocked.Equal(noon) {
						t.Errorf("the machine is blocked since %v", p.Blocked)
					}
					w.now = w.now.Add(time.Minute)
				}
			})
		})
	}
}

// fragileQuorum is units whose store can lose its quorum while a job runs.
type fragileQuorum struct {
	participant.Units
	checks atomic.Int32
	isLost atomic.Bool
}

func (f *fragileQuorum) Prepare(ctx context.Context, c *restart.Config) error {
	err := f.Units.Prepare(ctx, c)
	c.Admission.Quorum = func(context.Context) reason.List {
		defer f.checks.Add(1)
		if f.isLost.Load() {
			return reason.List{reason.New(reason.Quorum, "no quorum")}
		}
		return nil
	}
	return err
}

// TestQuorumIsCheckedAfterTheBlockersOfARestart: a member fails while they run for the last time.
func TestQuorumIsCheckedAfterTheBlockersOfARestart(t *testing.T) {
	inRollouts(t, func(w *world) {
		const checksOfTheJob = 2 // before it takes the slot, and with it
		units := &fragileQuorum{Units: w.agent.participant.Units}
		w.agent.participant.Units = units
		w.machine.onBlocks = func() { units.isLost.Store(units.checks.Load() >= checksOfTheJob) }
		r := w.startRollout(rollout.Request{Unit: web})
		for w.settle(); w.agent.participant.IsRestarting() && w.agent.participant.Tasks[0].Progress.Why == ""; w.step() {
			w.awaitJob()
		}
		if got := w.units.restarts.Load(); got != 0 {
			w.Fatalf("the agent has asked for %d restarts without a quorum", got)
		}
		w.reported(r, rollout.Waiting, "no quorum")
		w.unitHolders(0)
	})
}

func TestRolloutLeavesAStoppedUnitAlone(t *testing.T) {
	inRollouts(t, func(w *world) {
		w.units.web.Stop()
		r := w.startRollout(rollout.Request{Unit: web})
		w.restarted(0)
		if p := w.reported(r, rollout.Done, "left stopped"); p.Reason.Code != reason.UnitStopped {
			t.Errorf("the reason is %+v", p.Reason)
		}
		w.unitHolders(0)
	})
}

// TestRolloutRepairs: the machine has the group's only slot, and an alert fires because it is out of service.
func TestRolloutRepairs(t *testing.T) {
	inRollouts(t, func(w *world) {
		w.machine.wanted = []string{"a new kernel"}
		w.breakDrain()
		w.settle()
		w.machine.blocks = reason.List{reason.New(reason.Prometheus, "WebIsDown")}
		w.pause(&w.group.Scope)
		r := w.startRollout(rollout.Request{Unit: web})
		w.restarted(0)
		w.reported(r, rollout.Waiting, "paused")

		w.units.onRestart = func(context.Context) error { return errors.New("the repair has begun") }
		testenv.Must(w, w.group.Resume(t.Context(), "ann", w.now))
		w.restarted(1)
		w.reported(r, rollout.Failed, "the repair has begun")
	})
}

func TestRolloutAsksAboutAUnitThatADrainMayHaveStopped(t *testing.T) {
	inRollouts(t, func(w *world) {
		w.machine.wanted = []string{"a new kernel"}
		w.units.web.Stop()
		w.breakDrain()
		w.settle()
		r := w.startRollout(rollout.Request{Unit: web})
		w.restarted(0)
		w.reported(r, rollout.Failed, "systemctl restart lock-restart@web")
	})
}

func TestRolloutWaitsForWorkByHand(t *testing.T) {
	inRollouts(t, func(w *world) {
		slot := w.take("m1", slots.TakenByOperator)
		r := w.startRollout(rollout.Request{Unit: web})
		w.restarted(0)
		w.reported(r, rollout.Waiting, "an operator has locked")
		w.release(slot)
		w.restarted(1)
	})
}
