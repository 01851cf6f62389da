package rollout

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
)

// Errors for errors.Is.
var (
	ErrInvalid     = errors.New("invalid rollout")
	ErrNotFound    = errors.New("no such rollout")
	ErrNoMachines  = errors.New("no machine is selected")
	ErrNothingToDo = errors.New("nothing to do") // all selected machines run the kernel, or need no reboot
	ErrConflict    = errors.New("conflict")      // with another rollout, or with the state of this one or of a machine
)

// kindError is an error of one of those kinds, with a text of its own.
type kindError struct {
	kind error
	text string
}

func (e *kindError) Error() string { return e.text }
func (e *kindError) Unwrap() error { return e.kind }

func errorf(kind error, format string, args ...any) error {
	return &kindError{kind, fmt.Sprintf(format, args...)}
}

// maxOps keeps a transaction below etcd's limit of 128 operations.
const maxOps = 120

// Store has the rollouts of all groups with one prefix. It may be used concurrently. Its calls retry through the loss of members
// until their context ends.
type Store struct {
	client   *clientv3.Client
	prefix   string
	dryRun   bool
	hasUsers *bool // nil: ask the store
}

// NewStore returns the rollouts that belong to the slots below a prefix.
func NewStore(c *clientv3.Client, prefix string) *Store { return &Store{client: c, prefix: prefix} }

// DryRun returns a store whose changes decide, and write nothing.
func (s *Store) DryRun() *Store { return &Store{s.client, s.prefix, true, s.hasUsers} }

// KnowingUsers returns a store that has the answer of HasUsers. It is for a client inside a member, which has only keys.
func (s *Store) KnowingUsers(has bool) *Store { return &Store{s.client, s.prefix, s.dryRun, &has} }

// Prefix returns the prefix of the keys that only operators may write, given that of the slots.
func Prefix(ofSlots string) string { return slots.RolloutPrefix(ofSlots) }

// records returns the prefix of a group's records or, with "", of all.
func (s *Store) records(group string) string {
	if group == "" {
		return Prefix(s.prefix) + "records/"
	}
	return s.records("") + url.QueryEscape(group) + "/"
}

// Records returns a read of the keys that change with each rollout of a group or, with "", of any group.
func (s *Store) Records(group string) clientv3.Op {
	return clientv3.OpGet(s.records(group), clientv3.WithPrefix())
}

// recordKey returns the key of a record. Earlier releases would take an update for a reboot. They pass over its key, because
// that is not the one which they expect for its ID.
func (s *Store) recordKey(r *Rollout) string {
	if r.Update {
		return s.records(r.Group) + "update/" + r.ID
	}
	return s.records(r.Group) + r.ID
}

func (s *Store) drafts() string            { return Prefix(s.prefix) + "drafts/" }
func (s *Store) targets(id string) string  { return Prefix(s.prefix) + "targets/" + id + "/" }
func (s *Store) reports(id string) string  { return s.prefix + "/rollouts/" + id + "/" }
func (s *Store) progress(id string) string { return s.reports(id) + "progress/" }
func (s *Store) pending(id string) string  { return s.reports(id) + "pending/" }

func (s *Store) pendingStage(id string, stage int) string {
	return fmt.Sprintf("%s%02d/", s.pending(id), stage)
}

func (s *Store) pendingKey(id string, t *Target) string {
	return s.pendingStage(id, t.Stage) + t.path()
}

// relapseKey is the pending key of a machine that holds its rollout back. Its stage is before all others, so agents of earlier
// releases wait for it too.
func (s *Store) relapseKey(id string, t *Target) string { return s.pendingStage(id, -1) + t.path() }

// needsPendingKey reports whether a machine has its usual pending key, unless it was withdrawn.
func needsPendingKey(t *Target, p *Progress) bool {
	return t.Skipped == nil && p.State != Done && !p.HoldsBack
}

// putPending returns the writes that leave a machine with the pending key that its state needs, or with none.
func (s *Store) putPending(id string, t *Target, p *Progress) []clientv3.Op {
	usual, relapse := s.pendingKey(id, t), s.relapseKey(id, t)
	switch {
	case needsPendingKey(t, p):
		return []clientv3.Op{clientv3.OpPut(usual, ""), clientv3.OpDelete(relapse)}
	case t.Skipped != nil, p.State == Done:
		return []clientv3.Op{clientv3.OpDelete(usual), clientv3.OpDelete(relapse)}
	}
	return []clientv3.Op{clientv3.OpDelete(usual), clientv3.OpPut(relapse, "")}
}

// read reads at one revision, linearizably.
func (s *Store) read(ctx context.Context, ops ...clientv3.Op) (*clientv3.TxnResponse, error) {
	return slots.Txn(ctx, s.client, "read rollouts", nil, ops...)
}

// commit reports whether the conditions held. They may have failed because an earlier attempt of this commit took place.
func (s *Store) commit(ctx context.Context, conditions []clientv3.Cmp, ops ...clientv3.Op) (bool, error) {
	if s.dryRun {
		return true, nil
	}
	resp, err := slots.Txn(ctx, s.client, "write rollout", conditions, ops...)
	if storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		return false, fmt.Errorf("%w: to change rollouts, a user needs the permission to write the keys below %s and %s/, as with the role %s",
			err, Prefix(s.prefix), s.prefix, reserved.RoleOperator)
	}
	if err != nil {
		return false, err
	}
	return resp.Succeeded, nil
}

// found returns the keys that one read of a transaction has found.
func found(resp *clientv3.TxnResponse, i int) []*mvccpb.KeyValue {
	return resp.Responses[i].GetResponseRange().GetKvs()
}

// first returns the first of them, or nil.
func first(resp *clientv3.TxnResponse, i int) *mvccpb.KeyValue {
	if kvs := found(resp, i); len(kvs) > 0 {
		return kvs[0]
	}
	return nil
}

func unchanged(key string, revision int64) clientv3.Cmp {
	return clientv3.Compare(clientv3.ModRevision(key), "=", revision)
}

func exists(key string) clientv3.Cmp { return clientv3.Compare(clientv3.CreateRevision(key), ">", 0) }

func encode(value any) string {
	b, err := json.Marshal(value)
	if err != nil {
		panic(fmt.Sprintf("rollout: encode %T: %v", value, err)) // Request.Check limits the times
	}
	return string(b)
}

func decode(kv *mvccpb.KeyValue, value any) error {
	if err := json.Unmarshal(kv.Value, value); err != nil {
		return &slots.DamagedError{Key: string(kv.Key), Why: err.Error()}
	}
	return nil
}

// HasUsers reports whether the store asks its clients who they are. A cluster with a secret does so also while users are off.
func (s *Store) HasUsers(ctx context.Context) (bool, error) {
	if s.hasUsers != nil {
		return *s.hasUsers, nil
	}
	resp, err := recipes.Hedge(ctx, s.client, s.client.AuthStatus)
	if status.Code(err) == codes.Unimplemented { // etcd 3.4 lists the roles for everybody if it has no users, else only for root
		_, err = s.client.RoleList(ctx)
		resp = &clientv3.AuthStatusResponse{}
	}
	switch {
	case storeerr.IsAccess(err): // etcd 3.5 tells only root
		return true, nil
	case err != nil:
		return false, fmt.Errorf("ask whether the store has users: %w", err)
	case resp.Enabled:
		return true, nil
	}
	return s.servesOnlyRoot(ctx)
}
