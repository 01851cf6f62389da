package daemon

import (
	"context"
	"log/slog"
	"strings"

	"github.com/coordd/coordd/proto/storeerr"
)

// advisingHandler adds a hint to each record with an error by which the store refuses the agent.
type advisingHandler struct{ slog.Handler }

// Handle passes a record on.
func (h advisingHandler) Handle(ctx context.Context, r slog.Record) error {
	for a := range r.Attrs {
		if err, ok := a.Value.Any().(error); ok && storeerr.IsAccess(err) && !strings.Contains(err.Error(), accessAdvice) {
			r = r.Clone()
			r.Add("hint", accessAdvice)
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
