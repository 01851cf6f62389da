package notify

import (
	"crypto/rand"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
)

// enqueue adds events to an outbox. If a summary is a number, the webhook refuses that event with this status.
func (w *world) enqueue(n *Notifier, group string, summaries ...string) {
	w.Helper()
	l, err := n.load(w.Context(), w.client, group)
	testenv.Must(w, err)
	for _, summary := range summaries {
		l.Outbox = append(l.Outbox, Event{ID: rand.Text(), Kind: test, Time: w.now, Group: group, Summary: summary})
	}
	testenv.Must(w, n.save(w.Context(), group, l))
}

// expectFailure runs a round that must fail, in which the webhook receives events with some summaries.
func (w *world) expectFailure(n *Notifier, want string) {
	w.Helper()
	_, err := w.round(n)
	var got []string
	for _, e := range w.take() {
		got = append(got, e.Summary)
	}
	if err == nil || strings.Join(got, " ") != want {
		w.Fatalf("the round sends %q and returns %v, want %q and an error", got, err, want)
	}
}

func testRefusedEvents(w *world) {
	n := w.notifier("a")
	w.alive("web-1", slots.Status{State: "idle"})
	w.enqueue(n, "a", "400", "413", "one", "two")
	w.enqueue(n, "web", "other")
	w.expectFailure(n, "other")
	w.expect(n, "test one", "test two")
	w.expect(n)
}

func testDeletedHook(w *world) {
	n := w.notifier("web")
	w.answer(http.StatusBadRequest)
	w.enqueue(n, "web", "one", "two", "three")
	for range maxFailures {
		w.expectFailure(n, "one two")
		w.expectFailure(n, "one three")
	}
	w.answer(http.StatusOK)
	w.expect(n, "test one", "test two", "test three")
}

func testFaultyHandler(w *world) {
	n := w.notifier("web")
	w.enqueue(n, "web", "500", "one", "two")
	w.expectFailure(n, "one two")
	w.now = w.now.Add(keepRefused + time.Second)
	w.enqueue(n, "web", "three")
	w.expect(n, "test three")
}

func testRetryAfter(w *world) {
	first, second := w.notifier("web"), w.notifier("web")
	w.answer(http.StatusTooManyRequests)
	w.enqueue(first, "web", "one", "two")
	w.expectFailure(first, "one")
	w.answer(http.StatusOK)
	w.now = w.now.Add(119 * time.Second)
	w.expect(first)
	first.resign()
	w.expect(second)
	w.now = w.now.Add(time.Second)
	w.expect(second, "test one", "test two")
}

func TestRetryAfterHeader(t *testing.T) {
	date := func(d time.Duration) string { return noon.Add(d).Format(http.TimeFormat) }
	for text, want := range map[string]time.Duration{
		"": 0, "soon": 0, "-1": 0, "NaN": 0, "1.5": 1500 * time.Millisecond, "99999999999999999999": time.Hour,
		date(time.Minute): time.Minute, date(-time.Minute): 0, date(48 * time.Hour): time.Hour,
	} {
		if got := retryAfter(http.Header{"Retry-After": {text}, "Date": {date(0)}}, noon.Add(time.Hour)); got != want {
			t.Errorf("%q means %v, want %v", text, got, want)
		}
	}
}
