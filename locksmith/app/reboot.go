package app

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/action"
	"github.com/coordd/coordd/locksmith/internal/control"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/host/triggers"
	"github.com/coordd/coordd/locksmith/internal/pipeline"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/shell"
	"github.com/coordd/coordd/locksmith/slots"
)

// ErrNotRebooted marks those errors of [Machine.Reboot] that are about the reboot, and not about getting a slot.
var ErrNotRebooted = errors.New("not rebooted")

// notRebootedError adds that mark, and keeps the text.
type notRebootedError struct{ error }

func (e notRebootedError) Unwrap() []error { return []error{e.error, ErrNotRebooted} }

// Lock takes a slot for the machine with this id, which may be another one. advice has lines for an operator who may
// expect this machine's agent to release the slot, or is empty.
func (m *Machine) Lock(ctx context.Context, c *Client, id string) (result *Result, advice string, err error) {
	slot, err := m.through(c).Lock(ctx, id, c.By)
	if err != nil {
		return nil, "", m.explainRefusal(c, rules.Lock, err)
	}
	if m.agent.Source == control.FromAgent && slot.Record.TakenBy == slots.TakenByOperator {
		advice = fmt.Sprintf("This slot stays taken after a reboot, until you run: %s\n"+
			"To reboot with a slot that locksmithd releases, use 'locksmithctl reboot' instead of lock.\n", c.unlockCommand())
	}
	return c.sayLocked(slot), advice, nil
}

func (c *Client) sayLocked(slot *slots.Slot) *Result {
	switch name := line.Printable(slot.Record.Name()); {
	case !c.DryRun:
		return say(map[string]any{"id": slot.Record.ID, "fence": slot.Fence()}, "")
	case slot.Fence() != 0: // a slot that a dry run grants has no fence
		return say(slot.Record, "%s already holds a slot.\n", name)
	default:
		return say(slot.Record, "%s would get a slot.\n", name)
	}
}

// Reboot takes a slot, and has the machine drained and rebooted. The note is for the history.
func (m *Machine) Reboot(ctx context.Context, c *Client, note string) (*Result, error) {
	why := "locksmithctl reboot by " + c.By
	if c.Force {
		why += " with --force"
	}
	if note != "" {
		why += ": " + note
	}
	machine := m.through(c)
	slot, err := machine.Reboot(ctx, why)
	switch {
	case err != nil:
		return nil, m.rebootFailure(c, err)
	case c.DryRun && machine.UsesAgent():
		return say(slot.Record, "Would take a slot for %s, and have locksmithd drain and reboot it.\n", line.Printable(slot.Record.Name())), nil
	case c.DryRun:
		return say(slot.Record, "Would take a slot for %s and reboot it, without locksmithd.\n", line.Printable(slot.Record.Name())), nil
	}
	return c.sayLocked(slot), nil
}

func (m *Machine) rebootFailure(c *Client, err error) error {
	stayedUp, hadSlot := errors.AsType[*action.RebootError](err)
	_, isRefused := errors.AsType[*pipeline.RefusedError](err)
	givenUp, isGivenUp := errors.AsType[*action.GivenUpError](err)
	id, _ := m.ID() // the errors that need it follow a successful read
	unlock := shell.Unlock(c.Group.Name(), id)

	switch {
	case errors.Is(err, action.ErrClone):
		return &Error{Text: err.Error() + ".",
			Hint: "Each machine needs its own id: see machine-id(5). If it is this machine, run: " + unlock}
	case errors.Is(err, action.ErrNotVerified):
		return notRebootedError{&Error{Text: err.Error() + ".",
			Hint: "It still has its slot. To reboot it again, run 'systemctl reboot'; locksmithd releases the slot when the machine is healthy."}}
	case errors.Is(err, bus.ErrUncertain):
		return notRebootedError{&Error{Text: err.Error(),
			Hint: "The machine may still shut down, so it keeps its slot. If it stays up, run: " + unlock}}
	case hadSlot && stayedUp.Kept != nil:
		return notRebootedError{&Error{Text: err.Error(), Hint: "The slot was not released: " + stayedUp.Kept.Error() + "\nRun: " + unlock}}
	case isGivenUp:
		return notRebootedError{&Error{Text: err.Error(), Hint: givenUpHint(givenUp.Why), Reasons: givenUp.Why}}
	case errors.Is(err, action.ErrAgentLost):
		return notRebootedError{&Error{Text: err.Error(),
			Hint: "The machine stays up. When locksmithd runs again, it undoes what it has begun. See: systemctl status locksmithd"}}
	case hadSlot, isRefused:
		return notRebootedError{m.explainRefusal(c, rules.Reboot, err)}
	}
	return err
}

// givenUpHint says what follows an attempt that the agent has given up.
func givenUpHint(why reason.List) string {
	hint := "The machine stays up. If its drain has begun, locksmithd undoes it, and keeps the slot until the machine is healthy.\n" +
		"See: systemctl status locksmithd"
	if why.Has(reason.DrainFailed, reason.ActionFailed) {
		hint += "\nCorrect the cause and try again. Once the slot is released, --force reboots without locksmithd and its hooks."
	}
	return hint
}

// explainRefusal adds advice to the error of a request that was not admitted. It leaves other errors as they are.
func (m *Machine) explainRefusal(c *Client, way rules.Way, err error) error {
	if refused, ok := errors.AsType[*pipeline.RefusedError](err); ok {
		return &Error{Text: line.Printable(err.Error()), Hint: m.refusalHint(c, way, refused.Why), Reasons: refused.Why, cause: err}
	}
	return err
}

// refusalHint says what to do about a request that was not admitted.
func (m *Machine) refusalHint(c *Client, way rules.Way, why reason.List) string {
	var hint string
	switch {
	case why.Has(reason.Quorum):
		hint = "Repair the store first, or this machine's connection to its members."
	case why.Has(reason.Standby):
		hint = "Wait until another machine stands by: see the status of lock-leader@ there."
	case why.Has(reason.Inhibitor):
		hint = "Wait for that program. 'systemd-inhibit --list' shows its lock."
	}
	return strings.TrimSpace(hint + " " + m.howToOverride(c, way, why))
}

// howToOverride says how to pass all rules that have refused a request, or returns "".
func (m *Machine) howToOverride(c *Client, way rules.Way, why reason.List) string {
	isForcible := !c.Force
	for _, r := range why {
		rule := rules.Of(r.Code)
		isOptional := way.Treats(rule) == rules.Warns || way.CanForce(rule)
		if isOptional && slices.Contains(m.agent.Rules.Obey, rule) {
			return "The setting commands.obey of locksmithd makes this command obey the rule " + string(rule) + "."
		}
		isForcible = isForcible && way.CanForce(rule)
	}

	switch {
	case isForcible && why.Has(reason.Quorum):
		return "To pass this rule, add --force. The limits still apply, so a machine that is down may still keep this one from a slot."
	case isForcible:
		return "To " + string(way) + " anyway, add --force."
	case way == rules.Reboot && why.Has(reason.Quorum, reason.Standby):
		return "To reboot anyway, run: systemctl reboot"
	}
	return ""
}

// SendNeedReboot sends update_engine's signal that an update needs a reboot.
func SendNeedReboot(ctx context.Context) error { return triggers.SendNeedReboot(ctx) }
