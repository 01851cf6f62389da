package alerts

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/hosttest"
	"github.com/coordd/coordd/locksmith/slots"
)

// expectSilences checks how long the active silences still last, shortest first, and returns them.
func expectSilences(t *testing.T, url string, want ...time.Duration) []silence {
	t.Helper()
	all, _, err := alertmanager{url: url}.silences(t.Context())
	testenv.Must(t, err)
	all = slices.DeleteFunc(all, func(s silence) bool { return s.Status.State != silenceActive })
	slices.SortFunc(all, func(a, b silence) int { return a.EndsAt.Compare(b.EndsAt) })
	if !slices.EqualFunc(all, want, func(s silence, d time.Duration) bool {
		left := time.Until(s.EndsAt)
		return left <= d && left > d-time.Minute
	}) {
		t.Fatalf("the active silences are %+v, want those of %v", all, want)
	}
	return all
}

// startPaging returns a real Alertmanager, and a function that reports whether it has paged for an instance.
func startPaging(t *testing.T) (url string, post func(path, body string), wasPaged func(instance string) bool) {
	var paged sync.Map
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var page struct{ CommonLabels map[string]string }
		if json.NewDecoder(r.Body).Decode(&page) == nil {
			paged.Store(page.CommonLabels["instance"], true)
		}
	}))
	t.Cleanup(receiver.Close)
	url, post = StartAlertmanager(t, fmt.Sprintf(`
route: {receiver: pager, group_by: [instance], group_wait: 10ms, group_interval: 100ms}
receivers: [{name: pager, webhook_configs: [{url: %q}]}]`, receiver.URL))
	return url, post, func(instance string) bool { _, ok := paged.Load(instance); return ok }
}

func TestNoPageUnderTheSilence(t *testing.T) {
	const instance = "web1.example:9100"
	url, post, wasPaged := startPaging(t)
	testenv.Must(t, Silencing(url).Silence(t.Context(), Web1, "a new kernel"))
	for _, name := range []string{instance, "web1-example:9100", "web1.example2"} {
		post("alerts", fmt.Sprintf(`[{"labels":{"alertname":"HostDown","instance":%q}}]`, name))
		Until(t, "other machines page", func() bool { return name == instance || wasPaged(name) })
	}
	time.Sleep(500 * time.Millisecond) // several group intervals
	if wasPaged(instance) {
		t.Fatal("the silenced machine has paged")
	}
	testenv.Must(t, Silencing(url).Unsilence(t.Context(), Web1, false))
	Until(t, "the failed machine pages", func() bool { return wasPaged(instance) })
}

func TestMachineThatDoesNotReturnPages(t *testing.T) {
	url, post, wasPaged := startPaging(t)
	h := Silencing(url)
	h.Settings.Duration = 4 * time.Second
	earliest := time.Now().Add(3 * time.Second) // the end is rounded down
	testenv.Must(t, h.Silence(t.Context(), Web1, "a new kernel"))
	post("alerts", `[{"labels":{"alertname":"HostDown","instance":"web1.example"}}]`)
	Until(t, "the machine pages", func() bool { return wasPaged(Web1.Hostname) })
	if early := time.Until(earliest); early > 0 {
		t.Errorf("the page came %v before the end of the silence", early)
	}
}

func TestSilenceIsExtendedAndEnded(t *testing.T) {
	url, post := StartAlertmanager(t, AlertmanagerSettings)
	ctx, h := t.Context(), Silencing(url)
	testenv.Must(t, h.Unsilence(ctx, Web1, true))
	testenv.Must(t, h.Silence(ctx, Web1, "a new kernel"))
	first := expectSilences(t, url, 30*time.Minute)[0]
	if first.CreatedBy != "locksmithd on web1.example (id)" || !strings.Contains(first.Comment, "a new kernel") {
		t.Errorf("the silence is %+v", first)
	}
	h = Silencing(url)
	h.Settings.Duration = time.Hour
	testenv.Must(t, h.Silence(ctx, Web1, "a new kernel"))
	if again := expectSilences(t, url, time.Hour)[0]; again.ID != first.ID {
		t.Errorf("the silence %s was replaced by %s", first.ID, again.ID)
	}

	clone, namesake := slots.Request{ID: Web1.ID, Hostname: "web2"}, slots.Request{ID: "other", Hostname: Web1.Hostname}
	testenv.Must(t, Silencing(url).Silence(ctx, clone, ""))
	testenv.Must(t, h.Unsilence(ctx, namesake, false))
	expectSilences(t, url, 30*time.Minute, time.Hour)
	post("alerts", `[{"labels":{"alertname":"HostDown","instance":"web1.example"}}]`)
	testenv.Must(t, h.Unsilence(ctx, clone, true)) // no alert of its own fires
	expectSilences(t, url, time.Hour)

	testenv.Must(t, h.Unsilence(ctx, Web1, true))
	short := expectSilences(t, url, alertLag)[0]
	time.Sleep(time.Second) // the resolution of the server's time
	testenv.Must(t, h.Unsilence(ctx, Web1, true))
	if again := expectSilences(t, url, alertLag)[0]; !again.EndsAt.Equal(short.EndsAt) {
		t.Errorf("a second call moved the end from %v to %v", short.EndsAt, again.EndsAt)
	}

	h.Settings.Matchers = []string{`node="{short_hostname}"`}
	testenv.Must(t, h.Silence(ctx, Web1, ""))
	expectSilences(t, url, alertLag, time.Hour)
	testenv.Must(t, h.Unsilence(ctx, Web1, false))
	expectSilences(t, url)
}

func TestPersonChangesTheSilence(t *testing.T) {
	url, _ := StartAlertmanager(t, AlertmanagerSettings)
	ctx, h, person := t.Context(), Silencing(url), alertmanager{url: url}
	testenv.Must(t, h.Silence(ctx, Web1, ""))
	testenv.Must(t, person.expire(ctx, expectSilences(t, url, 30*time.Minute)[0].ID))
	testenv.Must(t, h.Unsilence(ctx, Web1, true))
	expectSilences(t, url)

	testenv.Must(t, h.Silence(ctx, Web1, ""))
	s := expectSilences(t, url, 30*time.Minute)[0]
	s.Comment += " See ticket 7."
	testenv.Must(t, person.put(ctx, s))
	h.Settings.Duration = time.Hour
	testenv.Must(t, h.Silence(ctx, Web1, ""))
	if s = expectSilences(t, url, time.Hour)[0]; !strings.Contains(s.Comment, "ticket 7") {
		t.Errorf("the comment is %q", s.Comment)
	}

	s.EndsAt = time.Now().Add(4 * time.Hour)
	testenv.Must(t, person.put(ctx, s))
	testenv.Must(t, h.Silence(ctx, Web1, ""))
	testenv.Must(t, h.Unsilence(ctx, Web1, false))
	expectSilences(t, url, 4*time.Hour)
}

// TestSilenceUsesTheServersClock: the server is years behind this machine, needs a token, and cannot list its alerts.
func TestSilenceUsesTheServersClock(t *testing.T) {
	now := time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	var stored atomic.Pointer[[]silence]
	stored.Store(&[]silence{})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Date", now.Format(http.TimeFormat))
		var s silence
		switch {
		case r.Header.Get("Authorization") != "Bearer s3cret", r.URL.Path != "/api/v2/silences":
			w.WriteHeader(http.StatusForbidden)
		case r.Method == http.MethodGet:
			_ = json.NewEncoder(w).Encode(stored.Load())
		case json.NewDecoder(r.Body).Decode(&s) == nil:
			s.ID, s.Status.State = "1", silenceActive
			stored.Store(&[]silence{s})
			fmt.Fprint(w, `{"silenceID":"1"}`)
		}
	}))
	t.Cleanup(server.Close)
	h := Silencing(server.URL)
	h.Settings.TokenFile = filepath.Join(t.TempDir(), "token")
	hosttest.Write(t, h.Settings.TokenFile, "s3cret\n")
	lasts := func(want time.Duration) {
		t.Helper()
		if all := *stored.Load(); len(all) != 1 || all[0].StartsAt.After(now) || all[0].EndsAt.Sub(now) != want {
			t.Errorf("the silences are %+v, want one for %v from %v", all, want, now)
		}
	}
	testenv.Must(t, h.Silence(t.Context(), Web1, ""))
	lasts(30 * time.Minute)
	testenv.Must(t, h.Unsilence(t.Context(), Web1, true))
	lasts(alertLag)
}

// The Alertmanager that is built into Grafana confirms a silence with status 202.
func TestSilenceInGrafana(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			fmt.Fprint(w, "[]")
			return
		}
		w.WriteHeader(http.StatusAccepted)
		fmt.Fprint(w, `{"silenceID":"1"}`)
	}))
	t.Cleanup(server.Close)

	testenv.Must(t, Silencing(server.URL).Silence(t.Context(), Web1, ""))
}

func TestSilenceFails(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch prefix, _, _ := strings.Cut(r.URL.Path[1:], "/"); {
		case prefix == "hang":
			<-r.Context().Done()
		case prefix == "login":
			fmt.Fprint(w, "<html>")
		case prefix == "full" && r.Method == http.MethodPost:
			http.Error(w, `"too many silences"`, http.StatusBadRequest)
		default:
			fmt.Fprint(w, "[]")
		}
	}))
	t.Cleanup(server.Close)
	for prefix, want := range map[string]string{"login": "no list of silences", "full": "status 400: too many silences", "deaf": "no ID of a silence"} {
		if err := Silencing(server.URL+"/"+prefix).Silence(t.Context(), Web1, ""); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: the error is %v, want %q", prefix, err, want)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := Silencing(server.URL+"/hang").Unsilence(ctx, Web1, true); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a server that hangs: the error is %v", err)
	}
	off := Silencer{&config.Silence{}}
	testenv.Must(t, errors.Join(off.Silence(ctx, Web1, ""), off.Unsilence(ctx, Web1, true)))
}
