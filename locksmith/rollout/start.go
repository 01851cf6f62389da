package rollout

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/input"
)

const (
	idBytes      = 5
	maxActive    = 20        // rollouts of a group
	keptInactive = 20        // likewise; a start deletes older ones
	draftTimeout = time.Hour // after which a start deletes what an interrupted one has left
	undoTimeout  = 5 * time.Second
)

func newID() string {
	var b [idBytes]byte
	rand.Read(b[:])
	return hex.EncodeToString(b[:])
}

func isID(id string) bool { return id != "" && strings.Trim(id, "0123456789abcdef") == "" }

// Start selects machines from the fleet, and stores a rollout for them. The view names those that refuse it. Start returns
// [ErrConflict] if one of them has yet to do the same for another rollout, which has begun or begins at the same time,
// and for [Request.UnlessFailed] and [Request.Selection].
func (s *Store) Start(ctx context.Context, q Request, fleet *slots.Snapshot, now time.Time) (*View, error) {
	if err := q.Check(now); err != nil {
		return nil, err
	}
	v, err := q.view(fleet, now)
	if err != nil {
		return nil, err
	}
	if q.Selection != "" && q.Selection != v.Selection() {
		return nil, errorf(ErrConflict, "the machines that match have changed since the preview, so no rollout was started: preview it again")
	}

	v.ID = newID()
	others, err := s.admit(ctx, &q, v, now)
	if err != nil {
		return nil, err
	}
	v.Store = others.epoch
	if err := s.addRefusals(ctx, v, fleet); err != nil {
		return nil, err
	}
	if err := s.cleanUp(ctx, others.rollouts, now); err != nil {
		return nil, err
	}
	if err := s.create(ctx, &q, v, others, now); err != nil {
		return nil, s.abandon(ctx, v.ID, err)
	}
	return v, nil
}

// Selection returns a digest of the machines that take part in the rollout.
func (v *View) Selection() string {
	var paths []string
	for i := range v.Targets {
		paths = append(paths, v.Targets[i].path())
	}
	slices.Sort(paths)

	sum := sha256.Sum256([]byte(strings.Join(paths, " ")))
	return hex.EncodeToString(sum[:16])
}

// admit checks a new rollout against the others of its group, and returns those.
func (s *Store) admit(ctx context.Context, q *Request, v *View, now time.Time) (*listing, error) {
	others, err := s.list(ctx, s.records(v.Group))
	if err != nil {
		return nil, err
	}
	if err := s.countPending(ctx, others.rollouts); err != nil {
		return nil, err
	}
	if q.UnlessFailed {
		if err := s.refuseAfterFailure(ctx, others.rollouts); err != nil {
			return nil, err
		}
	}
	active := 0
	for _, other := range others.rollouts {
		if other.ID == v.ID || !other.IsActive(now) {
			continue
		}
		if active++; active >= maxActive {
			return nil, errorf(ErrConflict, "group %s has %d rollouts that are not over: cancel one", v.Group, maxActive)
		}
		isForAnotherTime := other.IsScheduled(now) && !other.NotBefore.Equal(v.NotBefore)
		if other.Unit != v.Unit || isForAnotherTime {
			continue
		}
		if err := s.checkOverlap(ctx, v.Targets, other); err != nil {
			return nil, err
		}
	}
	return others, nil
}

// checkOverlap returns [ErrConflict] if one of the machines is pending in another rollout.
func (s *Store) checkOverlap(ctx context.Context, machines []Machine, other *Rollout) error {
	resp, err := s.read(ctx, clientv3.OpGet(s.pending(other.ID), clientv3.WithPrefix(), clientv3.WithKeysOnly()))
	if err != nil {
		return err
	}
	isPending := map[string]bool{}
	for _, kv := range found(resp, 0) {
		_, path, _ := strings.Cut(strings.TrimPrefix(string(kv.Key), s.pending(other.ID)), "/") // after the stage
		isPending[path] = true
	}
	var names []string
	for i := range machines {
		if isPending[machines[i].path()] {
			names = append(names, machines[i].Name())
		}
	}
	if len(names) == 0 {
		return nil
	}
	return errorf(ErrConflict, "the %s in rollout %s is not over for %s: wait for it, or run: locksmithctl rollout cancel %s",
		other.Action(), other.ID, line.Few(names, ", ", maxShown), input.ShellWord(other.ID))
}

// create writes a draft, the targets, and last the record, if no record of the group has changed since others were read. Each
// write requires the draft. So a late one leaves nothing behind, and a clean-up cannot take targets from a record.
func (s *Store) create(ctx context.Context, q *Request, v *View, others *listing, now time.Time) error {
	draft := s.drafts() + v.ID
	if _, err := s.commit(ctx, []clientv3.Cmp{unchanged(s.recordKey(&v.Rollout), 0)}, clientv3.OpPut(draft, encode(now.UTC()))); err != nil {
		return err
	}
	for batch := range slices.Chunk(s.putTargets(v), maxOps) {
		if _, err := s.commit(ctx, []clientv3.Cmp{exists(draft)}, batch...); err != nil { // without the draft, the last commit fails too
			return err
		}
	}
	for {
		noOther := clientv3.Compare(clientv3.ModRevision(s.records(v.Group)), "<", others.revision+1).WithPrefix()
		ok, err := s.commit(ctx, []clientv3.Cmp{exists(draft), noOther}, clientv3.OpDelete(draft), clientv3.OpPut(s.recordKey(&v.Rollout), encode(v.Rollout)))
		if ok || err != nil {
			return err
		}
		resp, err := s.read(ctx, clientv3.OpGet(s.recordKey(&v.Rollout)), clientv3.OpGet(draft))
		switch {
		case err != nil, first(resp, 0) != nil: // an attempt without an answer took place
			return err
		case first(resp, 1) == nil:
			return errorf(ErrConflict, "another start has deleted this one as too old: check the clocks, and try again")
		}
		if others, err = s.admit(ctx, q, v, now); err != nil {
			return err
		}
	}
}

func (s *Store) putTargets(v *View) (ops []clientv3.Op) {
	for i := range v.Targets {
		t := &v.Targets[i].Target
		ops = append(ops, clientv3.OpPut(s.targets(v.ID)+t.path(), encode(t)), clientv3.OpPut(s.pendingKey(v.ID, t), ""))
	}
	for _, t := range v.LeftOut {
		ops = append(ops, clientv3.OpPut(s.targets(v.ID)+t.path(), encode(t)))
	}
	return ops
}

// abandon deletes the draft of a start that has failed, and returns its error. If the outcome stays open, the error says so.
func (s *Store) abandon(ctx context.Context, id string, failure error) error {
	isInterrupted := ctx.Err() != nil
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout)
	defer cancel()
	if deleted, _ := s.deleteDraft(ctx, id); isInterrupted && !deleted { // otherwise a later start deletes it
		return errorf(failure, "%v; the rollout may have started: see locksmithctl rollout status %s", failure, input.ShellWord(id))
	}
	return failure
}

func (s *Store) deleteDraft(ctx context.Context, id string) (bool, error) {
	return s.commit(coordv1.WithReserve(ctx), []clientv3.Cmp{exists(s.drafts() + id)}, s.deletes(s.drafts()+id, id)...)
}

// deletes returns the writes that delete a record or a draft, and all that belongs to it.
func (s *Store) deletes(key, id string) []clientv3.Op {
	return []clientv3.Op{
		clientv3.OpDelete(key), clientv3.OpDelete(s.targets(id), clientv3.WithPrefix()), clientv3.OpDelete(s.reports(id), clientv3.WithPrefix()),
	}
}

// obsolete returns the oldest rollouts of a group that have no effect anymore, and no open failure.
func (s *Store) obsolete(ctx context.Context, rollouts []*Rollout, now time.Time) ([]*Rollout, error) {
	over := slices.DeleteFunc(slices.Clone(rollouts), func(r *Rollout) bool { return r.IsInEffect(now) })
	oldest := over[:max(0, len(over)-keptInactive)]
	if !slices.ContainsFunc(oldest, (*Rollout).mayHaveOpenFailure) {
		return oldest, nil
	}

	open, err := s.openFailures(ctx, rollouts)
	if err != nil {
		return nil, err
	}

	return slices.DeleteFunc(oldest, func(r *Rollout) bool {
		return slices.ContainsFunc(open, func(f openFailure) bool { return f.rollout == r })
	}), nil
}

// cleanUp deletes the obsolete rollouts of a group, and old drafts.
func (s *Store) cleanUp(ctx context.Context, rollouts []*Rollout, now time.Time) error {
	obsolete, err := s.obsolete(ctx, rollouts, now)
	if err != nil {
		return err
	}
	for _, r := range obsolete {
		if _, err := s.commit(ctx, []clientv3.Cmp{unchanged(s.recordKey(r), r.modified)}, s.deletes(s.recordKey(r), r.ID)...); err != nil {
			return err
		}
	}
	resp, err := s.read(ctx, clientv3.OpGet(s.drafts(), clientv3.WithPrefix()))
	if err != nil {
		return err
	}
	for _, kv := range found(resp, 0) {
		var begun time.Time
		if decode(kv, &begun) == nil && now.Sub(begun) < draftTimeout {
			continue
		}
		if _, err := s.deleteDraft(ctx, strings.TrimPrefix(string(kv.Key), s.drafts())); err != nil {
			return err
		}
	}
	return nil
}
