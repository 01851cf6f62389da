package rollout

import (
	"cmp"
	"context"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/storeerr"
)

// Binds reports whether the rollout keeps its machines from all automatic reboots, and why. Only a person ends a pause: it
// outlasts the expiry, and a restore of the store. A rollout that is only scheduled does not bind what other rollouts request.
func (r *Rollout) Binds(now time.Time) (reason.Reason, bool) {
	why, binds := r.bindsIfPending(now)
	return why, binds && r.Pending > 0
}

// bindsIfPending is Binds for a record whose pending machines have not been counted.
func (r *Rollout) bindsIfPending(now time.Time) (reason.Reason, bool) {
	switch hasEnded := r.Ended(now) != ""; {
	case r.Unit != "", r.Canceled != nil, hasEnded && !r.PauseLasts:
	case r.Paused != nil && hasEnded:
		return reason.Reason{Code: reason.RolloutExpired, Subject: r.ID}, true
	case r.Paused != nil:
		return reason.Reason{Code: reason.RolloutPaused, Subject: r.ID}, true
	case r.IsScheduled(now):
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

// headStart is how much longer a scheduled rollout binds its later stages. They wait only for canaries that want a reboot, and a
// canary says so at its first step after the beginning. A machine with a trigger of its own would be faster.
const headStart = 15 * time.Second

// Binding returns a reason for each rollout that binds a machine, the longest wait first. It is linearizable. A user who may not
// read rollouts gets none: agents of earlier releases did not need that permission.
func (s *Store) Binding(ctx context.Context, self slots.Request, now time.Time) (reason.List, error) {
	l, err := s.list(ctx, s.records(self.Group))
	if storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var all reason.List
	for _, r := range l.rollouts {
		if self.Stage > r.FirstStage && r.NotBefore.After(r.Started) {
			r.NotBefore = r.NotBefore.Add(headStart)
		}
		why, binds := r.bindsIfPending(now)
		if !binds {
			continue
		}
		isBound, err := s.includes(ctx, r, self.Identity())
		if err != nil {
			return nil, err
		}
		if isBound {
			all = append(all, why)
		}
	}
	slices.SortStableFunc(all, longestFirst)
	return all, nil
}

// includes reports whether a rollout has pending machines, and self takes part in it. By its boot id, self is found under a former name.
func (s *Store) includes(ctx context.Context, r *Rollout, self machine.Identity) (bool, error) {
	withID := (&Target{ID: self.ID}).path()
	resp, err := s.read(ctx,
		s.firstPending(r.ID),
		clientv3.OpGet(s.targets(r.ID)+withID, clientv3.WithPrefix()),
		clientv3.OpGet(s.progress(r.ID)+withID, clientv3.WithPrefix()))
	if err != nil || first(resp, 0) == nil {
		return false, err
	}
	v := &View{Rollout: *r}
	isDamaged := s.addTargets(v, found(resp, 1), found(resp, 2)) != nil // it may be this machine
	return isDamaged || v.Participants().Get(self) != nil, nil
}

// Participants returns the machines that the rollout binds if it binds any: all that were not skipped.
func (v *View) Participants() machine.Index[*Machine] {
	all := machine.Index[*Machine]{}
	for i := range v.Targets {
		m := &v.Targets[i]
		id := m.Identity()
		id.BootID = cmp.Or(m.Progress.BootID, m.BootID)
		if m.Skipped == nil {
			all.Set(id, m)
		}
	}
	return all
}

// longestFirst orders reasons by their end. Those without one come first.
func longestFirst(a, b reason.Reason) int {
	if a.Until.IsZero() || b.Until.IsZero() {
		return a.Until.Compare(b.Until)
	}
	return b.Until.Compare(a.Until)
}
