package recipes

import (
	"cmp"
	"context"
	"fmt"
	"strconv"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// LatchOptions is for changing the defaults of NewLatch; a zero field means its default.
type LatchOptions struct {
	// Prefix is where the latch's keys live, by default DefaultLatchPrefix; see MutexOptions.Prefix.
	Prefix string
}

func (o *LatchOptions) setDefaults() { o.Prefix = cmp.Or(o.Prefix, DefaultLatchPrefix) }

// validate names the first field that is out of range.
func (o *LatchOptions) validate() error { return validateOptions(o.Prefix, "", "") }

// Latch is for work that must wait until other work is done, such as the next step of a batch. Set creates it, CountDown
// records that one operation is done, and Wait returns when all are done. Operations have ids, such as the names of the
// workers, so a repeated CountDown counts once, also after a crash and from another process.
//
// A latch depends on no lease: it exists, open or not, until Delete. Only the program that starts the workers should
// delete it, after all of them have ended. A Latch holds no state and is safe for concurrent use.
type Latch struct{ object }

// NewLatch returns the latch with this name; nil options mean defaults. See NewMutex for names and errors.
func NewLatch(s *Session, name string, o *LatchOptions) *Latch {
	options := valueOf(o)
	options.setDefaults()
	return &Latch{newObject(s, "latch", options.Prefix, name, "", options.validate())}
}

func (l *Latch) flagKey() flagKey { return flagKey{l.session, l.path + keys.Count} }

func (l *Latch) done() string { return l.path + keys.DoneDir }

// Set creates the latch with a count of 1 to MaxLatchCount, in two commits. It changes nothing if the latch already has
// that count, so every participant may call it first. It returns ErrLatchCount if the latch has another count.
func (l *Latch) Set(ctx context.Context, count int) error {
	if count < 1 || count > MaxLatchCount {
		return fmt.Errorf("recipes: latch count of %d is not within 1 to %d", count, MaxLatchCount)
	}
	return l.do(ctx, "set", func(ctx context.Context) error {
		value := strconv.Itoa(count)
		found, err := l.flagKey().set(ctx, value)
		if err == nil && string(found.Value) != value {
			return fmt.Errorf("%w: %q, not %d", ErrLatchCount, found.Value, count)
		}
		return err
	})
}

// CountDown records that the operation is done, in one commit. It writes nothing if the operation is already recorded
// or the latch is open. An id is 1 to MaxNameBytes arbitrary bytes. The error is ErrNoLatch if the latch is not set.
// After any other error the operation may or may not be counted: call CountDown again.
func (l *Latch) CountDown(ctx context.Context, operationID string) error {
	return l.do(ctx, "count down", func(ctx context.Context) error {
		key, err := keys.Path(l.path+"/d", operationID)
		if err != nil {
			return fmt.Errorf("operation id: %w", err)
		}
		now, err := l.read(ctx, clientv3.OpGet(key, clientv3.WithKeysOnly()))
		if err != nil || now.remaining == 0 || now.found != nil {
			return err
		}
		resp, err := l.session.store.commit(coordv1.WithReserve(ctx), txn.Txn{
			If:   []clientv3.Cmp{txn.Unchanged(now.count), txn.Absent(key)},
			Then: []clientv3.Op{clientv3.OpPut(key, "")},
			Else: []clientv3.Op{clientv3.OpGet(key, clientv3.WithKeysOnly())},
		})
		if err == nil && !resp.Succeeded && txn.Key(resp, 0) == nil {
			return ErrNoLatch // the latch was deleted, with all that earlier tries counted
		}
		return err
	})
}

// Count returns how many operations remain, linearizably; 0 if the latch is open. It returns ErrNoLatch if the latch is
// not set.
func (l *Latch) Count(ctx context.Context) (remaining int, err error) {
	err = l.do(ctx, "count", func(ctx context.Context) error {
		now, err := l.read(ctx)
		remaining = now.remaining
		return err
	})
	return remaining, err
}

// Wait returns nil when the latch is open, and ErrNoLatch if it is not set or is deleted during the call. It survives
// broken watches, compactions and the loss of members for as long as the session lives. To outlast a longer outage than
// the TTL, call it within [Run]. Any error means that Wait has not seen the latch open. Wait writes nothing and receives
// one event for each operation.
func (l *Latch) Wait(ctx context.Context) error {
	return l.do(ctx, "wait for", func(ctx context.Context) error {
		var now latchState
		poll := func(ctx context.Context) (revision int64, open bool, err error) {
			now, err = l.read(ctx)
			return now.revision, now.remaining == 0, err
		}
		return l.session.pollThenFollow(ctx, l.path+"/", poll, now.apply, clientv3.WithPrefix())
	})
}

// Delete deletes the latch and all that it counted, in one commit, and does nothing if there is none. Waiters that have
// not yet seen it open get ErrNoLatch, so a worker must not delete the latch after its own Wait. A late CountDown for the
// deleted latch never counts for a later latch of the same name. Delete does not undo a Set that began later.
func (l *Latch) Delete(ctx context.Context) error {
	return l.do(ctx, "delete", func(ctx context.Context) error {
		return l.flagKey().clear(ctx, clientv3.OpDelete(l.done(), clientv3.WithPrefix()))
	})
}

// latchState is a latch in one snapshot of the store.
type latchState struct {
	revision  int64
	count     *mvccpb.KeyValue
	remaining int
	found     *mvccpb.KeyValue // key found by the caller's additional read
}

// read reads the latch and, in the same snapshot, performs the reads in along.
func (l *Latch) read(ctx context.Context, along ...clientv3.Op) (now latchState, err error) {
	resp, err := l.session.store.commit(ctx, txn.Txn{
		Then: append([]clientv3.Op{
			clientv3.OpGet(l.flagKey().key), clientv3.OpGet(l.done(), clientv3.WithPrefix(), clientv3.WithCountOnly()),
		}, along...),
	})
	if err != nil {
		return now, err
	}
	now.revision, now.count = resp.Header.Revision, txn.Key(resp, 0)
	count, err := parseLatchCount(now.count)
	if err != nil {
		return now, err
	}
	now.remaining = max(0, count-int(resp.Responses[1].GetResponseRange().Count))
	now.found = txn.Key(resp, 2)
	return now, nil
}

// parseLatchCount returns the count in a latch's key, which may be nil.
func parseLatchCount(kv *mvccpb.KeyValue) (int, error) {
	if len(kv.GetValue()) == 0 {
		return 0, ErrNoLatch
	}
	return keys.ParseCount(kv)
}

// apply applies changes to the state.
func (now *latchState) apply(_ context.Context, changes []*clientv3.Event) (open bool, err error) {
	for _, ev := range changes {
		switch {
		case string(ev.Kv.Key) == string(now.count.Key):
			return false, ErrNoLatch // a count never changes: the latch was deleted
		case ev.IsCreate():
			now.remaining--
		case ev.Type == clientv3.EventTypeDelete:
			now.remaining++
		}
		if now.remaining <= 0 {
			return true, nil
		}
	}
	return false, nil
}
