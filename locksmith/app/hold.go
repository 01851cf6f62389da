package app

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/coordd/coordd/locksmith/internal/operator/plan"
	"github.com/coordd/coordd/locksmith/internal/operator/render"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
)

// Hold gives a machine no slot for some time. With force, name may be an id that the store does not know.
func (c *Client) Hold(ctx context.Context, name string, length time.Duration, reason string, force bool) (*Result, error) {
	now := time.Now().UTC()
	h := slots.MachineHold{By: c.By, Reason: reason, Since: now, Until: now.Add(length)}
	held, err := plan.Hold(ctx, c.Group, name, h, force)
	if unknown, ok := errors.AsType[*plan.NameError](err); ok && unknown.Found == 0 {
		return nil, &Error{Text: err.Error(), Hint: "Check --group. For the id of a FleetLock client, add --force."}
	}
	if err != nil {
		return nil, err
	}
	for _, warning := range held.Warnings {
		fmt.Fprintf(c.Notes, "Warning: %s.\n", line.Printable(warning))
	}
	what := fmt.Sprintf("%s of group %s on hold until %s.\n", line.Printable(held.Name()), c.Group.Name(), held.Until.Local().Format(time.DateTime))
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
	h, err := plan.Unhold(ctx, c.Group, name, c.By, time.Now().UTC())
	if errors.Is(err, slots.ErrNotOnHold) {
		return nil, &Error{Text: err.Error(), Hint: "To list the holds, run: locksmithctl --group '" + c.Group.Name() + "' hold"}
	}
	if err != nil {
		return nil, err
	}
	what := fmt.Sprintf("the hold of %s of group %s.\n", line.Printable(h.Name()), c.Group.Name())
	return c.did(nil, h, "Would end "+what, "Ended "+what)
}
