package main

import (
	"context"
	"io"
	"log/slog"
	"maps"
	"strings"
	"testing"

	"github.com/coreos/go-systemd/v22/journal"
)

func TestJournalFields(t *testing.T) {
	var message string
	var priority journal.Priority
	var fields map[string]string
	log := slog.New(&journalHandler{send: func(m string, p journal.Priority, f map[string]string) error {
		message, priority, fields = m, p, f
		return nil
	}}).With("machine", "m1", "group", "web")
	log.Warn("failed", "state", "failed", "fence", 42, "why", "nginx is down")
	if want := `failed state=failed fence=42 why="nginx is down"`; message != want {
		t.Errorf("the message is %q, want %q", message, want)
	}
	want := map[string]string{"MACHINE": "m1", "GROUP": "web", "STATE": "failed", "FENCE": "42", "WHY": "nginx is down"}
	if !maps.Equal(fields, want) || priority != journal.PriWarning {
		t.Errorf("the fields are %v with priority %d, want %v", fields, priority, want)
	}

	log.Warn("cannot read the policy", "error", context.DeadlineExceeded)
	if want := `cannot read the policy error="timed out"`; message != want || fields["ERROR"] != context.DeadlineExceeded.Error() {
		t.Errorf("the message is %q with the fields %v, want %q and the error as it is", message, fields, want)
	}

	for level, want := range map[slog.Level]journal.Priority{slog.LevelError: journal.PriErr, slog.LevelInfo: journal.PriInfo} {
		if log.Log(t.Context(), level, ""); priority != want {
			t.Errorf("level %s has priority %d, want %d", level, priority, want)
		}
	}
	if log.Enabled(t.Context(), slog.LevelDebug) {
		t.Error("the log is enabled for level debug")
	}
}

func TestLogFormat(t *testing.T) {
	if _, err := newLog(io.Discard, "xml"); err == nil || !strings.Contains(err.Error(), "--log-format") {
		t.Errorf("error %v, want the flag's name in it", err)
	}
}
