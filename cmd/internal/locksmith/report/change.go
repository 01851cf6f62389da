package report

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/coordd/coordd/cmd/internal/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// Start starts a rollout, and returns its first report. After a dry run the report has no ID. Nor has it one if all machines run
// the wanted kernel: that is no error, so that a script can run twice.
func (rd *Reader) Start(ctx context.Context, q rollout.Request, dryRun bool) (*Report, error) {
	fleet, err := rd.Fleet(ctx)
	if err != nil {
		return nil, err
	}
	store, now := rd.store, time.Now()
	if dryRun {
		store = store.DryRun()
	}
	v, err := store.Start(ctx, q, fleet, now)
	if errors.Is(err, rollout.ErrNothingToDo) {
		r := Of(&rollout.View{Rollout: rollout.Rollout{Group: q.Group, Kernel: q.Kernel, Started: now.UTC(), Expires: now.UTC()}}, fleet, 0, now)
		r.Summary = err.Error()
		return r, nil
	}
	if err != nil {
		return nil, err
	}
	if dryRun {
		v.ID = ""
	}
	r, err := rd.Of(ctx, v, fleet, now)
	if err != nil {
		return nil, err
	}
	r.Warnings = startWarnings(v, fleet)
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
		warnings = append(warnings, "only "+senders[0]+" has a webhook: nobody gets a message while it is down")
	}
	return warnings
}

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
}

// KeptSlot is a slot that neither a retry nor a skip has released.
type KeptSlot struct {
	Machine string `json:"machine"`
	Command string `json:"command"` // that releases it
}

// Change reads a rollout, and calls a function that changes some of its machines and returns them.
func (rd *Reader) Change(ctx context.Context, r *rollout.Rollout, change func(*rollout.View) ([]rollout.Machine, error)) (*Change, error) {
	fleet, err := rd.Fleet(ctx)
	if err != nil {
		return nil, err
	}
	v, err := rd.store.Read(ctx, r, fleet)
	if err != nil {
		return nil, err
	}
	machines, err := change(v)
	if err != nil {
		return nil, err
	}
	c, holders := &Change{ID: r.ID, Group: r.Group}, fleet.Holders()
	for _, m := range machines {
		c.Machines = append(c.Machines, m.Name())
		i := slices.IndexFunc(holders, func(h slots.Record) bool {
			return h.Group == slotGroup(r) && key(h.ID, h.Hostname) == key(m.ID, m.Hostname)
		})
		if i >= 0 && (holders[i].Failed != "" || m.Progress.State == rollout.Down) { // others release theirs
			c.Slots = append(c.Slots, KeptSlot{m.Name(), unlock(&holders[i])})
		}
	}
	return c, nil
}
