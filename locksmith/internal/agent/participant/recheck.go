package participant

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/restart"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// A failed restart keeps its slot, so that no other machine restarts the same unit. If an operator then repairs the unit by
// hand, no restart is running that could release the slot. So the agent keeps checking such units: see [restart.Recheck].

// rechecks has one entry for each slot that a failed restart keeps on this machine, with or without a rollout.
type rechecks []*restart.Recheck

// LastKeptRestart returns when a restart on this machine has last ended without releasing its slot, or zero.
func (p *Participant) LastKeptRestart() time.Time {
	if p.Units == nil {
		return time.Time{}
	}
	return restart.LastKept(p.Units)
}

// FindFailedRestarts is given all slots that have the machine's id. It remembers those that a failed restart on this machine has
// kept, for [Participant.Recheck].
func (p *Participant) FindFailedRestarts(held []*slots.Slot) {
	var found rechecks
	for _, slot := range held {
		canCheck := p.Units != nil && p.isOwnRestart(&slot.Record)
		if !canCheck || !restart.HasEnded(p.Units, slot) {
			continue
		}
		r := &restart.Recheck{}
		for _, known := range p.rechecks {
			if known.Slot.Fence() == slot.Fence() {
				r = known
			}
		}
		r.Slot = slot
		found = append(found, r)
	}
	p.rechecks = found
}

// isOwnRestart reports whether a restart on this machine has taken a slot, and not one on a clone with the same id. That is enough
// to report on the slot. To release it, [restart.Recheck] needs more proof.
func (p *Participant) isOwnRestart(r *slots.Record) bool {
	if r.TakenBy != slots.TakenByRestart || r.BootID == "" {
		return false
	}
	isItsBoot := func(id string) bool { return strings.HasPrefix(id, r.BootID) } // an agent's boot ID has a suffix after a soft reboot
	isOfEarlierBoot := slots.SameHost(r.Hostname, p.Self.Hostname) && slices.ContainsFunc(p.Journal.Boots, isItsBoot)
	return isItsBoot(p.BootID) || isOfEarlierBoot
}

// Recheck checks the units of failed restarts once, and releases the slots of those that are healthy again.
func (p *Participant) Recheck(ctx context.Context, now time.Time) {
	if p.Group == nil {
		p.rechecks = nil
	}
	isRestarting := p.job != nil && p.job.isAllowed
	if len(p.rechecks) == 0 || isRestarting { // the result of the running job would overwrite what a recheck reports
		return
	}

	agent := restart.Agent{
		Host: p.Units, Candidates: p.Candidates, StableFor: p.Settings.Health.StableFor,
		Health: p.Machine.Health, InStore: p.InStore,
		OnHealthy: func(id string) { p.finishRepaired(id, now) },
	}
	var failed error
	for _, r := range p.rechecks {
		unit := r.Slot.Record.RestartedUnit()
		failed = errors.Join(failed, r.Step(ctx, agent, now))
		if r.Slot == nil {
			p.Log.Info("the unit is healthy after its failed restart; the slot is released", "unit", unit)
		}
	}
	p.Warn("cannot recheck a failed restart", failed)
	p.rechecks = p.rechecks.remaining()
}

// remaining returns the entries that have a slot of their own to release.
func (all rechecks) remaining() rechecks {
	return slices.DeleteFunc(slices.Clone(all), func(r *restart.Recheck) bool {
		covers := func(other *restart.Recheck) bool { return other.Covers(r.Slot) }
		return r.Slot == nil || slices.ContainsFunc(all, covers)
	})
}

// finishRepaired completes the task of a rollout whose restart had failed, unless an operator has retried it since.
func (p *Participant) finishRepaired(rolloutID string, now time.Time) {
	if t := p.find(rolloutID); t != nil && t.Acted && !t.isOver() {
		p.progress(t, rollout.Done, now)
		p.saveTasks()
	}
}

// RecheckNotes tells operators why failed restarts still have their slots.
func (p *Participant) RecheckNotes() (notes []string) {
	for _, r := range p.rechecks.remaining() {
		if r.Note != "" {
			notes = append(notes, line.Of(r.Note, maxWhy))
		}
	}
	return notes
}
