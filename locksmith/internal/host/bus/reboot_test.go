package bus_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/host/bus/bustest"
)

const (
	shortly  = 50 * time.Millisecond // timeout if the event does not happen
	long     = time.Minute           // timeout if the event happens
	accepted = 2 * time.Second       // timeout of a reboot that succeeds: it limits the call, and then passes without a cancellation
)

func TestReboot(t *testing.T) {
	l := bustest.StartLogind(t)
	var c bus.Logind
	if err := c.Reboot(t.Context(), accepted, false); err != nil {
		t.Fatal(err)
	}
	// The flag makes block inhibitors apply to root too. No flag allows a
	// password prompt.
	if got := l.State().Reboots; !slices.Equal(got, []uint64{1}) {
		t.Errorf("the reboots have the flags %v, want 1", got)
	}
	if down, err := c.IsShuttingDown(t.Context()); err != nil || !down {
		t.Errorf("IsShuttingDown returned %t, %v", down, err)
	}
}

func TestRebootOfAnOldLogind(t *testing.T) {
	l := bustest.StartLogind(t)
	l.Refuse("RebootWithFlags", bus.UnknownMethod, "Unknown method 'RebootWithFlags'")
	var c bus.Logind
	if err := c.Reboot(t.Context(), accepted, false); err != nil || !slices.Equal(l.State().Reboots, []uint64{0}) {
		t.Errorf("the reboots have the flags %v, want 0; Reboot returned %v", l.State().Reboots, err)
	}
}

func TestSoftReboot(t *testing.T) {
	l := bustest.StartLogind(t)
	var c bus.Logind
	err := c.Reboot(t.Context(), long, true)
	if !errors.Is(err, bus.ErrNotSupported) || errors.Is(err, bus.ErrUncertain) || len(l.State().Reboots) != 0 {
		t.Errorf("with systemd 252, Reboot returned %v, want ErrNotSupported", err)
	}
	l.Refuse("RebootWithFlags", bus.UnknownMethod, "")
	if err := c.Reboot(t.Context(), long, true); !errors.Is(err, bus.ErrNotSupported) || len(l.State().Reboots) != 0 {
		t.Errorf("with a logind without flags, Reboot returned %v, want ErrNotSupported", err)
	}
	l.Refuse("RebootWithFlags", "", "")
	l.Set(func(s *bustest.State) { s.Flags |= 1 << 2 })
	if err := c.Reboot(t.Context(), accepted, true); err != nil || !slices.Equal(l.State().Reboots, []uint64{1 | 4}) {
		t.Errorf("with systemd 254, the reboots have the flags %v, want 5; Reboot returned %v", l.State().Reboots, err)
	}
}

// TestRebootFails: after some errors the machine stays up; after others it may
// still go down.
func TestRebootFails(t *testing.T) {
	for name, c := range map[string]struct {
		script    func(*bustest.Logind)
		timeout   time.Duration
		want      error  // in the chain
		text      string // part of the text
		uncertain bool
	}{
		"logind refuses": {
			script: func(l *bustest.Logind) {
				l.Refuse("RebootWithFlags", "org.freedesktop.DBus.Error.AccessDenied", "Permission denied")
			},
			timeout: long, text: "Permission denied (org.freedesktop.DBus.Error.AccessDenied)",
		},
		"a new inhibitor": {
			script: func(l *bustest.Logind) {
				l.Set(func(s *bustest.State) {
					s.Inhibitors = []bus.Inhibitor{{What: "shutdown", Who: "a desktop", Mode: "block", UID: 1000}}
				})
			},
			timeout: long, text: "block inhibitor",
		},
		"logind does not prepare": {
			script:  func(l *bustest.Logind) { l.OnReboot(func() {}) },
			timeout: shortly, want: bus.ErrNotAnnounced,
		},
		"the shutdown is cancelled at once": {
			script:  func(l *bustest.Logind) { l.OnReboot(func() { l.Prepare(true); l.Prepare(false) }) },
			timeout: shortly, want: bus.ErrNotAnnounced,
		},
		"cancelled without a signal, as in systemd 257 and later": {
			script: func(l *bustest.Logind) {
				l.OnReboot(func() {
					l.Prepare(true)
					time.AfterFunc(10*shortly, func() { l.Set(func(s *bustest.State) { s.Preparing = false }) })
				})
			},
			timeout: long, want: bus.ErrCancelled,
		},
		"another shutdown is in progress": {
			script:  func(l *bustest.Logind) { l.Set(func(s *bustest.State) { s.Preparing = true }) },
			timeout: long, text: "OperationInProgress", uncertain: true,
		},
		"the bus ends instead of an answer": {
			script:  func(l *bustest.Logind) { l.OnReboot(l.Bus.Stop) },
			timeout: long, want: bus.ErrEnded, uncertain: true,
		},
		"the bus ends after the answer": {
			script:  func(l *bustest.Logind) { l.OnReboot(func() { time.AfterFunc(shortly, l.Bus.Stop) }) },
			timeout: long, want: bus.ErrEnded, uncertain: true,
		},
		"logind ends instead of an answer": {
			script:  func(l *bustest.Logind) { l.OnReboot(l.End) },
			timeout: long, text: bus.NoReply, uncertain: true,
		},
		"no answer": {
			script:  func(l *bustest.Logind) { l.OnReboot(func() { <-t.Context().Done() }) },
			timeout: shortly, want: context.DeadlineExceeded, uncertain: true,
		},
		"the state is unknown": {
			script: func(l *bustest.Logind) {
				l.OnReboot(func() { l.Refuse("Get PreparingForShutdown", "com.example.No", "") })
			},
			timeout: shortly, text: "com.example.No", uncertain: true,
		},
		"there is no logind": {
			script:  func(l *bustest.Logind) { l.End() },
			timeout: long, text: bus.NoService,
		},
		"there is no bus": {
			script:  func(l *bustest.Logind) { l.Bus.Stop() },
			timeout: long, text: "bus: connect",
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := bustest.StartLogind(t)
			c.script(l)
			err := new(bus.Logind).Reboot(t.Context(), c.timeout, false)
			if err == nil || !errors.Is(err, c.want) && c.want != nil || !strings.Contains(err.Error(), c.text) || !strings.HasPrefix(err.Error(), "logind: reboot: ") {
				t.Errorf("Reboot returned %v", err)
			}
			if errors.Is(err, bus.ErrUncertain) != c.uncertain {
				t.Errorf("want uncertain %t, but Reboot returned %v", c.uncertain, err)
			}
		})
	}
}

// TestGoesDown: all these events can be part of the shutdown.
func TestGoesDown(t *testing.T) {
	for name, script := range map[string]func(l *bustest.Logind, stop context.CancelFunc){
		"the bus ends":             func(l *bustest.Logind, _ context.CancelFunc) { l.Prepare(true); time.AfterFunc(shortly, l.Bus.Stop) },
		"announced, and no answer": func(l *bustest.Logind, _ context.CancelFunc) { l.Prepare(true); <-t.Context().Done() },
		"the agent is ended":       func(l *bustest.Logind, stop context.CancelFunc) { l.Prepare(true); time.AfterFunc(shortly, stop) },
		"announced without a signal": func(l *bustest.Logind, _ context.CancelFunc) {
			l.Set(func(s *bustest.State) { s.Preparing = true })
		},
		"announced repeatedly": func(l *bustest.Logind, _ context.CancelFunc) { l.Prepare(true); l.Prepare(true) },
	} {
		t.Run(name, func(t *testing.T) {
			l := bustest.StartLogind(t)
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			l.OnReboot(func() { script(l, stop) })
			timeout := 4 * shortly
			if err := new(bus.Logind).Reboot(ctx, timeout, false); err != nil {
				t.Errorf("Reboot returned %v, want success", err)
			}
		})
	}
}

// TestAgentEndsBeforeTheAnnouncement: the machine may still go down.
func TestAgentEndsBeforeTheAnnouncement(t *testing.T) {
	l := bustest.StartLogind(t)
	ctx, stop := context.WithCancel(t.Context())
	l.OnReboot(stop)
	if err := new(bus.Logind).Reboot(ctx, long, false); !errors.Is(err, bus.ErrUncertain) || !errors.Is(err, context.Canceled) {
		t.Errorf("Reboot returned %v, want ErrUncertain and Canceled", err)
	}
}
