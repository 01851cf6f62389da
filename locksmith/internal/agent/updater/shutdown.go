package updater

import (
	"context"
	"errors"
	"fmt"

	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/recipes/human"
)

// Some update units end with "shutdown -r +1". The machine looks healthy during that minute, so it would release its slot and then
// go down without one. A shutdown that was scheduled while the unit ran therefore counts as a failing health check, until the
// machine has booted or somebody cancels the shutdown.

// earlierShutdown returns the time of a shutdown that is scheduled already when an update begins, and so is not that update's doing.
// The result is for [journal.Update.EarlierShutdown].
func (u *Updater) earlierShutdown(ctx context.Context) int64 {
	if u.BeganInThisBoot() && u.Journal.Update.MayShutDown { // the shutdown of the first attempt counts for a retry too
		return u.Journal.Update.EarlierShutdown
	}

	ctx, cancel := context.WithTimeout(ctx, setup.StoreTimeout)
	defer cancel()
	at, err := u.Machine.ScheduledShutdown(ctx)
	if err != nil || at.IsZero() {
		return 0
	}
	return at.UnixMicro()
}

// findShutdown returns an error if the machine is going down, or if a shutdown has been scheduled since the update began.
// It is also an error if logind does not answer, unless the machine seems to have no logind.
func (u *Updater) findShutdown(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, setup.StoreTimeout)
	defer cancel()

	at, err := u.Machine.ScheduledShutdown(ctx)
	hasLogind := u.Journal.Placeholder == u.BootID || u.Journal.Update.MayShutDown // logind has answered in this boot
	switch {
	case err != nil && hasLogind:
		return fmt.Errorf("cannot find out whether the update has scheduled a shutdown: %w", err)
	case err != nil:
		return nil
	case !at.IsZero() && at.UnixMicro() != u.Journal.Update.EarlierShutdown:
		return fmt.Errorf("the update has scheduled a shutdown for %s; to continue without it, run: shutdown -c", human.Time(at))
	}

	// logind forgets the schedule when its time has come, so this question must be the second.
	isGoingDown, err := u.Machine.GoingDown(ctx)
	if err != nil {
		return fmt.Errorf("cannot find out whether the machine is shutting down: %w", err)
	}
	if isGoingDown {
		return errors.New("the machine is shutting down")
	}
	return nil
}

// CheckShutdown is a health check that fails while a shutdown is pending that the update has scheduled.
func (u *Updater) CheckShutdown(ctx context.Context) error {
	if !u.BeganInThisBoot() || !u.Journal.Update.MayShutDown {
		return nil
	}
	return u.findShutdown(ctx)
}
