package host

import (
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/update"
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
	h.needrestart.since, h.dnf.since = time.Time{}, time.Time{}
	return update.Local(unit).Result(ctx)
}

// Packages is [update.Packages].
func (h *Host) Packages(ctx context.Context) ([]string, error) { return update.Packages(ctx) }
