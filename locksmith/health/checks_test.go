package health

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

	"go.yaml.in/yaml/v3"

	"github.com/coordd/coordd/cmd/local/ports"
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
		check HTTPCheck
		why   string
	}{
		"success":            {HTTPCheck{URL: "/ok"}, ""},
		"contains":           {HTTPCheck{URL: "/ok", Contains: "green"}, ""},
		"does not contain":   {HTTPCheck{URL: "/ok", Contains: "blue"}, `the answer does not contain "blue"`},
		"failure":            {HTTPCheck{URL: "/sick"}, "status 503"},
		"expected failure":   {HTTPCheck{URL: "/sick", Status: 503, Contains: "red"}, ""},
		"other status":       {HTTPCheck{URL: "/ok", Status: 204}, "status 200 instead of 204"},
		"redirect":           {HTTPCheck{URL: "/elsewhere"}, "status 302"},
		"expected redirect":  {HTTPCheck{URL: "/elsewhere", Status: 302}, ""},
		"too long":           {HTTPCheck{URL: "/flood", Contains: "x"}, "fetch: the answer is too long: more than 1048576 bytes"},
		"too long, not read": {HTTPCheck{URL: "/flood"}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			full := url + c.check.URL
			c.check.URL = full
			want := c.why
			if want != "" {
				want = "http " + full + ": " + want
			}
			if r := run(t, only(func(cfg *Config) { cfg.HTTP = []HTTPCheck{c.check} })); r.Why() != want {
				t.Errorf("the reason is %q, want %q", r.Why(), want)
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
	closed, err := ports.Take(1)
	if err != nil {
		t.Fatal(err)
	}
	r := run(t, only(func(c *Config) {
		c.TCP = []string{open.Addr().String(), fmt.Sprintf("127.0.0.1:%d", closed[0])}
		c.Exec = [][]string{{"/bin/true"}, {"/bin/sh", "-c", "echo a disk is missing; exit 2"}, {"/nowhere/check"}}
	}))
	var errs []string
	for _, result := range r {
		errs = append(errs, result.Error)
	}
	want := []string{"", "connection refused", "", "exit code 2: a disk is missing", "no such file"}
	if r.Why() == "" || !slices.EqualFunc(errs, want, func(got, want string) bool {
		return (got == "") == (want == "") && strings.Contains(got, want)
	}) {
		t.Errorf("the errors are %q, want %q", errs, want)
	}
}

// TestHangingChecks: all checks fail at the timeout, even if there are more than run at the same time. They also
// fail if their context has ended.
func TestHangingChecks(t *testing.T) {
	url := serve(t)
	c := Config{Timeout: 100 * time.Millisecond}
	for i := range atOnce + 2 {
		c.HTTP = append(c.HTTP, HTTPCheck{URL: fmt.Sprintf("%s/hang?%d", url, i)})
		c.Exec = append(c.Exec, []string{"/bin/sh", "-c", `trap "" TERM; while :; do sleep 60; done`})
	}
	r := run(t, c)
	for _, result := range r {
		if !strings.Contains(result.Error, "deadline exceeded") {
			t.Errorf("the hanging check returned %+v", result)
		}
	}
	if why := r.Why(); !strings.HasSuffix(why, " and 15 more") {
		t.Errorf("the reason lists too many checks: %q", why)
	}

	c.Timeout = time.Minute
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if r := New(c).Health(ctx); r.Why() == "" {
		t.Errorf("the checks passed after the end of their context: %+v", r)
	}
}

func TestNothingToCheck(t *testing.T) {
	if r := run(t, Config{Timeout: time.Second}); r.Why() != "" {
		t.Errorf("a configuration without checks failed: %+v", r)
	}
}

func TestConfig(t *testing.T) {
	var c Config
	c.Defaults()
	if err := c.Validate(); err != nil || !c.BootComplete || c.SystemRunning {
		t.Errorf("defaults: %+v, %v", c, err)
	}
	const text = `
boot_complete: false
system_running: true
units: [nginx.service, getty@tty1.service, 'dev-disk-by\x2dlabel-data.device']
http: [{url: 'https://[::1]:8443/', status: 204, contains: ok, ca_file: /ca.pem}]
tcp: ['[::1]:22', localhost:80]
exec: [[/bin/check, -q]]
timeout: 2s
stable_for: 1m
deadline: 0s
`
	if err := yaml.Unmarshal([]byte(text), &c); err != nil {
		t.Fatal(err)
	}
	if err := c.Validate(); err != nil || c.BootComplete || !c.SystemRunning || len(c.Units) != 3 || c.HTTP[0] != (HTTPCheck{"https://[::1]:8443/", 204, "ok", "/ca.pem"}) ||
		c.TCP[1] != "localhost:80" || c.Exec[0][1] != "-q" || c.Timeout != 2*time.Second || c.StableFor != time.Minute || c.Deadline != 0 {
		t.Errorf("the YAML file gives %+v, %v", c, err)
	}
	c = Config{
		Units:     []string{"nginx", ".service", "a b.service", "../x.service", "x.conf", ""},
		HTTP:      []HTTPCheck{{URL: "localhost"}, {URL: "http://u:s3cret@h:p/"}, {URL: "http://h", Status: 99}},
		TCP:       []string{"localhost", ":22", "h:0", "h:65536", "h:ssh"},
		Exec:      [][]string{{}},
		StableFor: -1, Deadline: -1,
	}
	want := []string{
		"health.units[0]: ", "health.units[1]: ", "health.units[2]: ", "health.units[3]: ", "health.units[4]: ", "health.units[5]: ",
		"health.http[0].url: ", "health.http[1].url: ", "health.http[2].status: ",
		"health.tcp[0]: ", "health.tcp[1]: ", "health.tcp[2]: ", "health.tcp[3]: ", "health.tcp[4]: ",
		"health.exec[0]: ", "health.timeout: ", "health.stable_for: ", "health.deadline: ",
	}
	err := c.Validate()
	if err == nil || !slices.EqualFunc(strings.Split(err.Error(), "\n"), want, strings.HasPrefix) || strings.Contains(err.Error(), "s3cret") {
		t.Errorf("Validate returned\n%v\nwant errors that begin with %q", err, want)
	}
}
