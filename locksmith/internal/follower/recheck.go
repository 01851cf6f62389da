package follower

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/restart"
	"github.com/coordd/coordd/locksmith/internal/rollout"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
)

// rechecks has one entry for each slot that a failed restart keeps on this machine, with or without a rollout.
type rechecks []*restart.Recheck

// FindFailedRestarts takes all slots with the machine's id, and picks those that [Follower.Recheck] looks after.
func (f *Follower) FindFailedRestarts(held []*slots.Slot) {
	var found rechecks
	for _, slot := range held {
		if f.Units == nil || !f.isOwnFailedRestart(&slot.Record) {
			continue
		}
		r := &restart.Recheck{}
		for _, known := range f.rechecks {
			if known.Slot.Fence() == slot.Fence() {
				r = known
			}
		}
		r.Slot = slot
		found = append(found, r)
	}
	f.rechecks = found
}

// isOwnFailedRestart keeps the agent from commenting on a clone's slot. A release needs more: see [restart.Recheck].
func (f *Follower) isOwnFailedRestart(r *slots.Record) bool {
	if r.TakenBy != slots.TakenByRestart || r.Failed == "" || r.BootID == "" {
		return false
	}
	isItsBoot := func(id string) bool { return strings.HasPrefix(id, r.BootID) } // agents append their soft reboots
	if isItsBoot(f.BootID) {
		return true
	}
	return slots.SameHost(r.Hostname, f.Self.Hostname) && slices.ContainsFunc(f.Journal.Boots, isItsBoot)
}

// Recheck checks the units of failed restarts once, and releases the slots of those that are healthy again.
func (f *Follower) Recheck(ctx context.Context, now time.Time) {
	if f.Group == nil {
		f.rechecks = nil
	}
	if len(f.rechecks) == 0 || (f.job != nil && f.job.isAllowed) { // the job's result would overwrite the task's
		return
	}
	agent := restart.Agent{
		Host: f.Units, Candidates: f.Candidates, StableFor: f.Settings.Health.StableFor,
		Health: f.Machine.Health, InStore: f.InStore,
		OnHealthy: func(id string) { f.finishRepaired(id, now) },
	}
	var failed error
	for _, r := range f.rechecks {
		unit := r.Slot.Record.RestartedUnit()
		failed = errors.Join(failed, r.Step(ctx, agent, now))
		if r.Slot == nil {
			f.Log.Info("the unit is healthy after its failed restart; the slot is released", "unit", unit)
		}
	}
	f.Warn("cannot recheck a failed restart", failed)
	f.rechecks = f.rechecks.remaining()
}

// remaining returns the entries that have a slot of their own to release.
func (all rechecks) remaining() (left rechecks) {
	for _, r := range all {
		covers := func(other *restart.Recheck) bool { return other.Covers(r.Slot) }
		if r.Slot != nil && !slices.ContainsFunc(all, covers) {
			left = append(left, r)
		}
	}
	return left
}

// finishRepaired completes the task of a rollout whose restart had failed, unless an operator has retried it since.
func (f *Follower) finishRepaired(rolloutID string, now time.Time) {
	if t := f.find(rolloutID); t != nil && t.Acted && !t.isOver() {
		f.progress(t, rollout.Done, now)
		f.saveTasks()
	}
}

// RecheckNotes tells operators why failed restarts still have their slots.
func (f *Follower) RecheckNotes() (notes []string) {
	for _, r := range f.rechecks.remaining() {
		notes = append(notes, line.Of(r.Note, maxWhy))
	}
	return notes
}
