package daemon

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
)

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
	want := "closed; wanted: a kernel; the window is closed; two lines; opens " + human.Time(status.Opens)
	if got := describe(status); got != want {
		t.Errorf("describe = %q, want %q", got, want)
	}
	status.Blocked = []string{"held: \x1b[2J\xff" + strings.Repeat("ü", 1<<20)} // another machine has written it into the store
	if got := describe(status); len(got) > maxLine || !utf8.ValidString(got) || strings.ContainsFunc(got, unicode.IsControl) {
		t.Errorf("describe returned %d bytes, want a short line without control characters: %.100q", len(got), got)
	}
}
