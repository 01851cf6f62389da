package leader

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/bus"
	"github.com/coordd/coordd/locksmith/internal/standby"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/retry"
)

// Systemd is what a holder needs from the service manager: a [Manager], or a simulation.
type Systemd interface {
	Service(ctx context.Context, name string) (bus.Service, error)
	Timer(ctx context.Context, name string) (bus.Timer, error)
	IsEnabled(ctx context.Context, unit string) (bool, error)
	Processes(ctx context.Context, unit string) (int, error)
	State(context.Context) (string, error)
	Start(ctx context.Context, unit string) error
	StartAt(ctx context.Context, name, unit string, at time.Time) error
	Stop(ctx context.Context, unit string) error
	Kill(ctx context.Context, unit string) error
	ResetFailed(ctx context.Context, unit string) error
	Reload(context.Context) error
	// SetWatchdog makes the watchdog of the service with this main process end after a time above 0.
	SetWatchdog(pid uint32, after time.Duration) error
	// Uptime is a clock that all processes of the machine share, and that nobody can set.
	Uptime() time.Duration
	// KillCgroup kills without the service manager, which may be busy. It does nothing where the kernel cannot.
	KillCgroup(path string)
}

// Manager is the real service manager.
type Manager struct{ bus.Systemd }

// The files in the directory of a unit. The generator names the first two, and one that is named after the holder's template.
const (
	permitFile = "leading"
	tokenFile  = "token"
	leaseFile  = "lease"
	expiryFile = "expiry" // the uptime in nanoseconds until which the lease lasts at least
)

const (
	callTimeout = 5 * time.Second // of one call of the service manager
	// ExecStop= and ExecStopPost= may run after an emergency has killed a service, for as long as the lease allows. They may be
	// what ends its work, as with a container or an address.
	minCleanupTime, maxCleanupTime = 500 * time.Millisecond, time.Minute
	// A wait for a unit looks often at first, because most steps take milliseconds.
	minPoll, maxPoll = 5 * time.Millisecond, time.Second
)

// ErrUnfit says that a unit cannot run under a holder as it is. Another try will not help.
var ErrUnfit = errors.New("cannot run")

// Unit is a service on this machine.
type Unit struct {
	Name    string // such as scheduler.service
	Dir     standby.Dir
	Systemd Systemd
}

// short returns the name without its type, which is also the instance of the templates.
func (u *Unit) short() string { return strings.TrimSuffix(u.Name, ".service") }

func (u *Unit) path(file string) string { return filepath.Join(u.Dir.Of(u.Name), file) }

func (u *Unit) read(ctx context.Context) (bus.Service, error) { return u.readOf(ctx, u.Name) }

func (u *Unit) readOf(ctx context.Context, name string) (bus.Service, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return u.Systemd.Service(ctx, name)
}

// checkFit returns [ErrUnfit] unless the unit exists, can be fenced, and starts only with the permit. template names the holder's unit.
func (u *Unit) checkFit(ctx context.Context, template string) error {
	s, err := u.read(ctx)
	switch {
	case err != nil:
		return fmt.Errorf("status of %s: %w", u.Name, err)
	case s.Load != "loaded":
		return fmt.Errorf("%w %s: systemd reports %s", ErrUnfit, u.Name, s.Load)
	case s.ID != u.Name:
		return fmt.Errorf("%w %s: it is an alias; use %s@%s", ErrUnfit, u.Name, template, strings.TrimSuffix(s.ID, ".service"))
	case s.PAMName != "":
		return fmt.Errorf("%w %s: with PAMName=, its processes leave its cgroup, and would outlive the lease. Reset that setting in a drop-in", ErrUnfit, u.Name)
	case s.RefusesStart || s.RefusesStop:
		return fmt.Errorf("%w %s: it has RefuseManualStart= or RefuseManualStop=. Set them to no in a drop-in", ErrUnfit, u.Name)
	case !slices.Contains(s.Needs, u.path(permitFile)):
		return fmt.Errorf("%w %s: nothing keeps it from starting by itself, because %s@%s is not enabled, or a drop-in resets the "+
			"conditions. Run: systemctl enable %[3]s@%[4]s", ErrUnfit, u.Name, template, u.short())
	}
	return nil
}

// permit lets the unit start, with the token of a hold and further variables.
func (u *Unit) permit(hold *recipes.Hold, variables ...string) error {
	variables = append(variables, "COORDD_TOKEN="+hold.Token().String(), "COORDD_SORT_KEY="+hold.Token().SortKey(),
		"COORDD_LOCK_KEY="+hold.Key(), fmt.Sprintf("COORDD_LOCK_REVISION=%d", hold.Token().Revision()))
	var text strings.Builder
	for _, v := range variables {
		name, value, _ := strings.Cut(v, "=")
		fmt.Fprintf(&text, "%s=\"%s\"\n", name, strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(value))
	}
	if err := os.WriteFile(u.path(tokenFile), []byte(text.String()), 0o600); err != nil {
		return err
	}
	return os.WriteFile(u.path(permitFile), nil, 0o600)
}

func (u *Unit) remove(file string) error {
	if err := os.Remove(u.path(file)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// start queues the start of the service, and of its enabled sockets.
func (u *Unit) start(ctx context.Context, s *bus.Service) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	for _, socket := range socketsOf(s) {
		isEnabled, err := u.Systemd.IsEnabled(ctx, socket)
		if isEnabled {
			err = u.Systemd.Start(ctx, socket)
		}
		if err != nil {
			return err
		}
	}
	return u.Systemd.Start(ctx, u.Name)
}

func socketsOf(s *bus.Service) []string {
	return slices.DeleteFunc(slices.Clone(s.Triggers), func(name string) bool { return !strings.HasSuffix(name, ".socket") })
}

// beginStop takes the permit away, and queues the stop of the service and its sockets.
func (u *Unit) beginStop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err := errors.Join(u.remove(permitFile), u.Systemd.Stop(ctx, u.Name))
	s, failed := u.read(ctx)
	for _, socket := range socketsOf(&s) {
		err = errors.Join(err, u.Systemd.Stop(ctx, socket))
	}
	return errors.Join(err, failed)
}

// stop gives the service its own time to stop, and then kills what is left in its cgroup. It returns false if ctx ends first.
func (u *Unit) stop(ctx context.Context) (isEmpty bool) {
	return poll(ctx, func() bool { return u.beginStop(ctx) == nil }) &&
		poll(ctx, func() bool { s, err := u.read(ctx); return err == nil && s.IsDown() }) &&
		poll(ctx, func() bool { return u.killRest(ctx) })
}

// Fence kills the service, and keeps it from starting. It returns when its cgroup is empty, or false if ctx ends first.
func (u *Unit) Fence(ctx context.Context) (isEmpty bool) {
	_ = u.remove(permitFile)             // beginStop tries again
	s, _ := u.read(ctx)                  // without an answer, it kills
	isCleaningUp := s.Sub == "stop-post" // the guard's kill has started ExecStopPost=
	if !isCleaningUp && u.killRest(ctx) && u.beginStop(ctx) == nil {
		return true
	}
	cleanupEnds, isStopping := time.Now().Add(u.cleanupTime()), false
	isEmpty = poll(ctx, func() bool {
		isStopping = isStopping || u.beginStop(ctx) == nil
		if s, err := u.read(ctx); err == nil && !s.IsDown() && s.MainPID == 0 && time.Now().Before(cleanupEnds) {
			return false
		}
		return u.killRest(ctx) && isStopping
	})
	u.resetFailed(ctx) // the service has done nothing wrong
	return isEmpty
}

// cleanupTime is longer than the minimum if the holder has died while its lease was young.
func (u *Unit) cleanupTime() time.Duration {
	text, _ := os.ReadFile(u.path(expiryFile))
	expiry, _ := strconv.ParseInt(string(text), 10, 64) // 0 without the file; less than it was if the holder died while it wrote
	return min(max(time.Duration(expiry)-killMargin-u.Systemd.Uptime(), minCleanupTime), maxCleanupTime)
}

// killRest reports whether the service is down and has no process. Otherwise it kills them.
func (u *Unit) killRest(ctx context.Context) (isEmpty bool) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	s, err := u.read(ctx)
	if err == nil && s.IsDown() {
		if left, err := u.Systemd.Processes(ctx, u.Name); err == nil && left == 0 {
			return true
		}
	}
	_ = u.Systemd.Kill(ctx, u.Name) // the next call shows whether that has worked
	return false
}

func (u *Unit) resetFailed(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	_ = u.Systemd.ResetFailed(ctx, u.Name) // it only tidies up, and the next start repeats it
}

// isShuttingDown also reports true if the service manager does not answer.
func (u *Unit) isShuttingDown(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	state, err := u.Systemd.State(ctx)
	return err != nil || state == "stopping"
}

// poll calls isDone until it returns true, and pauses for a tenth of the time so far. It returns false if ctx ends first.
func poll(ctx context.Context, isDone func() bool) bool {
	for began := time.Now(); !isDone(); {
		if !retry.Sleep(ctx, min(max(time.Since(began)/10, minPoll), maxPoll)) {
			return false
		}
	}
	return true
}
