package service

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/retry"
)

// Systemd is what a holder needs from the service manager: a [Manager], or a simulation.
type Systemd interface {
	Unit(ctx context.Context, name string) (systemd.Unit, error)
	Timer(ctx context.Context, name string) (systemd.Timer, error)
	Trigger(ctx context.Context, unit string) (string, error)
	Processes(ctx context.Context, unit string) ([]systemd.Process, error)
	HasUnitFile(ctx context.Context, name string) (bool, error)
	AllSessions(context.Context) ([]bus.Session, error)
	RunningJobs(context.Context) (units []string, err error)
	SystemState(context.Context) (systemd.SystemState, error)
	Start(ctx context.Context, unit string) error
	StartAt(ctx context.Context, name, unit string, at time.Time) error
	Stop(ctx context.Context, unit string) error
	StopUnordered(ctx context.Context, unit string) error
	Kill(ctx context.Context, unit string) error
	ResetFailed(ctx context.Context, unit string) error
	Reload(context.Context) error
	// SetWatchdog makes the watchdog of the service with this main process end after a time above 0.
	SetWatchdog(pid uint32, after time.Duration) error
	// Uptime is a clock that all processes of the machine share, and that nobody can set.
	Uptime() time.Duration
	// KillCgroup kills without the service manager, which may be busy. It does nothing where the kernel cannot.
	KillCgroup(path string)
	// KillProcess sends SIGKILL. A process that has ended is no error.
	KillProcess(pid uint32) error
	// IsDescendant reports whether a process is another one, or descends from it.
	IsDescendant(pid, ancestor uint32) bool
	// CgroupsOfChildren returns the cgroups of the children of a process, as far as the kernel tells.
	CgroupsOfChildren(pid uint32) []string
}

// Manager is the real service manager.
type Manager struct{ systemd.Manager }

// AllSessions asks logind only if it runs, because each call would try to start it.
func (m Manager) AllSessions(ctx context.Context) ([]bus.Session, error) {
	logind, err := m.Unit(ctx, "systemd-logind.service")
	if err != nil || !logind.IsActive() {
		return nil, err
	}
	return bus.Logind{}.AllSessions(ctx)
}

// The files in the directory of a unit. The generator names the first three, and one that is named after the holder's template.
const (
	permitFile    = "leading"
	tokenFile     = standby.TokenFile
	succeededFile = "succeeded" // exists if the last run of the service in this term has ended without a failure
	leaseFile     = "lease"
	expiryFile    = "expiry"   // the uptime in nanoseconds until which the lease lasts at least
	finishedFile  = "finished" // exists if the job has come to its own end, so that lock-guard@.service kills nothing
)

const (
	callTimeout = 5 * time.Second // of one call of the service manager
	// A wait for a unit looks often at first, because most steps take milliseconds.
	minPoll, maxPoll = 5 * time.Millisecond, time.Second
)

// Unit is a service on this machine.
type Unit struct {
	Name    string // such as scheduler.service
	Dir     standby.Dir
	Systemd Systemd
}

// short returns the name without its type, which is also the instance of the templates.
func (u *Unit) short() string { return strings.TrimSuffix(u.Name, ".service") }

func (u *Unit) path(file string) string { return filepath.Join(u.Dir.Of(u.Name), file) }

func (u *Unit) has(file string) bool {
	_, err := os.Stat(u.path(file))
	return err == nil
}

// isJob reports whether lock-timer@ has claimed the unit.
func (u *Unit) isJob() bool { return u.has(timerTemplate) }

func (u *Unit) read(ctx context.Context) (systemd.Unit, error) { return u.readOf(ctx, u.Name) }

func (u *Unit) readOf(ctx context.Context, name string) (systemd.Unit, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return u.Systemd.Unit(ctx, name)
}

// processesOf returns the processes of a service or a scope. Those of other units, such as umount, are no workload.
func (u *Unit) processesOf(ctx context.Context, name string) ([]systemd.Process, error) {
	if !isService(name) && !strings.HasSuffix(name, ".scope") {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return u.Systemd.Processes(ctx, name)
}

// writeToken gives the units the token of a hold, and further variables.
func (u *Unit) writeToken(hold *recipes.Hold, variables ...string) error {
	variables = append(variables, "COORDD_TOKEN="+hold.Token().String(), "COORDD_SORT_KEY="+hold.Token().SortKey(),
		"COORDD_LOCK_KEY="+hold.Key(), fmt.Sprintf("COORDD_LOCK_REVISION=%d", hold.Token().Revision()))
	var text strings.Builder
	for _, v := range variables {
		name, value, _ := strings.Cut(v, "=")
		fmt.Fprintf(&text, "%s=\"%s\"\n", name, strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(value))
	}
	return os.WriteFile(u.path(tokenFile), []byte(text.String()), 0o600)
}

func (u *Unit) remove(file string) error {
	if err := os.Remove(u.path(file)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (u *Unit) resetFailed(ctx context.Context, units ...*systemd.Unit) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	for _, c := range units {
		_ = u.Systemd.ResetFailed(ctx, c.ID) // it only tidies up, and the next start repeats it
	}
}

// resetAllFailed is resetFailed for the whole set.
func (u *Unit) resetAllFailed(ctx context.Context) {
	if s, err := u.readSet(ctx); err == nil && u.recordFailedCommands(ctx, s) == nil {
		u.resetFailed(ctx, s.owned()...)
	}
}

// isShuttingDown also reports true if the service manager does not answer.
func (u *Unit) isShuttingDown(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	state, err := u.Systemd.SystemState(ctx)
	return err != nil || state.IsStopping()
}

// poll calls isDone until it returns true. It returns false if ctx ends first.
func poll(ctx context.Context, isDone func() bool) bool {
	for began := time.Now(); !isDone(); {
		if !retry.Sleep(ctx, pollPause(began)) {
			return false
		}
	}
	return true
}

// pollPause is a tenth of the time that a wait has lasted, within bounds.
func pollPause(began time.Time) time.Duration {
	return min(max(time.Since(began)/10, minPoll), maxPoll)
}
