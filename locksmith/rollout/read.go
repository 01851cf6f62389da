package rollout

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
)

// listing has records at one revision.
type listing struct {
	rollouts []*Rollout // oldest first
	epoch    Epoch
	revision int64
}

// list reads the records below a key prefix. It leaves out those that cannot be read: nobody acts for them.
func (s *Store) list(ctx context.Context, prefix string) (*listing, error) {
	resp, err := s.read(ctx, clientv3.OpGet(recipes.EpochKey), clientv3.OpGet(prefix, clientv3.WithPrefix()))
	if storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		return nil, fmt.Errorf("%w: the user must be able to read %s and the keys below %s, as with the role %s or %s",
			err, recipes.EpochKey, Prefix(s.prefix), reserved.RoleReboots, reserved.RoleOperator)
	}
	if err != nil {
		return nil, err
	}
	l := &listing{epoch: epochOf(resp), revision: resp.Header.Revision}
	for _, kv := range found(resp, 1) {
		if r := s.decodeRecord(kv, l.epoch); r != nil {
			l.rollouts = append(l.rollouts, r)
		}
	}
	slices.SortFunc(l.rollouts, func(a, b *Rollout) int { return cmp.Compare(a.Created, b.Created) })
	return l, nil
}

// epochOf returns the epoch from a transaction whose first read is that of its key.
func epochOf(resp *clientv3.TxnResponse) Epoch {
	return Epoch{resp.Header.ClusterId, string(first(resp, 0).GetValue())}
}

// decodeRecord returns nil unless kv is a record under its own key.
func (s *Store) decodeRecord(kv *mvccpb.KeyValue, current Epoch) *Rollout {
	r := &Rollout{}
	if kv == nil || decode(kv, r) != nil || !isID(r.ID) || s.recordKey(r) != string(kv.Key) {
		return nil
	}
	r.Restored, r.Created, r.modified = r.Store != current, kv.CreateRevision, kv.ModRevision
	return r
}

// List returns the rollouts of a group or, with "", of all groups, oldest first.
func (s *Store) List(ctx context.Context, group string) ([]*Rollout, error) {
	l, err := s.list(ctx, s.records(group))
	if err != nil {
		return nil, err
	}
	return l.rollouts, s.countPending(ctx, l.rollouts)
}

func (s *Store) countPending(ctx context.Context, rollouts []*Rollout) error {
	for batch := range slices.Chunk(rollouts, maxOps) {
		var counts []clientv3.Op
		for _, r := range batch {
			counts = append(counts, clientv3.OpGet(s.pending(r.ID), clientv3.WithPrefix(), clientv3.WithCountOnly()))
		}
		resp, err := s.read(ctx, counts...)
		if err != nil {
			return err
		}
		for i, r := range batch {
			r.Pending = int(resp.Responses[i].GetResponseRange().GetCount())
		}
	}
	return nil
}

// Find returns the rollout of any group that has this ID, or [ErrNotFound].
func (s *Store) Find(ctx context.Context, id string) (*Rollout, error) {
	l, err := s.list(ctx, s.records(""))
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(l.rollouts, func(r *Rollout) bool { return r.ID == id })
	if i < 0 {
		return nil, errorf(ErrNotFound, "there is no rollout %.40q", id)
	}
	return l.rollouts[i], s.countPending(ctx, l.rollouts[i:i+1])
}

// Choose returns the rollout that a person means: the one with this ID or, without an ID, the one that is in effect or else the
// newest. group "" is any group. It returns [ErrNotFound], or [ErrConflict] if several are in effect.
func (s *Store) Choose(ctx context.Context, group, id string) (*Rollout, error) {
	if id != "" {
		r, err := s.Find(ctx, id)
		if err == nil && group != "" && r.Group != group {
			return nil, errorf(ErrNotFound, "rollout %s is of group %s, not of group %s", id, r.Group, group)
		}
		return r, err
	}
	all, err := s.List(ctx, group)
	if err != nil {
		return nil, err
	}
	if len(all) == 0 {
		if group == "" {
			return nil, errorf(ErrNotFound, "there is no rollout")
		}
		return nil, errorf(ErrNotFound, "group %s has no rollout", group)
	}
	chosen, now := all[len(all)-1], time.Now()
	var active []string
	for _, r := range all {
		if !r.IsInEffect(now) {
			continue
		}
		action := r.Action()
		if r.IsScheduled(now) {
			action = "scheduled " + action
		}
		chosen = r
		active = append(active, fmt.Sprintf("%s (%s, group %s)", r.ID, action, r.Group))
	}
	if len(active) > 1 {
		return nil, errorf(ErrConflict, "several rollouts are not over; give the ID of one: %s", strings.Join(active, ", "))
	}
	return chosen, nil
}

// View is all of a rollout at one revision.
type View struct {
	Rollout
	Targets []Machine // by stage, then by name
	LeftOut []Target  // likewise
	// Withdrawn has the machines that were forgotten before their turn, and have not returned. Machines and Pending do not count them.
	Withdrawn []Machine

	Standstill Standstill // the last one that the monitor has recorded
}

// Machine is a target with the progress of its current attempt. If its agent has not reported any, the state is Waiting.
type Machine struct {
	Target
	Progress Progress
	reported int64 // mod revision of the progress
}

// Read reads all of a rollout. Agents that do not follow it report nothing. So Read takes their refusals from the statuses
// in fleet, unless that is nil.
func (s *Store) Read(ctx context.Context, r *Rollout, fleet *slots.Snapshot) (*View, error) {
	resp, err := s.read(ctx, clientv3.OpGet(recipes.EpochKey), clientv3.OpGet(s.recordKey(r)),
		clientv3.OpGet(s.targets(r.ID), clientv3.WithPrefix()), clientv3.OpGet(s.progress(r.ID), clientv3.WithPrefix()),
		clientv3.OpGet(s.pending(r.ID), clientv3.WithPrefix()), clientv3.OpGet(s.standstillKey(r.ID)))
	if err != nil {
		return nil, err
	}
	current := s.decodeRecord(first(resp, 1), epochOf(resp))
	if current == nil {
		return nil, errorf(ErrNotFound, "rollout %s has been deleted", r.ID)
	}
	v := &View{Rollout: *current}
	if err := s.addTargets(v, found(resp, 2), found(resp, 3)); err != nil {
		return nil, err
	}
	if len(v.Targets) != v.Machines {
		return nil, &slots.DamagedError{Key: s.targets(r.ID), Why: fmt.Sprintf("%d of %d machines are left", len(v.Targets), v.Machines)}
	}
	if kv := first(resp, 5); kv != nil && decode(kv, &v.Standstill) != nil {
		v.Standstill = Standstill{} // it only explains, and must not make the rollout unreadable
	}

	v.sort()
	s.setWithdrawnApart(v, found(resp, 4))
	return v, s.addRefusals(ctx, v, fleet)
}

// addTargets adds stored targets with their progress.
func (s *Store) addTargets(v *View, targets, progress []*mvccpb.KeyValue) error {
	reports := map[string]*mvccpb.KeyValue{}
	for _, kv := range progress {
		reports[strings.TrimPrefix(string(kv.Key), s.progress(v.ID))] = kv
	}
	v.Targets = slices.Grow(v.Targets, len(targets))
	for _, kv := range targets {
		t := Target{modified: kv.ModRevision}
		if err := decode(kv, &t); err != nil {
			return err
		}
		v.add(t, reports[t.path()])
	}
	return nil
}

// add adds a target. report is its progress, or nil.
func (v *View) add(t Target, report *mvccpb.KeyValue) {
	if t.LeftOut != "" {
		v.LeftOut = append(v.LeftOut, t)
		return
	}
	m := Machine{Target: t, reported: report.GetModRevision()}
	if report == nil || decode(report, &m.Progress) != nil || m.Progress.Attempt != t.Attempt { // the agent replaces it
		m.Progress = Progress{Attempt: t.Attempt, State: Waiting, HoldsBack: m.Progress.HoldsBack}
	}
	if t.Skipped == nil && m.Progress.State != Done {
		v.Pending++
	}
	v.Targets = append(v.Targets, m)
}

func (v *View) sort() {
	compare := func(a, b *Target) int {
		return cmp.Or(cmp.Compare(a.Stage, b.Stage), cmp.Compare(a.Name(), b.Name()), cmp.Compare(a.ID, b.ID))
	}
	slices.SortFunc(v.Targets, func(a, b Machine) int { return compare(&a.Target, &b.Target) })
	slices.SortFunc(v.LeftOut, func(a, b Target) int { return compare(&a, &b) })
}

// addRefusals marks the waiting machines whose agents are alive and do not follow.
func (s *Store) addRefusals(ctx context.Context, v *View, fleet *slots.Snapshot) error {
	if fleet == nil || fleet.Groups[v.Group] == nil || !v.IsActive(time.Now()) {
		return nil
	}
	hasUsers, err := s.HasUsers(ctx)
	if err != nil {
		return err
	}
	refusals := machine.Index[string]{}
	for _, a := range fleet.Groups[v.Group].Agents {
		refusals.Set(a.Identity(), v.Refusal(a.Rollouts, hasUsers))
	}
	for i := range v.Targets {
		m := &v.Targets[i]
		if why := refusals.Get(m.Identity()); why != "" && m.Progress.State == Waiting {
			m.Progress.State, m.Progress.Why = Refused, why
			m.Progress.Reason = reason.Reason{Code: reason.RolloutRefused, Subject: v.ID, Detail: why}
		}
	}
	return nil
}
