package restart

import (
	"context"
	"errors"
	"fmt"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/input"
	"github.com/coordd/coordd/recipes/retry"
)

// ErrStandby says that nothing was left to restart: the unit is under lock-leader@, and this machine does not lead. The machine
// holds no slot, and does not count as one that has passed its checks.
var ErrStandby = errors.New("this machine stands by")

// StandsBy returns what operators read of [ErrStandby].
func StandsBy(unit string) reason.Reason {
	return reason.Reason{Code: reason.NotLeading, Subject: unit, Detail: "the machine stands by for " + unit + ", so there is nothing to restart"}
}

// CheckLeadership returns [ErrStandby] if the unit must not start here, and another error if that is unknown. A machine on which
// the service has failed is no standby while no other one runs it.
func (c *Config) CheckLeadership(ctx context.Context) error {
	switch status, err := c.Admission.Candidates.Status(ctx, c.Unit); {
	case errors.Is(err, standby.ErrNoCandidate):
		return nil
	case err != nil:
		return err
	case status.State == standby.BackingOff && status.IsDown:
		return fmt.Errorf("%w %s: no machine runs it, and this one is %s. After a repair, run: systemctl restart %s",
			ErrNoUnit, c.Unit, status.Text, input.ShellWord("lock-leader@"+c.Unit))
	case status.State != standby.Leading:
		return ErrStandby
	}
	return nil
}

// standBy releases the slots of the unit on this machine, and returns [ErrStandby]. That includes those which a failed restart has
// kept: the service has moved since, so no restart here could pass.
func (c *Config) standBy(ctx context.Context) error {
	err := c.release(ctx, c.releaseOwn)
	if err == nil && c.Second != nil {
		err = c.release(ctx, c.second().releaseOwn)
	}
	if err != nil {
		return fmt.Errorf("this machine stands by for %s, but may still have a slot: %w", c.Unit, err)
	}
	return ErrStandby
}

func (c *Config) releaseOwn(ctx context.Context) error {
	slot, err := c.Group.Find(ctx, c.ID)
	if err != nil || !c.isOurs(slot.Record) {
		return slots.UnlessEnded(err)
	}
	return slot.Release(ctx)
}

// hasMoved reports whether a restart has failed only because the leadership has moved away. before is the unit before the restart.
// A unit that fails loses the leadership too, but then its candidate backs off.
func (c *Config) hasMoved(ctx context.Context, systemd Systemd, before systemd.Unit) bool {
	for {
		status, err := c.Admission.Candidates.Status(ctx, c.Unit)
		if err != nil || status.State == standby.BackingOff {
			return false
		}
		u, err := systemd.Unit(ctx, c.Unit)
		switch {
		case err != nil:
			return false
		case status.State != standby.Leading:
			return u.IsInactive() || u.Invocation == before.Invocation // it was stopped, or its start was skipped
		case u.IsActive(), !retry.Sleep(ctx, healthInterval): // a candidate leads until its unit has stopped
			return false
		}
	}
}
