package slots

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/retry"
)

// All requests of this package go through an [operation]. It retries through the loss of members, and turns what a change has
// read into the conditions of its commit.

const (
	attemptTimeout = 3 * time.Second // of one request: its member may have died
	minBackoff     = 50 * time.Millisecond
	maxBackoff     = time.Second
)

// writeClass says what a commit does if the store is full, or its prefix is at a limit.
type writeClass int

const (
	startWrite   writeClass = iota // may let a reboot start, and is refused
	stopWrite                      // ends or stops reboots, and may use the space that coordd reserves for that
	releaseWrite                   // like stopWrite, but if that is refused too, only its deletions are committed
)

// operation is one read or change of the store, with all its attempts.
type operation struct {
	*Scope
	ctx   context.Context
	what  string // for errors
	delay time.Duration

	class      writeClass     // of the next commit
	conditions []clientv3.Cmp // of the next commit
	ambiguous  error          // why a commit got no answer: it may have taken place
	wrote      int64          // revision of the commit that took place
}

// begin starts an operation. what describes it in errors, such as "set policy".
func (s *Scope) begin(ctx context.Context, what string) *operation {
	return &operation{Scope: s, ctx: ctx, what: what, delay: minBackoff}
}

// Txn commits a transaction of your own as this package does: it sends it again, through the loss of members, until one answers
// or ctx ends. So the transaction must be safe to repeat. Errors begin with what.
func Txn(ctx context.Context, c *clientv3.Client, what string, conditions []clientv3.Cmp, ops ...clientv3.Op) (*clientv3.TxnResponse, error) {
	t := (&Scope{client: c}).begin(ctx, what)
	t.conditions = conditions
	return t.commit(ops)
}

// change calls decide, which reads through t, and commits the writes that it returns. Each single key that decide has read must be
// unchanged at the commit. For a range, decide must add a condition itself, with require. If a condition fails, change calls decide
// again: either another writer was faster, or an earlier attempt took place although it got no answer. change ends after a
// successful commit, after an error, or when decide returns no writes.
func (t *operation) change(decide func() ([]clientv3.Op, error)) error {
	for {
		t.conditions = nil
		ops, err := decide()
		if err != nil || len(ops) == 0 || t.dryRun {
			return err
		}
		resp, err := t.commit(ops)
		if t.class == releaseWrite && coordv1.LacksSpace(err) {
			resp, err = t.commit(slices.DeleteFunc(ops, clientv3.Op.IsPut))
		}
		if err != nil {
			return err
		}
		if resp.Succeeded {
			t.wrote = resp.Header.Revision
			return nil
		}
	}
}

// write commits ops that depend on no read.
func (s *Scope) write(ctx context.Context, what string, ops ...clientv3.Op) error {
	return s.begin(ctx, what).change(func() ([]clientv3.Op, error) { return ops, nil })
}

// commit sends writes until a member answers. Their conditions fail if an earlier attempt took place.
func (t *operation) commit(ops []clientv3.Op) (*clientv3.TxnResponse, error) {
	ctx := t.ctx
	if t.class != startWrite {
		ctx = coordv1.WithReserve(ctx)
	}
	for {
		resp, repeated, err := t.send(ctx, t.conditions, ops...)
		// One of several copies may have taken place, even if the copy that answered found its conditions false.
		if repeated {
			t.ambiguous = t.wrap(context.DeadlineExceeded)
		}
		if err == nil {
			return resp, nil
		}
		t.ambiguous = err
		if err := t.backOff(err); err != nil {
			return nil, err
		}
	}
}

// require adds a condition to the next commit.
func (t *operation) require(condition clientv3.Cmp) { t.conditions = append(t.conditions, condition) }

// read executes reads at one revision, linearizably. Each read of a single key adds the condition to the next commit that the key
// is unchanged. ops must not be empty: etcd answers a transaction without reads from the state of one member, which may be behind.
func (t *operation) read(ops ...clientv3.Op) (answers []*pb.RangeResponse, revision int64, err error) {
	resp, err := t.fetch(ops...)
	if err != nil {
		return nil, 0, err
	}
	for i, op := range ops {
		answers = append(answers, resp.Responses[i].GetResponseRange())
		if op.RangeBytes() == nil {
			t.require(clientv3.Compare(clientv3.ModRevision(string(op.KeyBytes())), "=", first(answers[i]).GetModRevision()))
		}
	}
	return answers, resp.Header.Revision, nil
}

// fetch sends reads until a member answers.
func (t *operation) fetch(ops ...clientv3.Op) (*clientv3.TxnResponse, error) {
	for {
		resp, _, err := t.send(t.ctx, nil, ops...)
		if err == nil {
			return resp, nil
		}
		if err := t.backOff(err); err != nil {
			return nil, err
		}
	}
}

// list is read for one range.
func (t *operation) list(op clientv3.Op) (*pb.RangeResponse, error) {
	answers, _, err := t.read(op)
	if err != nil {
		return nil, err
	}
	return answers[0], nil
}

// get is read for one key. It returns nil if there is none.
func (t *operation) get(key string) (*mvccpb.KeyValue, error) {
	found, err := t.list(clientv3.OpGet(key))
	return first(found), err
}

func first(found *pb.RangeResponse) *mvccpb.KeyValue {
	if len(found.GetKvs()) == 0 {
		return nil
	}
	return found.Kvs[0]
}

// send is one attempt of a transaction. If a member is slow to answer, [recipes.Hedge] sends further copies of the transaction, and
// repeated reports that.
func (t *operation) send(ctx context.Context, conditions []clientv3.Cmp, ops ...clientv3.Op) (_ *clientv3.TxnResponse, repeated bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	var copies atomic.Int32
	sent := time.Now()
	resp, err := recipes.Hedge(ctx, t.client, func(ctx context.Context) (*clientv3.TxnResponse, error) {
		copies.Add(1)
		return t.client.Txn(ctx).If(conditions...).Then(ops...).Commit()
	})
	if t.continuity != nil { // it detects outages and restores of the store from the answers
		t.continuity.Observe(sent, resp, err)
	}
	// Say which role would permit the request. base is empty only for [Txn], whose keys this package does not know.
	if storeerr.Is(err, rpctypes.ErrPermissionDenied) && t.base != "" {
		err = withNeededRole(err, t.prefix, ops)
	}
	return resp, copies.Load() > 1, err
}

// backOff waits after a transient error of the store, and returns nil so that the caller tries again. It returns an error if err is
// not transient, or if the context ends.
func (t *operation) backOff(err error) error {
	if t.ctx.Err() == nil && !storeerr.IsTransient(err) {
		return t.wrap(err)
	}
	if retry.Sleep(t.ctx, t.delay) {
		t.delay = min(2*t.delay, maxBackoff)
		return nil
	}

	if !errors.Is(err, t.ctx.Err()) {
		err = fmt.Errorf("%w: %w", t.ctx.Err(), err)
	}
	return t.wrap(err)
}

// wrap adds the scope and the description of the operation to an error.
func (t *operation) wrap(err error) error {
	if t.base == "" { // the operation is of Txn, and has no scope
		return fmt.Errorf("%s: %w", t.what, err)
	}
	if t.group == "" {
		return fmt.Errorf("slots: cluster: %s: %w", t.what, err)
	}
	return fmt.Errorf("slots: group %s: %s: %w", t.group, t.what, err)
}

func putJSON(key string, value any, opts ...clientv3.OpOption) clientv3.Op {
	return clientv3.OpPut(key, encodeJSON(value), opts...)
}

func encodeJSON(value any) string {
	b, err := json.Marshal(value)
	if err != nil {
		panic(fmt.Sprintf("slots: encode %T: %v", value, err)) // every value of this package can be encoded
	}
	return string(b)
}

// decodeJSON reads a value that putJSON wrote, or returns a [*DamagedError].
func decodeJSON(kv *mvccpb.KeyValue, value any) error {
	if err := json.Unmarshal(kv.Value, value); err != nil {
		return damaged(kv, err)
	}
	return nil
}

// decodeStrictly rejects unknown fields: a limit of a newer version must not be ignored, or be
// lost in the next change.
func decodeStrictly[T any](kv *mvccpb.KeyValue, value *T) error {
	if err := decodeJSON(kv, new(T)); err != nil { // Decode below would ignore data after the object
		return err
	}
	d := json.NewDecoder(bytes.NewReader(kv.Value))
	d.DisallowUnknownFields()
	if err := d.Decode(value); err != nil {
		return damaged(kv, fmt.Errorf("%w (written by a newer version?)", err))
	}
	return nil
}

func decodePolicy(kv *mvccpb.KeyValue, p *Policy, ofGroup bool) error {
	if err := decodeStrictly(kv, p); err != nil {
		return err
	}
	if err := p.Check(ofGroup); err != nil {
		return damaged(kv, err)
	}
	return nil
}

func damaged(kv *mvccpb.KeyValue, err error) *DamagedError {
	return &DamagedError{Key: string(kv.Key), Why: err.Error(), modified: kv.ModRevision}
}
