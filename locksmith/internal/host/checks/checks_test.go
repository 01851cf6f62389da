package checks

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/locksmith/config"
)

// serve starts a server whose paths behave differently.
func serve(t *testing.T) (url string) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/ok":
			fmt.Fprint(w, "status: green")
		case "/sick":
			http.Error(w, "status: red", http.StatusServiceUnavailable)
		case "/elsewhere":
			http.Redirect(w, r, "/ok", http.StatusFound)
		case "/hang":
			<-r.Context().Done()
		case "/flood":
			w.Write(make([]byte, 3*maxBody))
		}
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func TestHTTP(t *testing.T) {
	url := serve(t)
	for name, c := range map[string]struct {
		check config.HTTPCheck
		why   string
	}{
		"success":            {config.HTTPCheck{URL: "/ok"}, ""},
		"contains":           {config.HTTPCheck{URL: "/ok", Contains: "green"}, ""},
		"does not contain":   {config.HTTPCheck{URL: "/ok", Contains: "blue"}, `the answer does not contain "blue"`},
		"failure":            {config.HTTPCheck{URL: "/sick"}, "status 503"},
		"expected failure":   {config.HTTPCheck{URL: "/sick", Status: 503, Contains: "red"}, ""},
		"other status":       {config.HTTPCheck{URL: "/ok", Status: 204}, "status 200 instead of 204"},
		"redirect":           {config.HTTPCheck{URL: "/elsewhere"}, "status 302"},
		"expected redirect":  {config.HTTPCheck{URL: "/elsewhere", Status: 302}, ""},
		"too long":           {config.HTTPCheck{URL: "/flood", Contains: "x"}, "fetch: the answer is too long: more than 1048576 bytes"},
		"too long, not read": {config.HTTPCheck{URL: "/flood"}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			full := url + c.check.URL
			c.check.URL = full
			want := c.why
			if want != "" {
				want = "http " + full + ": " + want
			}
			if r := check(t, only(func(cfg *config.Health) { cfg.HTTP = []config.HTTPCheck{c.check} })); r.why != want {
				t.Errorf("the reason is %q, want %q", r.why, want)
			}
		})
	}
}

func TestTCPAndExec(t *testing.T) {
	open, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { open.Close() })
	closed, err := local.TakePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	c := only(func(c *config.Health) {
		c.TCP = []string{open.Addr().String(), fmt.Sprintf("127.0.0.1:%d", closed[0])}
		c.Exec = [][]string{{"/bin/true"}, {"/bin/sh", "-c", "echo a disk is missing; exit 2"}, {"/nowhere/check"}}
	})
	var errs []string
	for _, p := range (&Checker{Settings: &config.Config{Health: c}}).check(t.Context()) {
		errs = append(errs, strings.TrimSuffix(fmt.Sprint(p.Err), "<nil>"))
	}
	want := []string{"", "connection refused", "", "exit code 2: a disk is missing", "no such file"}
	if !slices.EqualFunc(errs, want, func(got, want string) bool {
		return (got == "") == (want == "") && strings.Contains(got, want)
	}) {
		t.Errorf("the errors are %q, want %q", errs, want)
	}
}

// TestHangingChecks: all checks fail at the timeout, even if there are more than run at the same time. They also
// fail if their context has ended.
func TestHangingChecks(t *testing.T) {
	url := serve(t)
	c := config.Health{Timeout: 100 * time.Millisecond}
	for i := range checksAtOnce + 2 {
		c.HTTP = append(c.HTTP, config.HTTPCheck{URL: fmt.Sprintf("%s/hang?%d", url, i)})
		c.Exec = append(c.Exec, []string{"/bin/sh", "-c", `trap "" TERM; while :; do sleep 60; done`})
	}
	for _, p := range (&Checker{Settings: &config.Config{Health: c}}).check(t.Context()) {
		if !strings.Contains(fmt.Sprint(p.Err), "timed out after 100ms") {
			t.Errorf("the hanging check %s returned %v", p.Name, p.Err)
		}
	}
	if why := check(t, c).why; !strings.HasSuffix(why, " and 15 more") {
		t.Errorf("the reason lists too many checks: %q", why)
	}

	c.Timeout = time.Minute
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if r := checkUntil(ctx, c); r.why == "" {
		t.Errorf("the checks passed after the end of their context: %+v", r)
	}
}

func TestNothingToCheck(t *testing.T) {
	if r := check(t, config.Health{Timeout: time.Second}); r.why != "" {
		t.Errorf("a configuration without checks failed: %+v", r)
	}
}
