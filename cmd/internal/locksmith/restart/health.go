package restart

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/coordd/coordd/cmd/internal/locksmith/command"
)

const healthInterval = 500 * time.Millisecond

// awaitStable returns nil when the unit has been active for StableFor without another
// start, the check has passed, and the unit is still active.
func (c *Config) awaitStable(ctx context.Context, systemd Systemd) error {
	tick := time.Tick(healthInterval)
	why := fmt.Errorf("%s was not stable for %v", c.Unit, c.StableFor)
	var since time.Time // when the unit was first seen active
	var invocation string
	for checked, passed := false, false; ; {
		u, err := systemd.Unit(ctx, c.Unit)
		isDone := u.OneShot && u.Active == "inactive" && u.Result == "success"
		switch {
		case err != nil:
			return fmt.Errorf("%w: %w", why, err)
		case isDone:
		case u.Active != "active" && u.Active != "reloading":
			return fmt.Errorf("%s did not stay active: it is %s", c.Unit, u)
		case since.IsZero():
			since, invocation = time.Now(), u.Invocation
		case invocation != u.Invocation:
			return fmt.Errorf("%s did not stay active: systemd started it again", c.Unit)
		}
		isStable := isDone || time.Since(since) >= c.StableFor
		if passed || isStable && len(c.Check) == 0 && c.Health == nil {
			return nil
		}
		if isStable {
			if err = c.check(ctx); err == nil {
				passed = true
				continue // the unit may have died meanwhile
			}
			if !checked || ctx.Err() == nil { // an interrupted check says less than the one before it
				why, checked = fmt.Errorf("%s: the check did not pass: %w", c.Unit, err), true
			}
		}
		select {
		case <-tick:
		case <-ctx.Done():
			if errors.Is(ctx.Err(), context.Canceled) {
				return why
			}
			return fmt.Errorf("%w, within %v", why, c.Deadline)
		}
	}
}

func (c *Config) check(ctx context.Context) error {
	if len(c.Check) > 0 {
		if err := command.Check(ctx, c.Check, command.Options{}); err != nil {
			return err
		}
	}
	if c.Health == nil {
		return nil
	}
	return c.Health(ctx)
}
