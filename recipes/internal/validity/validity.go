// Package validity lets a context tell whether the hold of a fencing token still lasts. The context's cancellation cannot do
// that, because a process that wakes from a pause runs on for a moment before its timers fire.
package validity

import (
	"context"

	"github.com/coordd/coordd/recipes/fence"
)

// Hold is a lock, a leadership or a semaphore's slots that this process has acquired.
type Hold interface {
	Token() fence.Token
	Valid() error
}

// key names an acquisition. It has no slot, so all tokens of a semaphore's hold share it.
type key fence.Fields

func keyOf(t fence.Token) key {
	fields := t.Fields()
	fields.Slot = ""
	return key(fields)
}

// NewContext returns a context in which Check finds the hold.
func NewContext(ctx context.Context, hold Hold) context.Context {
	return context.WithValue(ctx, keyOf(hold.Token()), hold)
}

// Check returns why the hold of a token has ended. It returns nil if the hold lasts, and if ctx does not carry it, as in a
// service that has received the token from another process.
func Check(ctx context.Context, t fence.Token) error {
	hold, ok := ctx.Value(keyOf(t)).(Hold)
	if !ok {
		return nil
	}
	return hold.Valid()
}
