package main

import (
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/coreos/go-systemd/v22/journal"

	"github.com/coordd/coordd/locksmith/slots"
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

// TestSupervisor checks that an agent that does not report in time counts as hanging.
func TestSupervisor(t *testing.T) {
	s := &supervisor{}
	for within, want := range map[time.Duration]string{time.Hour: `200 {"alive":true,`, -time.Hour: `503 {"alive":false,"error":"the agent hangs`} {
		s.report(slots.Status{State: "idle"}, within)
		w := httptest.NewRecorder()
		s.ServeHTTP(w, nil)
		if got := fmt.Sprint(w.Code, " ", w.Body); !strings.HasPrefix(got, want) || !strings.Contains(got, `"state":"idle"`) {
			t.Errorf("the next report is due in %v, and the answer is %s, want %s", within, got, want)
		}
	}
	status := slots.Status{State: "closed", Wanted: "a kernel", Blocked: []string{"the window is closed", "two\nlines"}, Opens: time.Date(2026, 1, 2, 3, 0, 0, 0, time.Local)}
	want := "closed; wanted: a kernel; the window is closed; two lines; opens " + status.Opens.Format(time.RFC3339)
	if got := describe(status); got != want {
		t.Errorf("describe = %q, want %q", got, want)
	}
	status.Blocked = []string{"held: \x1b[2J\xff" + strings.Repeat("ü", 1<<20)} // another machine has written it into the store
	if got := describe(status); len(got) > maxLine || !utf8.ValidString(got) || strings.ContainsFunc(got, unicode.IsControl) {
		t.Errorf("describe returned %d bytes, want a short line without control characters: %.100q", len(got), got)
	}
}
