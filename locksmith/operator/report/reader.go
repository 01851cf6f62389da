package report

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/storeerr"
)

// This file reads from the store what a report needs: the fleet, the rollout, and the history that tells how long a reboot takes.

// Reader reads the reports of the rollouts below one prefix.
type Reader struct {
	client *clientv3.Client
	prefix string
	store  *rollout.Store
	dryRun bool
}

// NewReader returns a reader, given the prefix of the slots.
func NewReader(c *clientv3.Client, prefix string) *Reader {
	return &Reader{client: c, prefix: prefix, store: rollout.NewStore(c, prefix)}
}

// KnowingUsers returns a reader that is told whether the store authenticates its clients, and so does not ask the store. It is for a
// client inside a member of the store, which can only access keys.
func (rd *Reader) KnowingUsers(has bool) *Reader {
	return &Reader{rd.client, rd.prefix, rd.store.KnowingUsers(has), rd.dryRun}
}

// DryRun returns a reader whose [Reader.Store] checks changes as usual, but writes nothing.
func (rd *Reader) DryRun() *Reader { return &Reader{rd.client, rd.prefix, rd.store.DryRun(), true} }

// IsDryRun reports whether the reader came from DryRun.
func (rd *Reader) IsDryRun() bool { return rd.dryRun }

// Client returns the client through which the reader reads.
func (rd *Reader) Client() *clientv3.Client { return rd.client }

// Store returns the store of the rollouts.
func (rd *Reader) Store() *rollout.Store { return rd.store }

// Fleet reads the slots and the machines of all groups.
func (rd *Reader) Fleet(ctx context.Context) (*slots.Snapshot, error) {
	return slots.NewFleet(rd.client, rd.prefix).Snapshot(ctx)
}

// View reads the fleet, and the rollout r with its machines and their progress.
func (rd *Reader) View(ctx context.Context, r *rollout.Rollout) (*rollout.View, *slots.Snapshot, error) {
	fleet, err := rd.Fleet(ctx)
	if err != nil {
		return nil, nil, err
	}
	v, err := rd.store.Read(ctx, r, fleet)
	return v, fleet, err
}

// Read returns the report of a rollout as it is now.
func (rd *Reader) Read(ctx context.Context, r *rollout.Rollout) (*Report, error) {
	v, fleet, err := rd.View(ctx, r)
	if err != nil {
		return nil, err
	}
	return rd.Of(ctx, v, fleet, time.Now())
}

// ReadWith is Read for a caller that has just read the fleet.
func (rd *Reader) ReadWith(ctx context.Context, r *rollout.Rollout, fleet *slots.Snapshot, now time.Time) (*Report, error) {
	v, err := rd.store.Read(ctx, r, fleet)
	if err != nil {
		return nil, err
	}
	return rd.Of(ctx, v, fleet, now)
}

// Of calls the function [Of] with the time that a machine usually holds its slot, which it reads from the history. If the history
// cannot be read, the report only lacks the expected times.
func (rd *Reader) Of(ctx context.Context, v *rollout.View, fleet *slots.Snapshot, now time.Time) (*Report, error) {
	g, err := slots.NewGroup(rd.client, rd.prefix, SlotGroup(&v.Rollout))
	if err != nil {
		return nil, err
	}
	usual, _ := plan.ReadUsual(ctx, g) // 0 after an error, which must not hide that a rollout has started
	return Of(v, fleet, usual, now), nil
}

// List returns the rollouts of a group or, with "", of all groups, the newest first.
func (rd *Reader) List(ctx context.Context, group string) ([]Brief, error) {
	all, err := rd.store.List(ctx, group)
	if err != nil {
		return nil, err
	}
	var fleet *slots.Snapshot
	briefs, now := []Brief{}, time.Now()
	for _, r := range slices.Backward(all) {
		if !r.IsActive(now) {
			briefs = append(briefs, briefOf(r, now))
			continue
		}
		if fleet == nil {
			if fleet, err = rd.Fleet(ctx); err != nil {
				return nil, err
			}
		}
		report, err := rd.ReadWith(ctx, r, fleet, now)
		if _, isDamaged := errors.AsType[*slots.DamagedError](err); isDamaged { // the list must show what to cancel
			report = &Report{Brief: briefOf(r, now)}
		} else if err != nil {
			return nil, err
		}
		briefs = append(briefs, report.Brief)
	}
	return briefs, nil
}

// InEffect returns the rollouts of a group that may still make machines act, or keep them from it, the oldest first.
func (rd *Reader) InEffect(ctx context.Context, group string, now time.Time) ([]*rollout.Rollout, error) {
	all, err := rd.store.List(ctx, group)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(all, func(r *rollout.Rollout) bool { return !r.IsInEffect(now) }), nil
}

// Plan returns the plan of a group as [plan.Read] does, and adds the group's rollouts and the FleetLock clients that were refused a
// slot. A user who may not read those gets the plan without them.
func (rd *Reader) Plan(ctx context.Context, g *slots.Group) (*plan.Plan, error) {
	fleet, err := g.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	return rd.PlanWith(ctx, g.Name(), fleet, time.Now())
}

// PlanWith is [Reader.Plan] for a caller that has just read the fleet.
func (rd *Reader) PlanWith(ctx context.Context, group string, fleet *slots.Snapshot, now time.Time) (*plan.Plan, error) {
	open, err := rd.InEffect(ctx, group, now)
	if err != nil && !storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		return nil, err
	}
	p := plan.Of(fleet, group, now)
	for _, r := range open {
		why, _ := r.Binds(now)
		p.Rollouts = append(p.Rollouts, plan.OpenRollout{ID: r.ID, Action: r.Action(), Binds: why})
	}

	g, err := slots.NewGroup(rd.client, rd.prefix, group)
	if err != nil {
		return nil, err
	}
	p.RefusedClients, err = g.RefusedClients(ctx, now)
	if err != nil && !storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		return nil, err
	}
	return p, nil
}
