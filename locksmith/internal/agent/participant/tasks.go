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

// This file has the tasks, and the file in the state directory that keeps them across restarts of the agent and reboots.

// task is the machine's part in a rollout.
type task struct {
	rollout.Assignment                  // as it was last read
	Progress           rollout.Progress `json:"progress"`
	BootID             string           `json:"boot_id"`                // that a reboot must end
	Acted              bool             `json:"acted,omitempty"`        // logind or systemd may have been asked in this attempt
	Began              bool             `json:"began,omitempty"`        // a restart may have a slot, and has not ended
	Ended              string           `json:"ended,omitempty"`        // why the rollout is over; a restored store may not know
	NewPackages        []string         `json:"new_packages,omitempty"` // of an update, until they are compared with those of earlier stages
	Relapse            relapse          `json:"relapse,omitzero"`
	Searches           int              `json:"searches,omitempty"`     // how often it has recorded again: see ahead.go
	RepeatedFor        []string         `json:"repeated_for,omitempty"` // the wanted versions for which it has updated again

	isCurrent bool      // the last read has found the assignment, or did not need to
	jobError  string    // why the last job of a restart did not get as far as the queue
	stageAt   time.Time // when Stage was last read
	turnSince time.Time // since when no earlier stage is pending; zero: one is
	release   release   // the last one

	planToCompare []string // the planned versions, until they are compared with those of earlier stages
	comparison    comparison
	trial         trial
	search        search
}

// isReboot reports whether the task may reboot the machine. An update may.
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

// update takes over what the store says now.
func (t *task) update(a *rollout.Assignment, bootID string, now time.Time) {
	// Some news lets many machines go at once, so each then waits for its own delay: see stagger.go. In a pause, the delay
	// tells who must hear of its end immediately.
	isNewAttempt := t.stageAt.IsZero() || t.Target.Attempt != a.Target.Attempt // for this agent
	hasPaused := t.Rollout.Paused != nil || a.Rollout.Paused != nil
	isReleased := isNewAttempt || hasPaused
	t.Assignment, t.isCurrent, t.stageAt = *a, true, now

	// Catch up with the attempt that the operator has asked for.
	switch {
	case t.Progress.Attempt >= a.Target.Attempt:
	case t.Progress.State == rollout.Done: // the machine recovered before it saw the retry
		t.Progress.Attempt = a.Target.Attempt
	case a.Reported.Attempt == a.Target.Attempt: // the state directory has lost the task
		t.Progress, t.BootID, t.Acted = a.Reported, cmp.Or(a.Target.BootID, a.Reported.BootID), !a.Reported.Down.IsZero()
	default:
		t.awaitAttempt(a.Target.Attempt, cmp.Or(a.Target.BootID, bootID), now)
	}
	t.setRelapse(t.Relapse) // a retry has replaced the progress, or the machine was skipped

	// The machine waits for earlier stages. A relapse shows as stage -1, and stops all machines but those that have an
	// update to finish or to repair.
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

// awaitAttempt forgets what the machine has done for the task.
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
	Revision int64   `json:"revision"` // the highest of the store; it is saved only with a change of the tasks

	damage error  // why the file cannot be read; then the machine may have acted for any rollout
	saved  string // the tasks in the file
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
	b, _ := json.Marshal(value) // the times were decoded from JSON, or are of the present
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

// observe notes the revision of the store. A lower one than before shows a restore that has kept the epoch.
func (l *taskList) observe(revision int64) {
	if revision < l.Revision {
		for _, t := range l.Tasks {
			t.Ended, t.isCurrent = cmp.Or(t.Ended, "the store was restored since it was started"), false
		}
	}
	l.Revision = revision
}

// prune forgets tasks that the store no longer has, once a restore could not revive them.
func (l *taskList) prune(now time.Time) {
	l.Tasks = slices.DeleteFunc(l.Tasks, func(t *task) bool { return !t.isCurrent && !t.Began && now.After(t.Rollout.Expires) })

	// If there are still too many, the oldest go, and those first that the store no longer has.
	for len(l.Tasks) > maxTasks {
		i := max(0, slices.IndexFunc(l.Tasks, func(t *task) bool { return !t.isCurrent }))
		l.Tasks = slices.Delete(l.Tasks, i, i+1)
	}
}
