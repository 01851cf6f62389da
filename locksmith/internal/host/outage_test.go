package host

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/internal/config"
	"github.com/coordd/coordd/locksmith/internal/health"
)

func TestWhichFailuresShowAnOutage(t *testing.T) {
	t.Setenv("DBUS_SYSTEM_BUS_ADDRESS", "unix:path="+t.TempDir()+"/none")
	broken := httptest.NewServer(http.NotFoundHandler())
	defer broken.Close()
	hangs := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
	defer hangs.Close()
	untrusted := httptest.NewTLSServer(http.NotFoundHandler())
	defer untrusted.Close()
	stopped := httptest.NewServer(http.NotFoundHandler())
	stopped.Close()
	const short = 50 * time.Millisecond
	for name, c := range map[string]struct {
		checks   config.Health
		isOutage bool
	}{
		"a closed port":           {config.Health{TCP: []string{stopped.Listener.Addr().String()}}, true},
		"a wrong status":          {config.Health{HTTP: []config.HTTPCheck{{URL: broken.URL}}}, true},
		"a server that hangs":     {config.Health{HTTP: []config.HTTPCheck{{URL: hangs.URL}}, Timeout: short}, true},
		"a program that fails":    {config.Health{Exec: [][]string{{"false"}}}, true},
		"a program that hangs":    {config.Health{Exec: [][]string{{"sleep", "600"}}, Timeout: short}, true},
		"one of two failures":     {config.Health{Exec: [][]string{{"false"}, {"/missing"}}}, true},
		"a program beside a port": {config.Health{Exec: [][]string{{"false"}}, TCP: []string{broken.Listener.Addr().String()}}, false},
		"a missing program":       {config.Health{Exec: [][]string{{"/missing"}}}, false},
		"a script that lacks one": {config.Health{Exec: [][]string{{"sh", "-c", "/missing"}}}, false},
		"an unknown CA":           {config.Health{HTTP: []config.HTTPCheck{{URL: untrusted.URL}}}, false},
		"no bus":                  {config.Health{Units: []string{"nginx.service"}, BootComplete: true, SystemRunning: true}, false},
	} {
		if c.checks.Timeout == 0 {
			c.checks.Timeout = time.Minute
		}
		_, err := (&Host{Settings: &config.Config{Health: c.checks}}).Health(t.Context())
		if err == nil || health.ShowsOutage(err) != c.isOutage {
			t.Errorf("%s: the checks return %v; want a failure, and an outage: %v", name, err, c.isOutage)
		}
	}
}
