package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"

	"github.com/coreos/go-systemd/v22/journal"

	"github.com/coordd/coordd/cmd/internal/logging"
	"github.com/coordd/coordd/cmd/internal/plain"
)

// newLog writes to the journal if standard error leads there, and otherwise to standard
// error.
func newLog(stderr io.Writer, format string) (*slog.Logger, error) {
	if isJournal, err := journal.StderrIsJournalStream(); err == nil && isJournal && journal.Enabled() {
		return slog.New(&journalHandler{send: journal.Send}), nil
	}
	switch format {
	case "text":
		return slog.New(logging.NewText(stderr, slog.LevelInfo)), nil
	case "json":
		return slog.New(slog.NewJSONHandler(stderr, nil)), nil
	}
	return nil, fmt.Errorf("locksmithd: --log-format: %q must be text or json", format)
}

// journalHandler writes records to systemd's journal. Each attribute becomes a field, such
// as MACHINE. The attributes of a single record are also in its message.
type journalHandler struct {
	send  func(message string, p journal.Priority, fields map[string]string) error
	attrs []slog.Attr // of all records
}

// Enabled is true for Info and above.
func (h *journalHandler) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelInfo }

// WithAttrs adds fields to all records.
func (h *journalHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &journalHandler{h.send, slices.Concat(h.attrs, attrs)}
}

// WithGroup does nothing: fields of the journal have no groups, and the agent uses none.
func (h *journalHandler) WithGroup(string) slog.Handler { return h }

// Handle sends one record.
func (h *journalHandler) Handle(ctx context.Context, r slog.Record) error {
	fields := map[string]string{}
	for _, a := range h.attrs {
		fields[strings.ToUpper(a.Key)] = a.Value.String()
	}
	var message bytes.Buffer
	text := slog.NewTextHandler(&message, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey || a.Key == slog.LevelKey || a.Key == slog.MessageKey {
			return slog.Attr{}
		}
		fields[strings.ToUpper(a.Key)] = a.Value.String()
		return plain.Attr(a) // the message is for people, and the fields are for programs
	}})
	if err := text.Handle(ctx, r); err != nil {
		return err
	}
	priority := map[slog.Level]journal.Priority{
		slog.LevelError: journal.PriErr, slog.LevelWarn: journal.PriWarning, slog.LevelInfo: journal.PriInfo,
	}[r.Level]
	return h.send(strings.TrimSpace(r.Message+" "+message.String()), priority, fields)
}
