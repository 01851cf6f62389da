package daemon

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
)

// supervisor informs the service manager and clients of /healthz. Its data come from the
// agent's own loop, so both notice an agent that hangs.
type supervisor struct {
	watchdog time.Duration // of the unit; 0: none

	mu     sync.Mutex
	status slots.Status
	until  time.Time // when the agent must have reported again
}

func newSupervisor() *supervisor {
	watchdog, _ := daemon.SdWatchdogEnabled(false) // 0 after an error: it is invalid, or for another process
	return &supervisor{watchdog: watchdog, until: time.Now().Add(time.Minute)}
}

// notifySystemd informs the service manager, if there is one. It ignores errors, because the
// service manager notices missing messages.
func notifySystemd(lines ...string) { _, _ = daemon.SdNotify(false, strings.Join(lines, "\n")) }

// report records the status, and when the agent will report again. It adjusts the watchdog
// timeout to that, because hooks may take longer than the unit file allows.
func (s *supervisor) report(status slots.Status, within time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.status, s.until = status, time.Now().Add(within)
	lines := []string{"STATUS=" + describe(status)}
	if s.watchdog > 0 {
		lines = append(lines, fmt.Sprintf("WATCHDOG_USEC=%d", max(s.watchdog, within).Microseconds()), "WATCHDOG=1")
	}
	notifySystemd(lines...)
}

// last returns the status that the agent reported last.
func (s *supervisor) last() slots.Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status
}

func describe(s slots.Status) string {
	text := string(s.State)
	if s.Wanted != "" {
		text += "; wanted: " + s.Wanted
	}
	if len(s.Blocked) > 0 {
		text += "; " + strings.Join(s.Blocked, "; ")
	}
	if !s.Opens.IsZero() {
		text += "; opens " + human.Time(s.Opens.Local())
	}
	return line.Of(text, maxLine)
}

// maxLine limits the length of one line of text, in bytes. A notification that is too
// long for the service manager's socket is lost, and with it the message to the watchdog.
const maxLine = 2000

// ServeHTTP answers /healthz with the status, and with an error if the agent has not reported in time.
func (s *supervisor) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	s.mu.Lock()
	late := time.Since(s.until)
	answer := map[string]any{"alive": late <= 0, "status": s.status}
	s.mu.Unlock()
	w.Header().Set("Content-Type", "application/json")
	if late > 0 {
		answer["error"] = fmt.Sprintf("the agent hangs: overdue by %v", human.Age(late))
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	_ = json.NewEncoder(w).Encode(answer) // an error means that the client has gone
}

// Limits of the HTTP server.
const (
	readTimeout    = 10 * time.Second
	writeTimeout   = 30 * time.Second
	maxHeaderBytes = 16 << 10
)

// server serves /healthz and the metrics.
func (s *supervisor) server(registry *prometheus.Registry) *http.Server {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	mux.Handle("GET /healthz", s)
	return &http.Server{Handler: mux, ReadTimeout: readTimeout, WriteTimeout: writeTimeout, MaxHeaderBytes: maxHeaderBytes}
}
