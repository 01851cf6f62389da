package app

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/render"
	"github.com/coordd/coordd/locksmith/shell"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
)

// Hold gives a machine no slot for some time. With force, name may be an id that the store does not know.
func (c *Client) Hold(ctx context.Context, name string, length time.Duration, reason string, force bool) (*Result, error) {
	held, err := c.actions().Hold(ctx, name, length, reason, force)
	if unknown, ok := errors.AsType[*plan.NameError](err); ok && unknown.Found == 0 {
		return nil, &Error{Text: err.Error(), Hint: "Check --group. For the id of a FleetLock client, add --force."}
	}
	if err != nil {
		return nil, err
	}
	c.remark(held.Remarks)
	what := fmt.Sprintf("%s of group %s on hold until %s.\n",
		line.Printable(held.Name()), c.Group.Name(), human.Time(held.Until.Local()))
	return c.did(nil, held, "Would put "+what, "Put "+what)
}

// Holds lists the holds of the group.
func (c *Client) Holds(ctx context.Context) (*Result, error) {
	t, err := c.Group.Terms(ctx)
	if err != nil {
		return nil, err
	}
	holds := append([]slots.MachineHold{}, plan.Current(t.Schedule, time.Now()).Holds...)
	return show(holds, func(w io.Writer) { render.Holds(w, c.Group.Name(), holds) }), nil
}

// Unhold ends the hold of a machine.
func (c *Client) Unhold(ctx context.Context, name string) (*Result, error) {
	h, err := c.actions().Unhold(ctx, name)
	if errors.Is(err, slots.ErrNotOnHold) {
		return nil, &Error{Text: err.Error(), Hint: "To list the holds, run: locksmithctl --group " + shell.Word(c.Group.Name()) + " hold"}
	}
	if err != nil {
		return nil, err
	}
	what := fmt.Sprintf("the hold of %s of group %s.\n", line.Printable(h.Name()), c.Group.Name())
	return c.did(nil, h, "Would end "+what, "Ended "+what)
}
