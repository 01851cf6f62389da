package setup

import (
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/host/triggers"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/update"
	"github.com/coordd/coordd/locksmith/internal/update/daemons"
	"github.com/coordd/coordd/locksmith/slots"
)

// Machine is what an agent needs from its machine: a [host.Host] or a simulation. All calls
// end soon after ctx does.
type Machine interface {
	BootID(ctx context.Context) (string, error)        // differs after every boot and every soft reboot
	Uptime(ctx context.Context) (time.Duration, error) // since the current boot began
	Member(ctx context.Context) (string, error)        // name in the store's cluster, "" if the machine is not a member
	Running(ctx context.Context) machine.Release       // kernel and operating system

	Wanted(ctx context.Context) (requests []triggers.Request, err error) // for a reboot; they are valid even with an error
	Blocks(ctx context.Context, asked []rules.Rule) reason.List          // what the blockers of these rules forbid now
	Quorum(ctx context.Context) reason.List                              // why the store cannot spare the machine now
	QuorumForCommand(ctx context.Context) reason.List                    // likewise, but only a store of three or more voters objects

	Sessions(ctx context.Context) ([]bus.Session, error)      // of logged-in users
	Warn(ctx context.Context, why string, at time.Time) error // tells logged-in users when the machine reboots
	Unwarn(ctx context.Context, at time.Time) error           // cancels the warning of a reboot at that time

	// The placeholder is a scheduled shutdown that never happens. shutdown -c removes it.
	SetPlaceholder(ctx context.Context) error
	HasPlaceholder(ctx context.Context) (bool, error)
	RemovePlaceholder(ctx context.Context) error

	// Hooks runs the programs before or after a reboot, each only if proceed is nil or returns nil.
	Hooks(ctx context.Context, side string, variables map[string]string, proceed func() error) error
	Health(ctx context.Context) (instances string, failed error) // runs the checks once
	AwaitedJobs(ctx context.Context) string                      // the end of a message about a boot that has not ended, or ""

	// These run the unit that updates the machine: see package update.
	ResetUpdate(ctx context.Context, unit string) error
	StartUpdate(ctx context.Context, unit string) error
	UpdateResult(ctx context.Context, unit string) (update.Result, error)
	Packages(ctx context.Context) ([]string, error)
	UpdateWarnings(ctx context.Context, unit string) reason.List
	Systemd() daemons.Systemd                       // runs the daemons that must survive an update
	PackageManager(unit string) host.PackageManager // prepares the updates of a shipped unit

	// Silence silences the machine's alerts, or extends that. Unsilence ends it. Without the setting, both do nothing.
	Silence(ctx context.Context, self slots.Request, why string) error
	Unsilence(ctx context.Context, self slots.Request, isHealthy bool) error

	// Reboot requests the reboot. nil means that the machine goes down,
	// [bus.ErrUncertain] that it may, and any other error that it does not.
	Reboot(ctx context.Context) error
	GoingDown(ctx context.Context) (bool, error)                // whether a shutdown is in progress
	OtherShutdown(ctx context.Context) (note string, err error) // that another program has scheduled
	ScheduledShutdown(ctx context.Context) (time.Time, error)   // the time of that shutdown, or zero
}
