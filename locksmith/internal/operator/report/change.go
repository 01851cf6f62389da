package report

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/operator/plan"
	"github.com/coordd/coordd/locksmith/internal/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// Start starts a rollout, and returns its first report. After a dry run the report has no ID. Nor has it one if all machines run
// the wanted kernel, or need no reboot: that is no error, so that a script can run twice.
func (rd *Reader) Start(ctx context.Context, q rollout.Request) (*Report, error) {
	fleet, err := rd.Fleet(ctx)
	if err != nil {
		return nil, err
	}
	now := time.Now()
	if err := rd.checkEarlierAgents(ctx, q, fleet, now); err != nil {
		return nil, err
	}
	v, err := rd.store.Start(ctx, q, fleet, now)
	if errors.Is(err, rollout.ErrNothingToDo) {
		r := Of(&rollout.View{Rollout: rollout.Rollout{Group: q.Group, Kernel: q.Kernel, Needed: q.Needed, Started: now.UTC(), Expires: now.UTC()}}, fleet, 0, now)
		r.Summary = err.Error()
		return r, nil
	}
	if err != nil {
		return nil, err
	}
	if rd.dryRun {
		v.ID = ""
	}
	r, err := rd.Of(ctx, v, fleet, now)
	if err != nil {
		return nil, err
	}
	r.Caveats = rd.rolloutCaveats(ctx, v, fleet, now)
	r.Warnings = append(r.Warnings, startWarnings(v, fleet)...)
	r.Warnings = append(r.Warnings, plan.Of(fleet, v.Group, now).HealthWarnings()...)
	return r, nil
}

// startWarnings says where a new rollout may not do what its operator expects.
func startWarnings(v *rollout.View, fleet *slots.Snapshot) (warnings []string) {
	senders := sendersOf(fleet.Groups[v.Group])
	if len(senders) == 0 { // those of other groups stand in
		senders = sendersOf(slices.Collect(maps.Values(fleet.Groups))...)
	}
	switch len(senders) {
	case 0:
		warnings = append(warnings, "nobody gets a message: no agent has a webhook")
	case 1:
		warnings = append(warnings, "only "+senders[0]+" sends this group's messages: give a second agent the webhook")
	}
	if v.Unit != "" {
		group := unitname.Group(v.Unit)
		own, home := fleet.Rules(group).Group.MaxOr(slots.DefaultMax), fleet.Rules(v.Group).Group.MaxOr(slots.DefaultMax)
		if own < min(home, v.Machines) {
			warnings = append(warnings, fmt.Sprintf("%s has its own limit of %d; to restart it on %d machines at once, run: locksmithctl --group %s set-max %d",
				v.Unit, own, home, word(group), home))
		}
	}
	if warning := canaryWarning(v, fleet.Groups[v.Group]); warning != "" {
		warnings = append(warnings, warning)
	}
	return append(warnings, plan.SharedMembersOf(fleet).Warnings()...)
}

// canaryWarning says that a rollout passes a canary which would otherwise go first, or is "".
func canaryWarning(v *rollout.View, g *slots.GroupView) string {
	participants := v.Participants()
	for _, a := range g.Agents {
		switch name := cmp.Or(a.Hostname, a.ID); {
		case participants.Get(a.Identity()) != nil:
		case v.Update && a.Stage < v.FirstStage:
			return "no canary tries the packages first: " + name + " is of an earlier stage, but not in the rollout"
		case v.Unit == "" && a.Stage < v.LastStage && g.Policy.RolloutsOnly && a.NeedsReboot():
			return name + " is of an earlier stage and needs a reboot, but is not in the rollout: it does not go first"
		}
	}
	return ""
}

// isEarlier reports whether an agent knows neither updates nor the policy rollouts_only.
func isEarlier(a slots.Status) bool { return a.Rollouts == nil || !a.Rollouts.KnowsUpdates }

func sendersOf(groups ...*slots.GroupView) (names []string) {
	for _, g := range groups {
		for _, a := range g.Agents {
			if a.Notifies {
				names = append(names, cmp.Or(a.Hostname, a.ID))
			}
		}
	}
	return names
}

// Change is the result of a retry or a skip.
type Change struct {
	ID       string     `json:"id"`
	Group    string     `json:"group"`
	Machines []string   `json:"machines"`
	Slots    []KeptSlot `json:"slots,omitempty"`
	Warnings []string   `json:"warnings,omitempty"`
}

// KeptSlot is the slot of a machine that has failed or is down. No change of a rollout releases it.
type KeptSlot struct {
	Machine string `json:"machine"`
	Command string `json:"command"` // that releases it

	servesRetry bool
}

// servesRetry reports whether a retry goes on with a slot that an earlier attempt has kept. That holds for a restart, an update
// and a drain.
func servesRetry(r *rollout.Rollout, kept *slots.Record) bool {
	return kept.Group == slotGroup(r) && (r.Unit != "" || r.Update && kept.Updated || plan.IsUndone(kept))
}

// keptSlots returns those slots of some machines of a rollout.
func keptSlots(r *rollout.Rollout, machines []rollout.Machine, fleet *slots.Snapshot) (kept []KeptSlot) {
	holders := machine.Index[*slots.Record]{}
	for _, h := range fleet.Holders() {
		if h.Group == slotGroup(r) {
			holders.Set(h.Identity(), &h)
		}
	}
	for _, m := range machines {
		if h := holders.Get(m.Identity()); h != nil && (h.Failed != "" || h.Phase == slots.Verifying || h.Phase == slots.Updating || m.Progress.State == rollout.Down) {
			kept = append(kept, KeptSlot{m.Name(), unlock(h), servesRetry(r, h)})
		}
	}
	return kept
}

// Retry is [rollout.Store.Retry] for the machines with these names or, without names, for those that have failed.
func (rd *Reader) Retry(ctx context.Context, r *rollout.Rollout, names []string) (*Change, error) {
	v, fleet, err := rd.View(ctx, r)
	if err != nil {
		return nil, err
	}
	machines, err := v.ToRetry(names...)
	if err != nil {
		return nil, err
	}
	c := changeOf(r, machines)
	c.Slots = slices.DeleteFunc(keptSlots(r, machines, fleet), func(s KeptSlot) bool { return s.servesRetry })
	c.Warnings = slices.Concat(failedPackages(v, machines), plan.Of(fleet, r.Group, time.Now()).HealthWarnings())
	if v.Pending == 0 {
		c.Warnings = append(c.Warnings, "the rollout was done, and is open again")
	}
	if err := refuseEarlierAgents(v, machines, fleet); err != nil {
		return nil, err
	}
	return c, rd.store.Retry(ctx, v, machines, time.Now())
}

// Skip is [rollout.Store.Skip] for the machines with these names.
func (rd *Reader) Skip(ctx context.Context, r *rollout.Rollout, names []string, d rollout.Decision) (*Change, error) {
	v, fleet, err := rd.View(ctx, r)
	if err != nil {
		return nil, err
	}
	machines, err := v.Named(names...)
	if err != nil {
		return nil, err
	}
	c := changeOf(r, machines)
	c.Slots, c.Warnings = keptSlots(r, machines, fleet), failedPackages(v, machines)
	for _, m := range machines {
		if r.Unit == "" && m.Progress.State == rollout.Down && m.Stage < v.Targets[len(v.Targets)-1].Stage {
			c.Warnings = append(c.Warnings, "later stages wait until "+m.Name()+" is back. If it is lost, unlock it and run: "+forget(r.Group, m.Name()))
		}
	}
	skipped := machine.Index[bool]{}
	for _, m := range machines {
		skipped.Set(m.Identity(), true)
	}
	for _, m := range plan.Of(fleet, r.Group, d.At).Machines {
		if m.IsBroken() && m.Down && skipped.Get(m.Identity()) {
			c.Warnings = append(c.Warnings, StillCounts(r.Group, &m))
		}
	}
	return c, rd.store.Skip(ctx, v, machines, d)
}

// failedPackages warns that the rest of a rollout may get the packages with which some of its machines have failed.
// What a machine will install is not known before it does.
func failedPackages(v *rollout.View, machines []rollout.Machine) (warnings []string) {
	for _, m := range machines {
		if u := m.Progress.Update; u.Result == rollout.UpdateFailed && u.Packages != nil && u.Packages.Count > 0 && v.Pending > len(machines) {
			warnings = append(warnings, fmt.Sprintf("%s has failed with %s. The other machines will get what the repositories have, "+
				"whatever you have rolled back or held on %[1]s. To stop them, run: locksmithctl rollout pause %[3]s", m.Name(), u.Packages, v.ID))
		}
	}
	return warnings
}

func changeOf(r *rollout.Rollout, machines []rollout.Machine) *Change {
	c := &Change{ID: r.ID, Group: r.Group}
	for _, m := range machines {
		c.Machines = append(c.Machines, m.Name())
	}
	return c
}
