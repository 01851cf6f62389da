package rollout

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// Binds reports whether the rollout keeps its machines from all automatic reboots, and why. Only a person ends a pause: it
// outlasts the expiry, and a restore of the store.
func (r *Rollout) Binds(now time.Time) (reason.Reason, bool) {
	why, binds := r.bindsIfPending(now)
	return why, binds && r.Pending > 0
}

// bindsIfPending is Binds for a record whose pending machines have not been counted.
func (r *Rollout) bindsIfPending(now time.Time) (reason.Reason, bool) {
	switch hasEnded := r.Ended(now) != ""; {
	case r.Unit != "", r.Canceled != nil:
	case r.Paused != nil && hasEnded:
		return reason.Reason{Code: reason.RolloutExpired, Subject: r.ID}, true
	case r.Paused != nil:
		return reason.Reason{Code: reason.RolloutPaused, Subject: r.ID}, true
	case now.Before(r.NotBefore) && !hasEnded:
		return reason.Reason{Code: reason.RolloutScheduled, Subject: r.ID, Until: r.NotBefore}, true
	}
	return reason.Reason{}, false
}

// AwaitsCancel reports whether the rollout has ended while it was paused, and still binds its machines.
func (r *Rollout) AwaitsCancel(now time.Time) bool {
	why, binds := r.Binds(now)
	return binds && why.Code == reason.RolloutExpired
}

// IsInEffect reports whether the rollout may still make a machine act, or keeps one from it.
func (r *Rollout) IsInEffect(now time.Time) bool { return r.IsActive(now) || r.AwaitsCancel(now) }

// Binding returns a reason for each rollout that binds a machine, the longest wait first. It is linearizable. A user who may not
// read rollouts gets none: agents of earlier releases did not need that permission.
func (s *Store) Binding(ctx context.Context, machine slots.Record, now time.Time) (reason.List, error) {
	l, err := s.list(ctx, s.records(machine.Group))
	if errors.Is(err, rpctypes.ErrPermissionDenied) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var all reason.List
	for _, r := range l.rollouts {
		why, binds := r.bindsIfPending(now)
		if !binds {
			continue
		}
		resp, err := s.read(ctx,
			clientv3.OpGet(s.pending(r.ID), clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithLimit(1)),
			clientv3.OpGet(s.targets(r.ID)+(&Target{ID: machine.ID}).path(), clientv3.WithPrefix()))
		if err != nil {
			return nil, err
		}
		if first(resp, 0) != nil && includes(found(resp, 1), &machine) {
			all = append(all, why)
		}
	}
	slices.SortStableFunc(all, longestFirst)
	return all, nil
}

// includes reports whether one of the targets with a machine's id is that machine, and takes part. A damaged one may be.
func includes(targets []*mvccpb.KeyValue, machine *slots.Record) bool {
	return slices.ContainsFunc(targets, func(kv *mvccpb.KeyValue) bool {
		var t Target
		return decode(kv, &t) != nil || t.LeftOut == "" && t.Skipped == nil && slots.MayBeSameHost(t.Hostname, machine.Hostname)
	})
}

// longestFirst orders reasons by their end. Those without one come first.
func longestFirst(a, b reason.Reason) int {
	if a.Until.IsZero() || b.Until.IsZero() {
		return a.Until.Compare(b.Until)
	}
	return b.Until.Compare(a.Until)
}
