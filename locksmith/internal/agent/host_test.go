package agent

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/host/bus/bustest"
	"github.com/coordd/coordd/locksmith/slots"
)

// onLogind is a simulated machine that uses the real client of logind.
type onLogind struct {
	*simulated
	host *host.Host
}

func (m *onLogind) Reboot(ctx context.Context) error            { return m.host.Reboot(ctx) }
func (m *onLogind) GoingDown(ctx context.Context) (bool, error) { return m.host.GoingDown(ctx) }
func (m *onLogind) Sessions(ctx context.Context) ([]bus.Session, error) {
	return m.host.Sessions(ctx)
}
func (m *onLogind) Warn(ctx context.Context, why string, at time.Time) error {
	return m.host.Warn(ctx, why, at)
}
func (m *onLogind) Unwarn(ctx context.Context, at time.Time) error { return m.host.Unwarn(ctx, at) }

// TestLogind: logind's answer decides whether the machine keeps its slot.
func TestLogind(t *testing.T) {
	for name, test := range map[string]struct {
		prepare func(l *bustest.Logind)
		want    []State
		reason  string
	}{
		"logind reboots": {func(l *bustest.Logind) {}, []State{Gone}, ""},
		"logind refuses": {func(l *bustest.Logind) {
			l.Refuse("RebootWithFlags", "org.freedesktop.login1.OperationInProgress", "there is already a shutdown in progress?")
			l.Refuse("Reboot", "org.freedesktop.DBus.Error.AccessDenied", "Permission denied")
			l.Refuse("RebootWithFlags", "org.freedesktop.DBus.Error.AccessDenied", "Permission denied")
		}, []State{GivingUp, BackingOff}, "Permission denied"},
		"logind sends no PrepareForShutdown": {func(l *bustest.Logind) { l.OnReboot(func() {}) }, []State{GivingUp, BackingOff}, "did not start it"},
		"the shutdown is cancelled at once": {func(l *bustest.Logind) { l.OnReboot(func() { l.Prepare(true); l.Prepare(false) }) },
			[]State{GivingUp, BackingOff}, "did not start it"},
		"the bus ends": {func(l *bustest.Logind) { l.OnReboot(func() { l.Bus.Stop() }) }, []State{Asked}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			logind := bustest.StartLogind(t)
			inWorld(t, func(w *world) {
				w.users = config.Users{Block: true, Grace: time.Minute}
				w.restart()
				w.agent.Machine = &onLogind{w.machine, &host.Host{Settings: &config.Config{Reboot: config.Reboot{Timeout: 100 * time.Millisecond}}}}
				logind.SetSessions(bus.Session{ID: "1", User: "alice", Class: "user", State: "active"})
				w.steps(Idle, Queued, Holding, Holding)
				if told := logind.State().Broadcasts; len(told) != 1 || !strings.HasPrefix(told[0], "This machine reboots: a new kernel The system will reboot at ") || logind.State().Scheduled.Kind != "" {
					t.Errorf("logind broadcast %q and scheduled %q, want one warning only", told, logind.State().Scheduled.Kind)
				}
				w.now = w.now.Add(time.Minute)
				test.prepare(logind)
				w.steps(Draining, Rebooting, Rebooting)
				w.steps(test.want...)
				if test.reason == "" {
					w.phases(slots.Rebooting)
					return
				}
				w.phases()
				w.history(slots.Released, test.reason)
			})
		})
	}
}
