package unit

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// The names of the holders' units, without the @.
const (
	LeaderTemplate = standby.LeaderFile
	TimerTemplate  = standby.JobFile
)

// The limits and pauses of both holders.
const (
	StoreTimeout  = 5 * time.Second // of an exchange with the store that nothing depends on
	OutagePause   = time.Second     // between two tries to connect
	ReloadTimeout = time.Minute     // of a daemon-reload
)

// ErrShutdown is why a holder gives up a service or a run when its machine goes down.
var ErrShutdown = errors.New("the machine shuts down")

// Holder is what lock-leader@ and lock-timer@ have in common.
type Holder struct {
	Unit
	Name string        // of the election or the lock
	TTL  time.Duration // whole seconds, at least MinTTL

	// Connect returns a new client. It is called again after each outage, so new credentials take effect.
	Connect func() (*clientv3.Client, error)
	// Explain turns an error of the store into a line for operators.
	Explain func(error) string
	// Report gets the state of the holder as one line, when it changes.
	Report func(line string)
	// Ready tells the service manager that the holder has started.
	Ready func()
}

// Claim makes the generator gate the unit until release, however the holder was started, and even if it is disabled meanwhile.
func (h *Holder) Claim(ctx context.Context, template string) (release func(), err error) {
	if err := os.WriteFile(h.Path(template), []byte(standby.Mark), 0o600); err != nil {
		return nil, err
	}
	return func() { h.release(template) }, h.makeGate(ctx)
}

func (h *Holder) release(template string) {
	ctx, cancel := context.WithTimeout(context.Background(), ReloadTimeout)
	defer cancel()
	err := h.Remove(template)
	if !h.IsDisabled(ctx, template) || h.IsShuttingDown(ctx) {
		return
	}
	err = errors.Join(err, h.Systemd.Reload(ctx))
	if h.IsMarked() { // without the reload, a start is skipped instead of refused
		h.Report(fmt.Sprintf("%s stays stopped on this machine, also after a boot. To run it without the election: %s", h.Unit.Name, h.UngateCommand()))
		return
	}
	if err != nil {
		h.Report(fmt.Sprintf("%s cannot start until you run 'systemctl daemon-reload': %v", h.Unit.Name, err))
	}
	if s, _ := h.Read(ctx); s.IsEnabled { // without an answer, there is no warning
		h.Report(fmt.Sprintf("Warning: %s is enabled, so the next boot starts it beside any other machine. To prevent that: systemctl disable %s", h.Unit.Name, input.ShellWord(h.Unit.Name)))
	}
}

// IsDisabled reports whether the next boot will not start the holder.
func (h *Holder) IsDisabled(ctx context.Context, template string) bool {
	self, err := h.ReadOf(ctx, template+"@"+h.Unit.Name)
	return err == nil && isDisabled(&self)
}

func isDisabled(holder *systemd.Unit) bool {
	return !holder.IsWanted() && !holder.IsEnabled // the unit that wants it may not be loaded
}

// InSession runs f with a new client and a session. The unit must have no process, before and after.
func (h *Holder) InSession(ctx context.Context, f func(*clientv3.Client, *recipes.Session) error) error {
	client, err := h.Connect()
	if err != nil {
		return err
	}
	defer client.Close()
	opening, cancel := context.WithTimeout(ctx, StoreTimeout)
	defer cancel()
	session, err := recipes.NewSession(opening, client, &recipes.SessionOptions{TTLSeconds: int64(h.TTL / time.Second)})
	if err != nil {
		return err
	}
	defer session.Close() // if that fails, the lease expires, or the next session revokes it
	h.replaceLease(opening, client, session.Lease())
	return f(client, session)
}

// OutageText says why the holder waits.
func (h *Holder) OutageText(err error) string {
	if errors.Is(err, recipes.ErrSessionExpired) || errors.Is(err, ErrInDanger) {
		return "waiting for the store, which has not renewed the lease"
	}
	return "waiting for the store: " + h.Explain(err)
}

// replaceLease revokes the lease of the last session, also that of a process that has crashed. After an outage it has its
// whole TTL again, and would keep all others waiting. If a step fails, that lease expires.
func (h *Holder) replaceLease(ctx context.Context, client *clientv3.Client, next clientv3.LeaseID) {
	text, _ := os.ReadFile(h.Path(leaseFile))
	if last, err := strconv.ParseInt(string(text), 10, 64); err == nil && last != int64(next) {
		_, _ = client.Revoke(ctx, clientv3.LeaseID(last))
	}
	_ = os.WriteFile(h.Path(leaseFile), strconv.AppendInt(nil, int64(next), 10), 0o600)
}

// ForgetLease keeps the next session from revoking the lease of the last one, which then lasts until it expires.
func (h *Holder) ForgetLease() error { return h.Remove(leaseFile) }

// ClockTime formats a time for the lines that a holder reports.
func ClockTime(t time.Time) string { return human.Time(t.Local()) }
