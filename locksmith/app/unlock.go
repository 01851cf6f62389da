package app

import (
	"context"
	"errors"
	"fmt"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/shell"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
)

// UnlockRequest names the slot to release.
type UnlockRequest = operator.UnlockRequest

// Unlock releases the slot of a machine.
func (c *Client) Unlock(ctx context.Context, q UnlockRequest) (*Result, error) {
	r, err := c.actions().Unlock(ctx, q)
	if errors.Is(err, slots.ErrNotHeld) {
		return nil, c.notHeld(ctx, q.Machine)
	}
	if err != nil {
		return nil, err
	}
	c.remark(r.Remarks)
	if r.Record == nil {
		what := fmt.Sprintf("the record of %s: %s\n", r.ID, r.Damage)
		return c.did(nil, r, "Would remove "+what, "Removed "+what)
	}
	since := human.Time(r.PhaseSince.Local())
	return c.did(nil, r, fmt.Sprintf("Would release the slot of %s, %s since %s.\n", r.Name(), r.Phase, since), "")
}

// notHeld returns the error of unlock for a machine without a slot in the group. It may have one for a restart, or one of
// a group that the command could not know, because only the stopped agent had that setting.
func (c *Client) notHeld(ctx context.Context, name string) error {
	holders, err := c.Group.AllHolders(ctx)
	if err != nil {
		return slots.ErrNotHeld
	}
	for _, r := range holders {
		if r.RestartedUnit() != "" && (r.ID == name || slots.SameHost(r.Name(), name)) {
			hint := fmt.Sprintf("The machine has a slot of group %s, for the %s; %s", r.Group, r.Reason, r.HowToRelease())
			return &Error{Text: "holder does not exist", Hint: line.Printable(hint)}
		}
		if r.ID == name && r.TakenBy == slots.TakenByOperator {
			hint := fmt.Sprintf("%s has a slot of group %s; %s", r.Name(), r.Group, r.HowToRelease())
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
	return "locksmithctl --group " + shell.Word(c.Group.Name()) + " unlock"
}

// Forget removes a missing machine from the list of the group, or makes others stop waiting for an unhealthy one.
func (c *Client) Forget(ctx context.Context, name, reason string) (*Result, error) {
	m, err := c.actions().Forget(ctx, name, reason)
	if err != nil {
		return nil, err
	}
	what := fmt.Sprintf("%s of group %s, last seen %s or later.\n", line.Printable(m.Name()), m.Group, human.Time(m.Seen.Local()))
	if m.Forgotten {
		what = fmt.Sprintf("%s of group %s until it is healthy again. Other machines may go down beside it.\n", line.Printable(m.Name()), m.Group)
	}
	return c.did(nil, m, "Would forget "+what, "Forgot "+what)
}
