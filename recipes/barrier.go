package recipes

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// BarrierOptions is for changing the defaults of NewBarrier; a zero field means its default.
type BarrierOptions struct {
	// Prefix is where the barrier's key lives, by default DefaultBarrierPrefix; see MutexOptions.Prefix.
	Prefix string
	// Reason is shown with the holder of the barrier, at most MaxReasonBytes.
	Reason string
	// OpensWithSession attaches the barrier to the session's lease: it opens when that session ends, also by a crash.
	// By default the barrier stays closed until Release, so that waiters do not mistake a crash for the end of the
	// work.
	OpensWithSession bool
}

func (o *BarrierOptions) setDefaults() { o.Prefix = cmp.Or(o.Prefix, DefaultBarrierPrefix) }

// Validate names the first field that is out of range.
func (o *BarrierOptions) Validate() error {
	return validateOptions(o.Prefix, o.Reason, "")
}

// Barrier is for one program that makes any number of others wait, as during the migration of a schema. Hold closes it,
// Release opens it, and Wait returns when it is open. It has no owner: every client that knows the name may open it. A
// barrier that was never held is open, so close it before you start the programs that must wait.
// A Barrier holds no state and is safe for concurrent use.
type Barrier struct {
	object
	options []clientv3.OpOption // of the put that closes it
}

// NewBarrier returns the barrier with this name; nil options mean defaults. See NewMutex for names and errors.
func NewBarrier(s *Session, name string, o *BarrierOptions) *Barrier {
	options := valueOf(o)
	options.setDefaults()
	b := &Barrier{object: newObject(s, "barrier", options.Prefix, name, options.Reason, options.Validate())}
	if options.OpensWithSession {
		b.options = append(b.options, clientv3.WithLease(s.lease))
	}
	return b
}

func (b *Barrier) flagKey() flagKey { return flagKey{b.session, b.path + keys.Closed} }

// Hold closes the barrier, in two commits. It returns ErrLocked if the barrier is already closed, also by this session.
// After any other error the barrier may be closed, or may close later. A Release that succeeds rules out both.
func (b *Barrier) Hold(ctx context.Context) error {
	return b.do(ctx, "hold", func(ctx context.Context) error {
		value := keys.JSON(keys.ClosedValue{Attempt: keys.NewAttempt(), Holder: json.RawMessage(holderOf(b.session, b.reason).String())})
		found, err := b.flagKey().set(coordv1.WithReserve(ctx), value, b.options...) // a full store must not keep a barrier open
		if err == nil && string(found.Value) != value {
			return ErrLocked
		}
		return err
	})
}

// Release opens the barrier, in one commit, and does nothing if it is open. It does not undo a Hold that began later.
func (b *Barrier) Release(ctx context.Context) error {
	return b.do(ctx, "release", func(ctx context.Context) error { return b.flagKey().clear(ctx) })
}

// Wait returns nil if the barrier was open at a moment during the call. It survives broken watches, compactions and the
// loss of members for as long as the session lives. An error never means that the barrier is open. Wait writes nothing.
func (b *Barrier) Wait(ctx context.Context) error {
	return b.do(ctx, "wait at", func(ctx context.Context) error {
		key := b.flagKey().key
		poll := func(ctx context.Context) (revision int64, open bool, err error) {
			resp, err := b.session.store.read(ctx, clientv3.OpGet(key))
			if err != nil {
				return 0, false, err
			}
			return resp.Header.Revision, len(txn.Key(resp, 0).GetValue()) == 0, nil
		}
		return b.session.pollThenFollow(ctx, key, poll, func(_ context.Context, changes []*clientv3.Event) (open bool, err error) {
			return slices.ContainsFunc(changes, func(ev *clientv3.Event) bool { return len(ev.Kv.Value) == 0 }), nil
		})
	})
}
