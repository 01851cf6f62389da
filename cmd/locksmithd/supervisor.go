package main

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
)

// supervisor informs the service manager and clients of /healthz. Its data come from the
// agent's own loop, so both notice an agent that hangs.
type supervisor struct {
	watchdog time.Duration // of the unit; 0: none

	mu     sync.Mutex
	status slots.Status
	until  time.Time     // when the agent must have reported again
	told   time.Duration // watchdog timeout that the service manager knows
	said   string        // status text that the service manager knows
}

func newSupervisor() *supervisor {
	watchdog, _ := daemon.SdWatchdogEnabled(false) // 0 after an error: it is invalid, or for another process
	return &supervisor{watchdog: watchdog, told: watchdog, until: time.Now().Add(time.Minute)}
}

// notify informs the service manager, if there is one. It ignores errors, because the
// service manager notices missing messages.
func notify(lines ...string) { _, _ = daemon.SdNotify(false, strings.Join(lines, "\n")) }

// tell records the status, and when the agent will report again. It adjusts the watchdog
// timeout to that, because hooks may take longer than the unit file allows.
func (s *supervisor) tell(status slots.Status, within time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.status, s.until = status, time.Now().Add(within)
	var lines []string
	if said := describe(status); said != s.said {
		s.said = said
		lines = append(lines, "STATUS="+said)
	}
	if s.watchdog > 0 {
		if d := max(s.watchdog, within); d != s.told {
			s.told = d
			lines = append(lines, fmt.Sprintf("WATCHDOG_USEC=%d", d.Microseconds()))
		}
		lines = append(lines, "WATCHDOG=1")
	}
	if len(lines) > 0 {
		notify(lines...)
	}
}

func describe(s slots.Status) string {
	text := s.State
	if s.Wanted != "" {
		text += "; wanted: " + s.Wanted
	}
	if len(s.Blocked) > 0 {
		text += "; " + strings.Join(s.Blocked, "; ")
	}
	if !s.Opens.IsZero() {
		text += "; opens " + s.Opens.Local().Format(time.RFC3339)
	}
	return line.Of(text, maxLine)
}

// maxLine limits the length of one line of text, in bytes. A notification that is too
// long for the service manager's socket is lost, and with it the message to the watchdog.
const maxLine = 2000

// alive returns the status, and an error if the agent has not reported in time.
func (s *supervisor) alive(now time.Time) (status slots.Status, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if late := now.Sub(s.until); late > 0 {
		return s.status, fmt.Errorf("the agent hangs: overdue by %v", late.Round(time.Second))
	}
	return s.status, nil
}
