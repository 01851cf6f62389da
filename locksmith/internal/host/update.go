package host

import (
	"context"

	"github.com/coordd/coordd/locksmith/internal/host/boot"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/update"
	"github.com/coordd/coordd/locksmith/internal/update/daemons"
	"github.com/coordd/coordd/locksmith/internal/update/pkgmanager"
	"github.com/coordd/coordd/locksmith/internal/update/warnings"
)

// ResetUpdate is [update.Unit.Reset].
func (h *Host) ResetUpdate(ctx context.Context, unit string) error {
	return update.Local(unit).Reset(ctx)
}

// StartUpdate is [update.Unit.Start].
func (h *Host) StartUpdate(ctx context.Context, unit string) error {
	return update.Local(unit).Start(ctx)
}

// UpdateResult is [update.Unit.Result]. The update outdates what the triggers have said before.
func (h *Host) UpdateResult(ctx context.Context, unit string) (update.Result, error) {
	h.ForgetAnswers()
	return update.Local(unit).Result(ctx)
}

// UpdateWarnings is [warnings.OfUnit].
func (h *Host) UpdateWarnings(ctx context.Context, unit string) reason.List {
	return warnings.OfUnit(ctx, unit)
}

// AwaitedJobs is [boot.AwaitedJobs].
func (h *Host) AwaitedJobs(ctx context.Context) string { return boot.AwaitedJobs(ctx) }

// Packages is [update.Packages].
func (h *Host) Packages(ctx context.Context) ([]string, error) { return update.Packages(ctx) }

// Systemd returns the service manager, for the daemons that must survive an update.
func (h *Host) Systemd() daemons.Systemd { return systemd.Manager{} }

// PackageManager is a [pkgmanager.Unit] or a simulation.
type PackageManager interface {
	CanPrepare(ctx context.Context) (bool, error)
	Start(ctx context.Context, request pkgmanager.Request) error
	Stop(ctx context.Context) error
	Preparation(ctx context.Context) (pkgmanager.Report, error)
	RequestInstall(id string) error
	Installation() (pkgmanager.Report, bool)
}

// PackageManager is [pkgmanager.Local].
func (h *Host) PackageManager(unit string) PackageManager { return pkgmanager.Local(unit) }
