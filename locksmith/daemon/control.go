package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"strings"
	"syscall"

	"golang.org/x/net/netutil"

	"github.com/coordd/coordd/locksmith/internal/agent/manual"
	"github.com/coordd/coordd/locksmith/internal/control"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
)

// maxControlClients limits the connections of each socket. Further clients wait.
const maxControlClients = 16

// controller answers on the sockets of package control.
type controller struct {
	settings   *reloader
	supervisor *supervisor
	calls      *manual.Inbox
}

// private serves root and the agent's user.
func (c *controller) private() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /settings", answer(func(context.Context) any {
		p := c.settings.current.Load()
		s := control.SettingsOf(p.Settings)
		s.TakesReboots = true
		if p.Group != nil {
			s.GapEnd = p.Group.Continuity().GapEnd()
		}
		if login := p.store.login.client; login.Password != "" { // root need not send a file that another user names
			s.Store.Username, s.Password, s.Store.PasswordFile = login.Username, login.Password, ""
		}
		return s
	}))
	mux.Handle("POST /reload", answer(func(context.Context) any {
		switch err := c.settings.reload(); {
		case errors.Is(err, errNoLogin):
			return control.Report{Text: "The settings apply when the agent has logged in. No reboot begins until then: " + err.Error() + "\n"}
		case err != nil:
			return control.Report{Invalid: err.Error()}
		}
		return control.Report{Text: "The agent uses the settings in its files.\n"}
	}))
	mux.Handle("POST /test-notification", answer(func(ctx context.Context) any {
		current, invalid := c.settings.refresh()
		if invalid != nil && !errors.Is(invalid, errNoLogin) {
			return control.Report{Invalid: invalid.Error()}
		}
		return testNotification(ctx, current.Settings, "the running agent")
	}))
	mux.Handle("POST /check", answer(func(ctx context.Context) any { return c.check(ctx) }))
	mux.Handle("POST /health", answer(func(ctx context.Context) any { return c.health(ctx) }))
	mux.HandleFunc("POST /blockers", c.blockers)
	mux.HandleFunc("POST /reboot", c.reboot)
	return mux
}

func (c *controller) health(ctx context.Context) control.Health {
	instances, err := c.settings.current.Load().host.HealthAfterRestart(ctx)
	if err != nil {
		return control.Health{Instances: instances, Failed: err.Error(), Verdict: health.VerdictOf(err)}
	}
	return control.Health{Instances: instances}
}

func (c *controller) blockers(w http.ResponseWriter, r *http.Request) {
	var asked []rules.Rule
	for _, rule := range r.URL.Query()["rule"] {
		asked = append(asked, rules.Rule(rule))
	}
	current, invalid := c.settings.refresh()
	machine := current.Machine
	if invalid != nil {
		machine = blockedHost{current.host, whyInvalid(invalid)}
	}
	answer(func(ctx context.Context) any { return machine.Blocks(ctx, asked) })(w, r)
}

// public serves every user.
func (c *controller) public() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /settings", answer(func(context.Context) any {
		s := control.SettingsOf(c.settings.current.Load().Settings)
		s.Password = ""
		s.TakesReboots = true
		return s
	}))
	return mux
}

// check runs the checks with the agent's settings, on a host of its own: the agent's is in use.
func (c *controller) check(ctx context.Context) (report control.Report) {
	var text strings.Builder
	current, invalid := c.settings.refresh()
	status := c.supervisor.last()
	sayTo(&text)("agent", "running, and these checks run in it; it is %s", describe(status))
	p, err := newAgentSetup(current.Settings, discardLog(), current, openStore)
	if err != nil {
		return control.Report{Text: text.String(), Invalid: errors.Join(invalid, err).Error()}
	}
	if p.store != current.store {
		defer p.store.close()
	}
	if invalid != nil {
		p.Machine = blockedHost{p.host, whyInvalid(invalid)}
	}
	if invalid != nil && !errors.Is(invalid, errNoLogin) {
		report.Invalid = invalid.Error()
	}
	p.warnings = current.warnings
	p.check(ctx, &text, status.Reasons)
	report.Text = text.String()
	return report
}

func answer(to func(context.Context) any) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(to(r.Context())) // an error means that the client has gone
	}
}

// printReport prints an answer of the agent. Invalid settings are an error.
func printReport(out io.Writer, report control.Report) error {
	fmt.Fprint(out, report.Text)
	if report.Invalid != "" {
		return errors.New(report.Invalid + "\nThe agent keeps its last valid settings, and begins no reboot until this is corrected.")
	}
	return nil
}

// listenUnix listens on a socket with these permissions. It replaces the socket of an agent that has ended.
func listenUnix(ctx context.Context, path string, mode fs.FileMode) (net.Listener, error) {
	if conn, err := new(net.Dialer).DialContext(ctx, "unix", path); err == nil {
		return nil, errors.Join(fmt.Errorf("another agent listens on %s", path), conn.Close())
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	private := net.ListenConfig{Control: func(_, _ string, socket syscall.RawConn) error { // from the start, whatever the umask
		var err error
		if failed := socket.Control(func(fd uintptr) { err = makePrivate(fd) }); failed != nil {
			return failed
		}
		return err
	}}
	listener, err := private.Listen(ctx, "unix", path)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, mode); err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	return netutil.LimitListener(listener, maxControlClients), nil
}
