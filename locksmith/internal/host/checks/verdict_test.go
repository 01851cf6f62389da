package checks

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
)

func TestVerdictOfChecks(t *testing.T) {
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
		checks config.Health
		want   health.Verdict
	}{
		"a closed port":           {config.Health{TCP: []string{stopped.Listener.Addr().String()}}, health.Down},
		"a wrong status":          {config.Health{HTTP: []config.HTTPCheck{{URL: broken.URL}}}, health.Down},
		"a server that hangs":     {config.Health{HTTP: []config.HTTPCheck{{URL: hangs.URL}}, Timeout: short}, health.Down},
		"a program that fails":    {config.Health{Exec: [][]string{{"false"}}}, health.Down},
		"a program that hangs":    {config.Health{Exec: [][]string{{"sleep", "600"}}, Timeout: short}, health.Down},
		"one of two failures":     {config.Health{Exec: [][]string{{"false"}, {"/missing"}}}, health.Suspect + 1},
		"a program beside a port": {config.Health{Exec: [][]string{{"false"}}, TCP: []string{broken.Listener.Addr().String()}}, health.Suspect + 1},
		"a missing program":       {config.Health{Exec: [][]string{{"/missing"}}}, health.Suspect},
		"a script that lacks one": {config.Health{Exec: [][]string{{"sh", "-c", "/missing"}}}, health.Suspect},
		"an unknown CA":           {config.Health{HTTP: []config.HTTPCheck{{URL: untrusted.URL}}}, health.Suspect},
		"no bus":                  {config.Health{Units: []string{"nginx.service"}, BootComplete: true, SystemRunning: true}, health.Suspect},
	} {
		if c.checks.Timeout == 0 {
			c.checks.Timeout = time.Minute
		}
		_, err := (&Checker{Settings: &config.Config{Health: c.checks}}).Health(t.Context())
		if got := health.VerdictOf(err); got != c.want {
			t.Errorf("%s: the verdict on %v is %d, want %d", name, err, got, c.want)
		}
	}
}
