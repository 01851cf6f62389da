package recipes

import (
	"context"
	"errors"
	"slices"

	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/txn"
	"github.com/coordd/coordd/recipes/internal/validity"
)

// do runs f while it holds what acquire returns. See Mutex.Do.
func do(ctx context.Context, acquire func(context.Context) (*Hold, error), f func(context.Context, *Hold) error) (err error) {
	hold, err := acquire(ctx)
	if err != nil {
		return err
	}
	defer func() {
		lost, unconfirmed := hold.finish(ctx)
		err = errors.Join(err, lost, unconfirmed)
	}()
	return hold.call(ctx, f)
}

// call runs f with a context that carries the hold, and ends with it.
func (h *Hold) call(ctx context.Context, f func(context.Context, *Hold) error) error {
	held, stop := contexts.Merge(ctx, h.entry.ctx)
	defer stop()
	return f(withNested(held, h), h)
}

// HoldFromContext returns the hold of the function that got ctx from [WithLock], [WithSemaphore], [Lead], [RunOnce], [Share],
// Do or WithHold, for calls such as Hold.Guard and Hold.ReleaseAsked. Of nested calls the innermost counts. For any other
// context it returns nil. Do not unlock the hold: return from the function.
func HoldFromContext(ctx context.Context) *Hold {
	holds := nestedIn(ctx)
	if len(holds) == 0 {
		return nil
	}
	return holds[len(holds)-1]
}

// passToken adapts a function that needs only the token.
func passToken(f func(context.Context, fence.Token) error) func(context.Context, *Hold) error {
	return func(ctx context.Context, h *Hold) error { return f(ctx, h.Token()) }
}

// carryToken adds the token to the context of f.
func carryToken(f func(context.Context, *Hold) error) func(context.Context, *Hold) error {
	return func(ctx context.Context, h *Hold) error { return f(fence.NewContext(ctx, h.Token()), h) }
}

// nestedKey is the key of a context value: the holds of the enclosing calls of do and LockAll.
type nestedKey struct{}

func withNested(ctx context.Context, hold *Hold) context.Context {
	ctx = context.WithValue(ctx, nestedKey{}, append(slices.Clip(nestedIn(ctx)), hold))
	return validity.NewContext(ctx, hold)
}

func nestedIn(ctx context.Context) []*Hold {
	holds, _ := ctx.Value(nestedKey{}).([]*Hold)
	return holds
}

// nestedOn returns those holds of the enclosing calls of do that match and that the store of s has too. Names do not
// tell: another cluster, or another namespace of one cluster, has other locks with the same names.
func nestedOn(ctx context.Context, s *Session, match func(*Hold) bool) (held []*Hold, err error) {
	if len(nestedIn(ctx)) == 0 {
		return nil, nil
	}

	ctx, stop := contexts.Merge(ctx, s.ctx)
	defer stop()
	for _, hold := range nestedIn(ctx) {
		if !match(hold) || hold.Valid() != nil {
			continue
		}
		there := hold.entry.session == s
		if !there { // an attempt's key is unique
			if there, err = txn.Applied(s.store.commit(ctx, txn.When(hold.Guard()))); err != nil {
				return nil, err
			}
		}
		if there {
			held = append(held, hold)
		}
	}
	return held, nil
}

// checkNested returns ErrAlreadyHeld if an enclosing do holds the lock, in a mode that excludes this one: the caller
// would wait for itself. reading reports that an enclosing do shares the lock with this reader.
func (l *lock) checkNested(ctx context.Context, mode fence.Mode) (reading bool, err error) {
	held, err := nestedOn(ctx, l.session, func(hold *Hold) bool { return hold.lock != nil && l.sharesQueue(hold.lock) })
	if err != nil {
		return false, err
	}
	for _, hold := range held {
		if mode != fence.Shared || hold.mode != fence.Shared {
			return false, ErrAlreadyHeld
		}
	}
	return len(held) > 0, nil
}
