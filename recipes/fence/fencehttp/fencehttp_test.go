package fencehttp_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/fence/fencehttp"
)

const lock = "/coordd/locks/report"

func granted(t testing.TB, resource string, revision int64) fence.Token {
	t.Helper()
	token, err := fence.New(fence.Fields{Cluster: 1, Mode: fence.Exclusive, Resource: resource, Revision: revision, Key: "q/1"})
	if err != nil {
		t.Fatal(err)
	}
	return token
}

func TestHandlerAnswers(t *testing.T) {
	guard := fence.NewGuard(lock)
	if err := guard.Advance(granted(t, lock, 7)); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		what    string
		headers []string
		status  int
	}{
		{"no token", nil, http.StatusPreconditionRequired},
		{"empty token", []string{""}, http.StatusBadRequest},
		{"malformed token", []string{"f1:zz"}, http.StatusBadRequest},
		{"token of 10 KiB", []string{strings.Repeat("f", 10<<10)}, http.StatusBadRequest},
		{"two tokens", []string{granted(t, lock, 7).String(), granted(t, lock, 8).String()}, http.StatusBadRequest},
		{"stale token", []string{granted(t, lock, 6).String()}, http.StatusPreconditionFailed},
		{"token of another resource", []string{granted(t, "/other", 9).String()}, http.StatusPreconditionFailed},
		{"current token", []string{granted(t, lock, 7).String()}, http.StatusNoContent},
		{"newer token", []string{granted(t, lock, 8).String()}, http.StatusNoContent},
		{"token below the newer one", []string{granted(t, lock, 7).String()}, http.StatusPreconditionFailed},
	} {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
		r.Header[fencehttp.Header] = c.headers
		w := httptest.NewRecorder()
		fencehttp.Handler(guard, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if token, ok := fence.FromContext(r.Context()); !ok || token.String() != c.headers[0] {
				t.Errorf("%s: the handler got %s, %t", c.what, token, ok)
			}
			w.WriteHeader(http.StatusNoContent)
		})).ServeHTTP(w, r)
		if w.Code != c.status {
			t.Errorf("%s: status %d, want %d: %s", c.what, w.Code, c.status, w.Body)
		}
		if w.Body.Len() > 1024 {
			t.Errorf("%s: the answer has %d bytes", c.what, w.Body.Len())
		}
	}
}

func TestHandlerWithoutGuardOnlyParses(t *testing.T) {
	h := fencehttp.Handler(nil, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {}))
	for revision, want := range map[string]int{granted(t, lock, 9).String(): 200, granted(t, "/other", 1).String(): 200, "f1": 400} {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
		r.Header.Set(fencehttp.Header, revision)
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if w.Code != want {
			t.Errorf("%s: status %d, want %d", revision, w.Code, want)
		}
	}
}

func TestStatusOfOtherErrors(t *testing.T) {
	if got := fencehttp.Status(errors.New("disk full")); got != http.StatusInternalServerError {
		t.Errorf("Status of another error = %d, want 500", got)
	}
	if got := fencehttp.Status(fmt.Errorf("write: %w", &fence.StaleError{})); got != http.StatusPreconditionFailed {
		t.Errorf("Status of a StaleError = %d, want 412", got)
	}
}

func TestTransportSendsTheTokenOfTheContext(t *testing.T) {
	var got []string
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { got = r.Header.Values(fencehttp.Header) }))
	defer server.Close()
	client := &http.Client{Transport: &fencehttp.Transport{}}
	token := granted(t, lock, 7)

	plain, err := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL, nil)
	if err != nil {
		t.Fatal(err)
	}
	fenced := plain.Clone(fence.NewContext(t.Context(), token))
	fenced.Header.Set(fencehttp.Header, "an old one")
	for request, want := range map[*http.Request][]string{plain: nil, fenced: {token.String()}} {
		response, err := client.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("the transport sent the tokens %q, want %q", got, want)
		}
	}
	if fenced.Header.Get(fencehttp.Header) != "an old one" {
		t.Error("the transport changed the caller's request")
	}
}

// A request that the service refuses to its sender leaves no mark, and locks nobody out while it lasts.
func TestHandlerForgetsTheTokenOfARefusedSender(t *testing.T) {
	for what, c := range map[string]struct {
		answer func(http.ResponseWriter)
		kept   bool
	}{
		"401":            {func(w http.ResponseWriter) { http.Error(w, "who?", http.StatusUnauthorized) }, false},
		"103, then 403":  {func(w http.ResponseWriter) { w.WriteHeader(103); w.WriteHeader(403) }, false},
		"no answer":      {func(http.ResponseWriter) {}, true},
		"404":            {func(w http.ResponseWriter) { w.WriteHeader(404) }, false},
		"412":            {func(w http.ResponseWriter) { w.WriteHeader(412) }, false},
		"304":            {func(w http.ResponseWriter) { w.WriteHeader(304) }, true},
		"500":            {func(w http.ResponseWriter) { w.WriteHeader(500) }, false},
		"400":            {func(w http.ResponseWriter) { w.WriteHeader(400) }, false},
		"to a login":     {func(w http.ResponseWriter) { w.WriteHeader(302) }, false},
		"body, then 401": {func(w http.ResponseWriter) { fmt.Fprint(w, "report"); w.WriteHeader(401) }, true},
	} {
		guard := fence.NewGuard(lock)
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
		r.Header.Set(fencehttp.Header, granted(t, lock, 9).String())
		fencehttp.Handler(guard, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if err := guard.Check(granted(t, lock, 8)); err != nil {
				t.Errorf("%s: before the service has decided, the holder gets %v", what, err)
			}
			c.answer(w)
		})).ServeHTTP(httptest.NewRecorder(), r)
		if err := guard.Check(granted(t, lock, 8)); (err != nil) != c.kept {
			t.Errorf("%s: afterwards a lower token gets %v", what, err)
		}
	}
}

func TestSenderWhoHangsUpLeavesNoMark(t *testing.T) {
	guard := fence.NewGuard(lock)
	ctx, hangUp := context.WithCancel(t.Context())
	r := httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil)
	r.Header.Set(fencehttp.Header, granted(t, lock, 9).String())
	fencehttp.Handler(guard, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { hangUp() })).ServeHTTP(httptest.NewRecorder(), r)
	if err := guard.Check(granted(t, lock, 8)); err != nil {
		t.Error(err)
	}
}

func TestRefusalDoesNotShowTheHoldersToken(t *testing.T) {
	guard, holder := fence.NewGuard(lock), granted(t, lock, 9)
	if err := guard.Advance(holder); err != nil {
		t.Fatal(err)
	}
	w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
	r.Header.Set(fencehttp.Header, granted(t, lock, 1).String())
	fencehttp.Handler(guard, http.NotFoundHandler()).ServeHTTP(w, r)
	if w.Code != http.StatusPreconditionFailed || strings.Contains(w.Body.String(), holder.String()) {
		t.Errorf("the answer is %d %q", w.Code, w.Body)
	}
}

// The former holder writes after the next one's handler has read. The next one must not get what was read.
func TestOutdatedReadIsNotSent(t *testing.T) {
	guard, report := fence.NewGuard(lock), "draft"
	handler := fencehttp.Handler(guard, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		read := report
		_ = guard.Do(granted(t, lock, 8), func() error { report += ", late"; return nil }) // refused the second time
		w.Header().Set("ETag", read)
		fmt.Fprint(w, read)
	}))
	get := func() *httptest.ResponseRecorder {
		w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
		r.Header.Set(fencehttp.Header, granted(t, lock, 9).String())
		handler.ServeHTTP(w, r)
		return w
	}
	if w := get(); w.Code != http.StatusServiceUnavailable || strings.Contains(fmt.Sprint(w.Header(), w.Body), "draft") {
		t.Errorf("the first answer is %d %v %q", w.Code, w.Header(), w.Body)
	}
	if w := get(); w.Code != http.StatusOK || w.Body.String() != report || report != "draft, late" {
		t.Errorf("the second answer is %d %q, and the report %q", w.Code, w.Body, report)
	}
}

func TestHandlersCanFlushAndHijack(t *testing.T) {
	server := httptest.NewServer(fencehttp.Handler(fence.NewGuard(lock), http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if err := http.NewResponseController(w).EnableFullDuplex(); err != nil {
			t.Error(err)
		}
		w.WriteHeader(http.StatusAccepted)
		w.(http.Flusher).Flush()
		conn, _, err := w.(http.Hijacker).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		fmt.Fprint(conn, "3\r\nraw\r\n0\r\n\r\n")
		conn.Close()
	})))
	defer server.Close()
	r, err := http.NewRequestWithContext(fence.NewContext(t.Context(), granted(t, lock, 7)), http.MethodGet, server.URL, nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := (&http.Client{Transport: &fencehttp.Transport{}}).Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if body, err := io.ReadAll(response.Body); response.StatusCode != http.StatusAccepted || string(body) != "raw" {
		t.Errorf("the response is %s, %q, %v", response.Status, body, err)
	}
}
