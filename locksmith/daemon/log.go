package daemon

import (
	"context"
	"errors"
	"log/slog"

	"github.com/coordd/coordd/proto/storeerr"
)

// advisingHandler adds a hint to each record with an error by which the store refuses the agent.
type advisingHandler struct{ slog.Handler }

// Handle passes a record on.
func (h advisingHandler) Handle(ctx context.Context, r slog.Record) error {
	for a := range r.Attrs {
		if err, ok := a.Value.Any().(error); ok && storeerr.IsAccess(err) && !errors.Is(err, errNeedsRole) {
			r = r.Clone()
			r.Add("hint", errNeedsRole.Error())
			break
		}
	}
	return h.Handler.Handle(ctx, r)
}

// WithAttrs returns a handler that also adds hints.
func (h advisingHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return advisingHandler{h.Handler.WithAttrs(attrs)}
}

// WithGroup returns a handler that also adds hints.
func (h advisingHandler) WithGroup(name string) slog.Handler {
	return advisingHandler{h.Handler.WithGroup(name)}
}
