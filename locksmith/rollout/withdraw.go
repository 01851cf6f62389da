package rollout

import (
	"cmp"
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

// Withdrawal returns the [slots.Withdrawal] for the rollouts of this store, given a recent snapshot. A user who may not read
// rollouts withdraws nothing.
func (s *Store) Withdrawal(fleet *slots.Snapshot) slots.Withdrawal {
	return func(ctx context.Context, m *slots.Machine, now time.Time) ([]clientv3.Cmp, []clientv3.Op, error) {
		return s.withdraw(ctx, m, fleet, now)
	}
}

func (s *Store) withdraw(ctx context.Context, m *slots.Machine, fleet *slots.Snapshot, now time.Time) (conditions []clientv3.Cmp, ops []clientv3.Op, err error) {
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
		why, err := s.WhyKept(ctx, &a, fleet, now)
		if err != nil {
			return nil, nil, err
		}
		if why == "" {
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

// WhyKept reads what [View.WhyKept] needs for one assignment, and asks it.
func (s *Store) WhyKept(ctx context.Context, a *Assignment, fleet *slots.Snapshot, now time.Time) (why string, err error) {
	// A fleet may lose ephemeral machines all the time. They are in the last stage, where the other machines seldom matter.
	v := &View{Rollout: a.Rollout}
	if a.Target.Stage < v.LastStage || v.Pending == 1 {
		v, err = s.Read(ctx, &a.Rollout, nil)
	}
	if _, isDamaged := errors.AsType[*slots.DamagedError](err); isDamaged {
		return "its records cannot be read", nil
	}
	if err != nil {
		return "", err
	}
	return v.WhyKept(&Machine{Target: a.Target, Progress: a.Reported}, v.Entries(fleet), now), nil
}

// Entries returns the list of the rollout's group.
func (r *Rollout) Entries(fleet *slots.Snapshot) machine.Index[*slots.Machine] {
	all := machine.Index[*slots.Machine]{}
	if group := fleet.Groups[r.Group]; group != nil {
		for i := range group.Machines {
			all.Set(group.Machines[i].Identity(), &group.Machines[i])
		}
	}
	return all
}

// WhyKept returns why only an operator's skip can take an absent machine out of the rollout, or "" if forgetting it withdraws it.
func (v *View) WhyKept(m *Machine, entries machine.Index[*slots.Machine], now time.Time) string {
	entry := cmp.Or(entries.Get(m.Identity()), &slots.Machine{})
	isDone := func(other Machine) bool { return other.Progress.State == Done }
	isHeldBack := v.Paused != nil || v.IsScheduled(now)
	mayEnd := !isHeldBack && slices.ContainsFunc(v.Targets, isDone)

	switch {
	case m.Progress.hasBegun():
		return "it has begun, and the rollout may have broken it"
	case entry.Protocol < slots.ProtocolRejoins: // it would act after the rollout is done, when nobody can stop that
		return "its agent is of an earlier release"
	case v.IsLastCanary(m, entries):
		return "it is the last canary of its distribution"
	// Without its last pending machine the rollout is done. That must neither end a pause, nor hide that nothing has happened.
	case v.Pending == 1 && !mayEnd:
		return "no other machine is left"
	}
	return ""
}

// IsLastCanary reports whether a machine of a later stage would have no canary without m. A canary has the same distribution and
// platform. A machine whose platform is unknown may need m, and is no substitute for it.
func (v *View) IsLastCanary(m *Machine, entries machine.Index[*slots.Machine]) bool {
	own := cmp.Or(entries.Get(m.Identity()), &slots.Machine{})
	isFollowed := slices.ContainsFunc(v.Withdrawn, func(other Machine) bool { return other.Stage > m.Stage }) // it may return

	for i := range v.Targets {
		other := &v.Targets[i]
		if other.path() == m.path() || other.Skipped != nil {
			continue
		}

		entry := entries.Get(other.Identity())
		isKnown := entry != nil && entry.Protocol >= slots.ProtocolRejoins
		isAlike := isKnown && entry.Distribution == own.Distribution && entry.Platform == own.Platform
		switch {
		case other.Stage <= m.Stage && isAlike: // it is a canary for all that follow m
			return false
		case other.Stage <= m.Stage, other.Progress.State == Done:
		case isAlike, !isKnown, own.Distribution == "": // m may be forgotten already
			isFollowed = true
		}
	}
	return isFollowed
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

// HasBegun reports whether the machine has drained, updated, gone down or failed in its rollout.
func (m *Machine) HasBegun() bool { return m.Progress.hasBegun() }
