package unit

import (
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/systemd"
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
