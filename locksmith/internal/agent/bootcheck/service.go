package bootcheck

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// Nothing announces a crash or a reboot by hand, so there is no moment before it at which to list the daemons. A machine in service
// therefore always has a list, which this file refreshes from time to time. The next boot is checked against it.

// Limits of the time between two lists of a machine in service. It starts short, because daemons are added and settle soon after
// a boot or the agent's installation.
const (
	minRefresh = time.Minute
	maxRefresh = time.Hour
)

// recentTime is how long a daemon stays on the list after it was last seen working. People stop a daemon for maintenance, and
// reboot afterwards, so its entry must outlast one refresh.
const recentTime = 2 * maxRefresh

// Refresh is called in each step of a machine that is in service, or whose slot an operator has released. It drops the list of the
// last slot, and records what runs now. Later it replaces that list only if isSteady, because a machine that is unhealthy or under
// maintenance may lack daemons.
func (d *Daemons) Refresh(ctx context.Context, now time.Time, isSteady bool) {
	if list := &d.Journal.RebootList; list.Exists() && !list.InService {
		d.End()
	}
	if d.StateDir == "" {
		return
	}
	if d.Journal.RebootList.Exists() && !isSteady {
		return
	}

	// Wait as long as the machine had been in service at the last refresh, so that the interval doubles.
	if d.inServiceSince.IsZero() {
		d.inServiceSince = now
	}
	interval := min(max(d.refreshedAt.Sub(d.inServiceSince), minRefresh), maxRefresh)
	if now.Sub(d.refreshedAt).Abs() < interval {
		return
	}
	d.refreshedAt = now

	err := d.recordInService(ctx, now)
	if systemd.IsInaccessible(err) || errors.Is(err, fs.ErrNotExist) { // Record and Keep warn of these before a reboot
		return
	}
	d.Warn("cannot record the running services for the check after the next boot", err)
}

// recordInService saves a list of what runs now, unless the machine is shutting down.
func (d *Daemons) recordInService(ctx context.Context, now time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	list, err := d.record(ctx, nil, now.Add(-recentTime), now)
	if err != nil {
		return err
	}

	// A shutdown may have stopped some daemons already.
	isGoingDown, err := d.Machine.GoingDown(ctx)
	if err != nil || isGoingDown {
		return err
	}
	list.InService = true
	return d.Journal.SetRebootList(list)
}
