package grpcserver

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/interop/grpc_testing"
)

// httpCases are requests with handlers. Both net/http's server and this one must answer them alike.
var httpCases = []struct {
	name, method, path string
	body               string
	header             http.Header
	serve              http.HandlerFunc
}{
	{name: "nothing written", method: "GET", path: "/", serve: func(http.ResponseWriter, *http.Request) {}},
	{name: "JSON", method: "GET", path: "/a?b=c%20d", serve: func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, "%q %q %q %q %v", r.Method, r.URL.Path, r.URL.Query().Get("b"), r.RequestURI, r.TLS != nil)
	}},
	{name: "sniffed type", method: "GET", path: "/", serve: func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "<html>") }}, // the client checks the response
	{name: "error", method: "GET", path: "/", serve: http.NotFound},
	{name: "redirect", method: "GET", path: "/", serve: func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, "/console/", http.StatusFound) }},
	{name: "headers that are late, repeated or of the connection", method: "GET", path: "/", serve: func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Add("X", "1")
		w.Header().Add("X", "2")
		w.Header().Set("Connection", "close")
		w.Header().Set("Transfer-Encoding", "chunked")
		w.WriteHeader(http.StatusTeapot)
		w.Header().Set("Late", "1")
		w.WriteHeader(http.StatusOK)
	}},
	{name: "HEAD", method: "HEAD", path: "/", serve: func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "hello") }}, // the client checks the response
	{name: "no content", method: "DELETE", path: "/", serve: func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusNoContent)
		if _, err := io.WriteString(w, "hello"); !errors.Is(err, http.ErrBodyNotAllowed) {
			panic(fmt.Sprintf("Write after 204: %v", err))
		}
	}},
	{name: "request's headers and body", method: "POST", path: "/", body: strings.Repeat("body", 100_000), header: http.Header{"Cookie": {"a=b; c=d"}, "Authorization": {strings.Repeat("t", 10_000)}},
		serve: func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprintln(w, r.Host != "", r.ContentLength, r.Header["Cookie"], len(r.Header.Get("Authorization")), r.Proto)
			_, _ = io.Copy(w, r.Body) // the client checks the response
		}},
	{name: "unread body", method: "POST", path: "/", body: strings.Repeat("body", 100_000), serve: func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "too large", http.StatusRequestEntityTooLarge)
	}},
	{name: "panic", method: "GET", path: "/", serve: func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }},
}

// TestHTTPDifferential sends HTTP requests to net/http's server and to this one.
func TestHTTPDifferential(t *testing.T) {
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	var handler http.ServeMux
	for i, c := range httpCases {
		handler.Handle(fmt.Sprintf("/%d/", i), http.StripPrefix(fmt.Sprintf("/%d", i), c.serve))
	}
	theirs := &http.Server{Handler: &handler, Protocols: &protocols}
	their, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go theirs.Serve(their)
	t.Cleanup(func() { theirs.Close() })
	cfg := testConfig()
	cfg.HTTP = &handler
	_, our := listen(t, cfg, echo{})
	client := http.Client{Transport: &http.Transport{Protocols: &protocols}, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	t.Cleanup(client.CloseIdleConnections)
	for i, c := range httpCases {
		t.Run(c.name, func(t *testing.T) {
			ask := func(address string) string {
				r, err := http.NewRequestWithContext(t.Context(), c.method, fmt.Sprintf("http://%s/%d%s", address, i, c.path), strings.NewReader(c.body))
				if err != nil {
					t.Fatal(err)
				}
				maps.Copy(r.Header, c.header)
				return describeResponse(client.Do(r))
			}
			if want, got := ask(their.Addr().String()), ask(our); want != got {
				t.Errorf("net/http:\n%.1000s\nours:\n%.1000s", want, got)
			}
		})
	}
}

// TestWriteDeadline checks that a response whose deadline has passed is partitioned, and that the connection stays.
func TestWriteDeadline(t *testing.T) {
	begun := make(chan struct{})
	cfg := testConfig()
	cfg.HTTP = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/late" {
			return
		}
		control := http.NewResponseController(w)
		_ = control.Flush()
		<-begun
		_ = control.SetWriteDeadline(time.Now())
		for err := error(nil); err == nil; {
			_, err = w.Write(make([]byte, 10_000))
		}
	})
	_, address := listen(t, cfg, echo{})
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	client := http.Client{Transport: &http.Transport{Protocols: &protocols}}
	t.Cleanup(client.CloseIdleConnections)
	ask := func(path string) error {
		r, err := client.Get("http://" + address + path)
		if err != nil {
			return err
		}
		defer r.Body.Close()
		if path == "/late" {
			close(begun)
		}
		_, err = io.Copy(io.Discard, r.Body)
		return err
	}
	if err := ask("/late"); err == nil {
		t.Error("the late response ended like a whole one")
	}
	if err := ask("/"); err != nil {
		t.Errorf("the next request failed: %v", err)
	}
}

func describeResponse(r *http.Response, err error) string {
	if err != nil {
		return "no response"
	}
	defer r.Body.Close()
	body, err := io.ReadAll(r.Body)
	var b strings.Builder
	fmt.Fprintln(&b, r.Status, r.ContentLength)
	for _, name := range slices.Sorted(maps.Keys(r.Header)) {
		if name == "Date" {
			r.Header.Set(name, fmt.Sprint(len(r.Header.Get(name)), " bytes"))
		}
		fmt.Fprintln(&b, name, r.Header[name])
	}
	if err != nil {
		return b.String() + "cut off"
	}
	return b.String() + string(body)
}

// TestHTTPBesideCalls checks that one connection carries gRPC calls and an HTTP request whose parts arrive when the
// handler flushes them, and that the handler learns when the client leaves.
func TestHTTPBesideCalls(t *testing.T) {
	next, left := make(chan string), make(chan error, 1)
	cfg := testConfig()
	cfg.HTTP = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for part := range next {
			_, _ = io.WriteString(w, part) // the client checks the response
			w.(http.Flusher).Flush()
		}
		<-r.Context().Done()
		left <- r.Context().Err()
	})
	_, address := listen(t, cfg, echo{})
	w := dial(t, address)
	a := w.open(1, true, field(":method", "GET"), field(":scheme", "http"), field(":path", "/"), field(":authority", "test"))
	for i, part := range []string{"one", "two", "three"} {
		next <- part
		w.await(part, func() bool { return bytes.HasSuffix(a.data, []byte(part)) })
		if got := w.finish(w.unary(uint32(3+2*i), &grpc_testing.SimpleRequest{})).status(); got != "0" {
			t.Errorf("a call beside the request ended with status %q", got)
		}
	}
	close(next)
	w.WriteRSTStream(1, http2.ErrCodeCancel)
	if err := <-left; !errors.Is(err, context.Canceled) {
		t.Errorf("after the client had left, the context of the request had the error %v", err)
	}
}

// TestHTTPHandlerPanics checks that a panic ends only the request.
func TestHTTPHandlerPanics(t *testing.T) {
	cfg := testConfig()
	cfg.HTTP = http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic("a fault of the handler") })
	_, address := listen(t, cfg, echo{})
	w := dial(t, address)
	a := w.open(1, true, field(":method", "GET"), field(":scheme", "http"), field(":path", "/"))
	w.await("RST_STREAM", func() bool { return a.reset != nil })
	if got := w.finish(w.unary(3, &grpc_testing.SimpleRequest{})).status(); got != "0" {
		t.Errorf("a later call ended with status %q", got)
	}
}

// TestHTTPReadDeadline checks that a handler does not wait for a slow body after its deadline.
func TestHTTPReadDeadline(t *testing.T) {
	cfg := testConfig()
	cfg.HTTP = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).SetReadDeadline(time.Now())
		if _, err := io.ReadAll(r.Body); err != nil {
			http.Error(w, err.Error(), http.StatusRequestTimeout)
		}
	})
	_, address := listen(t, cfg, echo{})
	w := dial(t, address)
	a := w.finish(w.open(1, false, field(":method", "POST"), field(":scheme", "http"), field(":path", "/")))
	if got := a.header.Get(":status"); got != "408" {
		t.Errorf("status %s, want 408", got)
	}
}
