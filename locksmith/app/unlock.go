package app

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/internal/operator/plan"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
)

// Unlock releases the slot of a machine. With force, it also removes a record that cannot be read.
func (c *Client) Unlock(ctx context.Context, name, reason string, force bool) (*Result, error) {
	slot, err := plan.FindSlot(ctx, c.Group, name)
	if damage, ok := errors.AsType[*slots.DamagedError](err); ok && force {
		record := map[string]string{"id": damage.ID, "error": damage.Error()}
		what := fmt.Sprintf("the record of %s: %v\n", damage.ID, damage)
		return c.did(c.Group.RemoveDamaged(ctx, damage, c.By, reason, time.Now()), record, "Would remove "+what, "Removed "+what)
	}
	if errors.Is(err, slots.ErrNotHeld) {
		return nil, c.notHeld(ctx, name)
	}
	if err != nil {
		return nil, err
	}
	r := slot.Record
	would := fmt.Sprintf("Would release the slot of %s, %s since %s.\n", r.Name(), r.Phase, r.PhaseSince.Local().Format(time.DateTime))
	next := c.whoGoesNext(ctx, &r)
	if err := slot.Unlock(ctx, c.By, reason, time.Now()); err != nil {
		return nil, err
	}
	if next != "" {
		fmt.Fprintln(c.Notes, line.Printable(next))
	}
	c.warnIfAwaited(ctx, r.ID)
	if r.Phase == slots.Updating {
		c.warn("this does not stop the update of %s, so it may be out of service together with the next machine", line.Printable(r.Name()))
	}
	if plan.HasFailedUpdate(&r) {
		c.warn("the update of %s has failed, so packages may be half installed. It goes back to work when its checks pass, "+
			"and reboots if a trigger asks for that. Other machines of its stage may now get the same packages. "+
			"To stop them, run: locksmithctl rollout pause", line.Printable(r.Name()))
	}
	return c.did(nil, r, would, "")
}

// whoGoesNext says what the end of a slot will do. Afterwards, the next machine may have left the queue already. Without an
// answer of the store, it says nothing.
func (c *Client) whoGoesNext(ctx context.Context, slot *slots.Record) string {
	ctx, cancel := context.WithTimeout(ctx, min(emptyTimeout, c.Timeout/2))
	defer cancel()
	fleet, err := c.Group.Snapshot(ctx)
	if err != nil {
		return ""
	}
	next := plan.AfterUnlock(fleet, slot, time.Now())
	if next == "" && slot.Failed != "" {
		return "No machine is in the queue. The next one that asks for a slot may meet the same fault."
	}
	return next
}

// notHeld returns the error of unlock for a machine without a slot in the group. It may have that of a restart.
func (c *Client) notHeld(ctx context.Context, name string) error {
	state, err := c.Group.State(ctx)
	if err != nil {
		return slots.ErrNotHeld
	}
	for _, r := range state.AlsoDown {
		if !r.IsAbsent() && (r.ID == name || slots.SameHost(r.Name(), name)) {
			hint := fmt.Sprintf("The machine has a slot of group %s, for the %s; %s", r.Group, r.Reason, r.HowToRelease())
			return &Error{Text: "holder does not exist", Hint: line.Printable(hint)}
		}
	}
	return slots.ErrNotHeld
}

// unlockCommand returns the command that releases this machine's slot of the group.
func (c *Client) unlockCommand() string {
	if c.Group.Name() == slots.DefaultGroup {
		return "locksmithctl unlock"
	}
	return fmt.Sprintf("locksmithctl -group '%s' unlock", c.Group.Name())
}

// Forget removes a missing machine from the list of the group, or makes others stop waiting for an unhealthy one.
func (c *Client) Forget(ctx context.Context, name, reason string) (*Result, error) {
	m, err := plan.Forget(ctx, c.Group, name, c.By, reason, time.Now())
	if err != nil {
		return nil, err
	}
	what := fmt.Sprintf("%s of group %s, last seen %s or later.\n", line.Printable(m.Name()), m.Group, m.Seen.Local().Format(time.DateTime))
	if m.Forgotten {
		what = fmt.Sprintf("%s of group %s until it is healthy again. Other machines may go down beside it.\n", line.Printable(m.Name()), m.Group)
	}
	return c.did(nil, m, "Would forget "+what, "Forgot "+what)
}
