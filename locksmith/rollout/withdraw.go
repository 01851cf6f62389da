package rollout

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
)

// A rollout does not wait for an absent machine that is forgotten before its turn. The transaction that takes the machine off the
// list also withdraws it: it deletes the machine's pending key. Unlike a skip, that needs no operator's permission, so the monitor
// can do it, and the machine can undo it. If it returns while the rollout is active, it writes its key again and takes part.

// Withdraw is the [slots.Withdrawal] for the rollouts of this store. A user who may not read rollouts withdraws nothing.
func (s *Store) Withdraw(ctx context.Context, m *slots.Machine, now time.Time) (conditions []clientv3.Cmp, ops []clientv3.Op, err error) {
	assignments, revision, err := s.AssignmentsOf(ctx, m)
	if storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		return nil, nil, nil
	}
	if err != nil {
		return nil, nil, err
	}

	// Each start, skip and retry changes a record of the group.
	conditions = append(conditions, clientv3.Compare(clientv3.ModRevision(s.records(m.Group)), "<", revision+1).WithPrefix())
	for _, a := range assignments {
		if !a.IsAwaited(now) {
			continue
		}
		mayGo, err := s.mayWithdraw(ctx, &a)
		if err != nil {
			return nil, nil, err
		}
		if mayGo {
			conditions = append(conditions, unchanged(s.progress(a.Rollout.ID)+a.Target.path(), a.reported))
			ops = append(ops, clientv3.OpDelete(s.pendingKey(a.Rollout.ID, &a.Target)))
		}
	}
	return conditions, ops, nil
}

// AssignmentsOf returns the parts that a listed machine has in the rollouts of its group, and a revision from before the read.
func (s *Store) AssignmentsOf(ctx context.Context, m *slots.Machine) ([]Assignment, int64, error) {
	return s.Inbox(m.Group).Read(ctx, func(string) *Target { return &Target{ID: m.ID, Hostname: m.Hostname, Stage: m.Stage} })
}

// IsAwaited reports whether the rollout is active, and cannot be done without the machine.
func (a *Assignment) IsAwaited(now time.Time) bool {
	isOut := a.isWithdrawn || a.Target.Skipped != nil
	return a.Rollout.IsActive(now) && !isOut && a.Reported.State != Done
}

// mayWithdraw reads what [View.MayWithdraw] needs, and asks it.
func (s *Store) mayWithdraw(ctx context.Context, a *Assignment) (bool, error) {
	m := &Machine{Target: a.Target, Progress: a.Reported}
	if m.Stage == a.Rollout.LastStage { // nobody follows it, so the other machines do not matter
		return (&View{Rollout: a.Rollout}).MayWithdraw(m, nil), nil
	}

	v, err := s.Read(ctx, &a.Rollout, nil)
	if _, isDamaged := errors.AsType[*slots.DamagedError](err); isDamaged {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	fleet, err := slots.NewFleet(s.client, s.prefix).Snapshot(ctx)
	if err != nil {
		return false, err
	}
	return v.MayWithdraw(m, v.Distributions(fleet)), nil
}

// Distributions returns the distribution of each listed machine of the rollout's group.
func (r *Rollout) Distributions(fleet *slots.Snapshot) machine.Index[string] {
	all := machine.Index[string]{}
	if group := fleet.Groups[r.Group]; group != nil {
		for _, m := range group.Machines {
			all.Set(m.Identity(), m.Distribution)
		}
	}
	return all
}

// MayWithdraw reports whether the rollout can go on without an absent machine, although no operator has skipped it. It cannot if the
// machine has begun, because the rollout may have broken it. Nor can it if a later stage would then have no canary of the machine's
// distribution.
func (v *View) MayWithdraw(m *Machine, distributions machine.Index[string]) bool {
	if m.Progress.hasBegun() {
		return false
	}

	own, isFollowed := distributions.Get(m.Identity()), false
	for i := range v.Targets {
		switch other := &v.Targets[i]; {
		case other.path() == m.path(), other.Skipped != nil:
		case distributions.Get(other.Identity()) != own:
		case other.Stage <= m.Stage: // it is a canary for all that follow m
			return true
		case other.Progress.State != Done:
			isFollowed = true
		}
	}
	return !isFollowed
}

// MustRejoin reports whether the machine was withdrawn, and has to call [Inbox.Rejoin]. A machine that has begun
// nevertheless, as its progress p tells, always rejoins: what becomes of it must show.
func (a *Assignment) MustRejoin(p *Progress, now time.Time) bool {
	return a.isWithdrawn && (p.hasBegun() || a.Rollout.IsActive(now))
}

// IsLeftBehind reports whether the machine was withdrawn, and has returned too late to take part.
func (a *Assignment) IsLeftBehind(p *Progress, now time.Time) bool {
	return a.isWithdrawn && !a.MustRejoin(p, now)
}

// Rejoin makes a withdrawn machine with the progress p pending again. It returns false if the target has changed, or if the other
// machines have finished the rollout meanwhile: then read the assignment again.
func (in *Inbox) Rejoin(ctx context.Context, a *Assignment, p *Progress) (bool, error) {
	s, id := in.store, a.Rollout.ID
	conditions := []clientv3.Cmp{unchanged(s.targets(id)+a.Target.path(), a.Target.modified)}
	if !p.hasBegun() {
		conditions = append(conditions, exists(s.pending(id)).WithPrefix())
	}

	ok, err := s.commit(coordv1.WithReserve(ctx), conditions, s.putPending(id, &a.Target, p)...)
	if ok {
		a.isWithdrawn = false
	}
	return ok, err
}

// setWithdrawnApart moves the withdrawn machines of a view from Targets to Withdrawn. pending has the rollout's pending keys.
func (s *Store) setWithdrawnApart(v *View, pending []*mvccpb.KeyValue) {
	exists := make(map[string]bool, len(pending))
	for _, kv := range pending {
		exists[string(kv.Key)] = true
	}

	v.Targets = slices.DeleteFunc(v.Targets, func(m Machine) bool {
		isWaiting := m.Skipped == nil && !m.Progress.hasBegun()
		isWithdrawn := isWaiting && !exists[s.pendingKey(v.ID, &m.Target)]
		if isWithdrawn {
			v.Withdrawn = append(v.Withdrawn, m)
		}
		return isWithdrawn
	})
	v.Machines -= len(v.Withdrawn)
	v.Pending -= len(v.Withdrawn)
}
