package participant

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/rollout"
)

// This file has the tasks, and the file in the state directory that keeps them across restarts of the agent and reboots. A task
// embeds the [rollout.Assignment] from the store: the Rollout, the machine's entry in it (Target), and the progress that the store
// has (Reported). Progress is the machine's own view, which [Participant.Report] writes to the store.

// task is the machine's part in a rollout. Only its exported fields are saved. BootID is the boot that the rollout asks the machine
// to leave: the machine counts as rebooted once its own boot ID differs.
type task struct {
	rollout.Assignment                  // as it was last read
	Progress           rollout.Progress `json:"progress"`
	BootID             string           `json:"boot_id"`                // the boot before the reboot
	Acted              bool             `json:"acted,omitempty"`        // logind or systemd may have been asked in this attempt
	Began              bool             `json:"began,omitempty"`        // a restart may have a slot, and has not ended
	Ended              string           `json:"ended,omitempty"`        // why the rollout is over; a restored store may not know
	NewPackages        []string         `json:"new_packages,omitempty"` // what an update has installed, until Report compares it
	Relapse            relapse          `json:"relapse,omitzero"`
	Searches           int              `json:"searches,omitempty"`     // how often it has recorded its plan again: see ahead.go
	RepeatedFor        []string         `json:"repeated_for,omitempty"` // the versions for which a canary has updated again

	isCurrent bool      // the last read has found the assignment, or did not need to
	jobError  string    // why the last job of a restart did not get as far as the queue
	stageAt   time.Time // when Stage was last read
	turnSince time.Time // since when no earlier stage makes the machine wait; zero while one does
	release   release   // when the rollout last permitted the machine to go, and its delay from then: see stagger.go

	planToCompare []string   // the planned versions, until they are compared with those of earlier stages
	comparison    comparison // of the plan with the versions that the canaries have run: see ahead.go
	trial         trial      // whether the rollout goes on after this machine is done: see trial.go
	search        search     // a canary's search for versions that later stages want: see ahead.go
}

// isReboot reports whether the task may reboot the machine. That is true of reboots and updates, but not of the restart of a unit.
func (t *task) isReboot() bool { return t.Rollout.Unit == "" }

func (t *task) isReported() bool { return reflect.DeepEqual(t.Reported, t.Progress) }

// hasEnded reports whether the attempt is done or has failed.
func (t *task) hasEnded() bool {
	return t.Progress.State == rollout.Done || t.Progress.State == rollout.Failed
}

// isOver reports whether the machine has nothing more to do or to report.
func (t *task) isOver() bool {
	if t.Began { // a restart may have left a slot
		return false
	}
	switch t.Progress.State {
	case rollout.Done:
		return true
	case rollout.Waiting, rollout.Refused, rollout.Failed:
		return t.Ended != ""
	}
	return false // what was begun is finished, even after the end of the rollout
}

// isExpected reports whether the rollout still counts on the machine: it has neither ended nor skipped the machine.
func (t *task) isExpected() bool { return t.Ended == "" && t.Target.Skipped == nil }

// takesPart is isExpected for a rollout that the store still has.
func (t *task) takesPart() bool { return t.isCurrent && t.isExpected() }

// isOpen reports whether the store has the assignment, and the machine has more to do or to report for it.
func (t *task) isOpen() bool { return t.isCurrent && !t.isOver() }

// HasFailed reports whether an open rollout counts the machine as failed.
func (p *Participant) HasFailed() bool {
	return slices.ContainsFunc(p.Tasks, func(t *task) bool { return t.takesPart() && t.Progress.State == rollout.Failed })
}

// awaitsStage reports whether the machine waits for an earlier stage.
func (t *task) awaitsStage() bool { return t.isOpen() && t.turnSince.IsZero() }

// purpose says what the machine acts for.
func (t *task) purpose() string {
	name := "rollout " + t.Rollout.ID
	if t.Rollout.Update {
		name = "update in " + name
	}
	if t.Rollout.Reason == "" {
		return name
	}
	return name + ": " + line.Of(t.Rollout.Reason, maxWhy)
}

// update replaces the task's assignment with one that was just read from the store. bootID is the machine's current boot.
func (t *task) update(a *rollout.Assignment, bootID string, now time.Time) {
	// A new attempt and the end of a pause permit many machines to go at once. After such a release, each machine waits for its own
	// delay: see stagger.go. The delay is also computed during a pause, because a machine without a delay must read the end of the
	// pause immediately, while the others may wait for their next poll: see watch.go.
	isNewAttempt := t.stageAt.IsZero() || t.Target.Attempt != a.Target.Attempt // or this agent reads the task for the first time
	hasPaused := t.Rollout.Paused != nil || a.Rollout.Paused != nil
	isReleased := isNewAttempt || hasPaused
	t.Assignment, t.isCurrent, t.stageAt = *a, true, now

	// Catch up with the attempt that the operator has asked for. Target.BootID is the boot in which the operator asked, so it comes
	// first. It is empty if the agent did not respond at that time.
	switch {
	case t.Progress.Attempt >= a.Target.Attempt:
	case t.Progress.State == rollout.Done: // the machine recovered before it saw the retry
		t.Progress.Attempt = a.Target.Attempt
	case a.Reported.Attempt == a.Target.Attempt: // the state directory has lost the task, so restore it from the store
		t.Progress, t.BootID, t.Acted = a.Reported, cmp.Or(a.Target.BootID, a.Reported.BootID), !a.Reported.Down.IsZero()
	default:
		t.awaitAttempt(a.Target.Attempt, cmp.Or(a.Target.BootID, bootID), now)
	}
	t.setRelapse(t.Relapse) // a retry has replaced the progress, or the machine was skipped

	// Decide whether it is the machine's turn. a.Target.Stage is the stage of this machine, and a.Stage is the earliest stage that
	// still has pending machines. While a relapse holds the rollout back, a.Stage is -1. That stops all machines but those that
	// have relapsed themselves, or whose update has begun and so has a result.
	isUnderWay := t.hasRelapsed() || t.result() != ""
	passesRelapse := a.Stage < 0 && isUnderWay
	if a.Stage < a.Target.Stage && !passesRelapse {
		t.turnSince = time.Time{}
	} else if t.turnSince.IsZero() {
		t.turnSince, isReleased = now, true
	}

	if isReleased {
		t.release = release{seen: now, delay: a.JoinDelay()}
	}
}

// awaitAttempt forgets what the machine has done for the task, and makes it wait to begin the given attempt.
func (t *task) awaitAttempt(attempt int, bootID string, now time.Time) {
	t.Progress = rollout.Progress{Attempt: attempt, State: rollout.Waiting, Waiting: now.UTC()}
	t.BootID, t.Acted = bootID, false
	t.NewPackages = nil
	t.search.wanted = nil
}

const (
	tasksFile = "rollouts" // in the state directory: a taskList
	maxTasks  = 500        // keeps the file below its limit
)

// taskList has the tasks of the machine, oldest first. The age of an update counts from its start on this machine.
type taskList struct {
	Tasks    []*task `json:"tasks"`
	Revision int64   `json:"revision"` // the store's revision at the last read; it is saved only when the tasks change

	damage error  // why the file cannot be read; then the machine may have acted for any rollout
	saved  string // the JSON of the tasks that the file has
}

func (l *taskList) load(dir statedir.Dir) {
	*l = taskList{}
	_, err := dir.ReadJSON(tasksFile, l)
	if err == nil && slices.Contains(l.Tasks, nil) {
		err = fmt.Errorf("agent: %s: a task is empty", tasksFile)
	}
	if err != nil {
		*l = taskList{damage: err}
	}
	l.saved = encode(l.Tasks)
}

// save makes the tasks durable, if they have changed.
func (l *taskList) save(dir statedir.Dir) error {
	tasks := encode(l.Tasks)
	if tasks == l.saved || l.damage != nil {
		return l.damage
	}
	if err := dir.Write(tasksFile, encode(l)+"\n"); err != nil {
		return err
	}
	l.saved = tasks
	return nil
}

func encode(value any) string {
	b, _ := json.Marshal(value) // only a time out of range could fail, and all come from JSON or the clock
	return string(b)
}

func (l *taskList) find(id string) *task {
	if i := slices.IndexFunc(l.Tasks, func(t *task) bool { return t.Rollout.ID == id }); i >= 0 {
		return l.Tasks[i]
	}
	return nil
}

// filter returns the tasks that pass a test.
func (l *taskList) filter(passes func(*task) bool) []*task {
	return slices.DeleteFunc(slices.Clone(l.Tasks), func(t *task) bool { return !passes(t) })
}

// observe notes the revision of the store. If that is lower than before, the store was restored from a backup, which ends all
// rollouts. A restore usually shows as a new epoch, the store's ID for its history. This check finds one that has kept the epoch.
func (l *taskList) observe(revision int64) {
	if revision < l.Revision {
		for _, t := range l.Tasks {
			t.Ended, t.isCurrent = cmp.Or(t.Ended, "the store was restored since it was started"), false
		}
	}
	l.Revision = revision
}

// prune forgets tasks that the store no longer has. It keeps each until its rollout expires, because a restore of the store could
// bring the rollout back, and the machine must not act for it twice.
func (l *taskList) prune(now time.Time) {
	l.Tasks = slices.DeleteFunc(l.Tasks, func(t *task) bool { return !t.isCurrent && !t.Began && now.After(t.Rollout.Expires) })

	// If there are still too many, the oldest go, and those first that the store no longer has.
	for len(l.Tasks) > maxTasks {
		i := max(0, slices.IndexFunc(l.Tasks, func(t *task) bool { return !t.isCurrent }))
		l.Tasks = slices.Delete(l.Tasks, i, i+1)
	}
}
