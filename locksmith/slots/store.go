package slots

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	attemptTimeout = 3 * time.Second // of one request: its member may have died
	firstPause     = 50 * time.Millisecond
	longestPause   = time.Second
)

type try struct {
	client  *clientv3.Client
	what    string
	pause   time.Duration
	unknown bool  // a commit got no answer: it may have taken place
	wrote   int64 // revision of the commit that took place
}

// retry repeats attempt until done is true, and then returns its error unchanged. If done is
// false without an error, another writer was faster, and retry repeats at once. After an
// error it only repeats if the error is transient.
func (s *Scope) retry(ctx context.Context, what string, attempt func(t *try) (done bool, err error)) error {
	where := "cluster"
	if s.group != "" {
		where = "group " + s.group
	}
	t := &try{client: s.client, what: "slots: " + where + ": " + what, pause: firstPause}
	for {
		done, err := attempt(t)
		switch {
		case done:
			return err
		case err == nil:
			continue
		case ctx.Err() == nil && !transient(err):
			return fmt.Errorf("%s: %w", t.what, err)
		}
		select {
		case <-ctx.Done():
			if !errors.Is(err, ctx.Err()) {
				err = fmt.Errorf("%w: %w", ctx.Err(), err)
			}
			return fmt.Errorf("%s: %w", t.what, err)
		case <-time.After(t.pause):
			t.pause = min(2*t.pause, longestPause)
		}
	}
}

// transient reports whether the same request may succeed later or on another member.
func transient(err error) bool {
	if e, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		return e.Code() == codes.Unavailable || e.Code() == codes.ResourceExhausted && !errors.Is(err, rpctypes.ErrNoSpace)
	}
	code := status.Code(err)
	return code == codes.Unavailable || code == codes.DeadlineExceeded || errors.Is(err, context.DeadlineExceeded)
}

// commit runs one conditional write and reports whether it took place. After an
// error it may have taken place.
func (t *try) commit(ctx context.Context, conditions []clientv3.Cmp, ops ...clientv3.Op) (done bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	resp, err := t.client.Txn(ctx).If(conditions...).Then(ops...).Commit()
	if err != nil {
		t.unknown = true
		return false, err
	}
	t.wrote = resp.Header.Revision
	return resp.Succeeded, nil
}

// fetch reads everything at one revision, linearizably.
func (s *Scope) fetch(ctx context.Context, ops ...clientv3.Op) (*clientv3.TxnResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	return s.client.Txn(ctx).Then(ops...).Commit()
}

// get reads one key, linearizably. It returns nil if there is none.
func (s *Scope) get(ctx context.Context, key string) (*mvccpb.KeyValue, error) {
	resp, err := s.fetch(ctx, clientv3.OpGet(key))
	if err != nil || len(keysOf(resp)) == 0 {
		return nil, err
	}
	return keysOf(resp)[0], nil
}

// list returns the keys that op finds. It retries.
func (s *Scope) list(ctx context.Context, what string, op clientv3.Op) ([]*mvccpb.KeyValue, error) {
	resp, err := repeat(ctx, s, what, func(ctx context.Context) (*clientv3.TxnResponse, error) { return s.fetch(ctx, op) })
	if err != nil {
		return nil, err
	}
	return keysOf(resp), nil
}

// repeat is retry for a function that only reads.
func repeat[T any](ctx context.Context, s *Scope, what string, read func(context.Context) (T, error)) (value T, err error) {
	err = s.retry(ctx, what, func(*try) (done bool, err error) {
		value, err = read(ctx)
		return err == nil, err
	})
	return value, err
}

func keysOf(r *clientv3.TxnResponse) []*mvccpb.KeyValue { return r.Responses[0].GetResponseRange().Kvs }

func putJSON(key string, value any, opts ...clientv3.OpOption) clientv3.Op {
	b, err := json.Marshal(value)
	if err != nil {
		panic(fmt.Sprintf("slots: encode %q: %v", key, err)) // every value of this package can be encoded
	}
	return clientv3.OpPut(key, string(b), opts...)
}

// decodeJSON reads a value that putJSON wrote, or returns a [*DamagedError].
func decodeJSON(kv *mvccpb.KeyValue, value any) error {
	if err := json.Unmarshal(kv.Value, value); err != nil {
		return damaged(kv, err)
	}
	return nil
}

// decodePolicy rejects unknown fields: a limit of a newer version must not be ignored, or be
// lost in the next change.
func decodePolicy(kv *mvccpb.KeyValue, p *Policy, ofGroup bool) error {
	if err := decodeJSON(kv, new(Policy)); err != nil { // Decode below would ignore data after the object
		return err
	}
	d := json.NewDecoder(bytes.NewReader(kv.Value))
	d.DisallowUnknownFields()
	if err := d.Decode(p); err != nil {
		return damaged(kv, fmt.Errorf("%w (written by a newer version?)", err))
	}
	if err := p.check(ofGroup); err != nil {
		return damaged(kv, err)
	}
	return nil
}

func damaged(kv *mvccpb.KeyValue, err error) *DamagedError {
	return &DamagedError{Key: string(kv.Key), Why: err.Error(), created: kv.CreateRevision, modified: kv.ModRevision}
}
