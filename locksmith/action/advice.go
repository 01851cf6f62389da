package action

import (
	"errors"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/internal/control"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/pipeline"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/input"
)

// Error is an error with advice. locksmithctl prints the hint on the line after the text.
type Error struct {
	Text    string
	Hint    string      // what to do about it; may be empty
	Reasons reason.List // why the machine may not go down, if that is the error
	Cause   error       // for errors.Is; may be nil
}

func (e *Error) Error() string { return e.Text }
func (e *Error) Unwrap() error { return e.Cause }

// ErrNotRebooted marks those errors of [Machine.ExplainReboot] that are about the reboot, and not about getting a slot.
var ErrNotRebooted = errors.New("not rebooted")

// notRebootedError adds that mark, and keeps the text.
type notRebootedError struct{ error }

func (e notRebootedError) Unwrap() []error { return []error{e.error, ErrNotRebooted} }

// LockAdvice returns lines for an operator who may expect this machine's agent to release the slot of [Machine.Lock], or "".
func (m *Machine) LockAdvice(slot *slots.Slot) string {
	if m.Agent.Source != control.FromAgent || slot.Record.TakenBy != slots.TakenByOperator {
		return ""
	}

	unlock := "locksmithctl unlock"
	if m.Group.Name() != slots.DefaultGroup {
		unlock = "locksmithctl --group " + input.ShellWord(m.Group.Name()) + " unlock"
	}
	return "This slot stays taken after a reboot, until you run: " + unlock + "\n" +
		"To reboot with a slot that locksmithd releases, use 'locksmithctl reboot' instead of lock.\n"
}

// DescribeReboot returns the line that says what [Machine.Reboot] would do with the slot of a dry run. Otherwise it returns "".
func (m *Machine) DescribeReboot(slot *slots.Slot) string {
	if !m.DryRun {
		return ""
	}

	name := line.Printable(slot.Record.Name())
	if m.usesAgent() {
		return "Would take a slot for " + name + ", and have locksmithd drain and reboot it.\n"
	}
	return "Would take a slot for " + name + " and reboot it, without locksmithd.\n"
}

// ExplainLock adds advice to an error of [Machine.Lock], if there is any to give.
func (m *Machine) ExplainLock(err error) error { return m.explainRefusal(rules.Lock, err) }

// ExplainReboot adds advice to an error of [Machine.Reboot], if there is any to give.
func (m *Machine) ExplainReboot(err error) error {
	stayedUp, hadSlot := errors.AsType[*RebootError](err)
	_, isRefused := errors.AsType[*pipeline.RefusedError](err)
	givenUp, isGivenUp := errors.AsType[*givenUpError](err)
	id, _ := m.Agent.Machine.ReadID() // the errors that need it follow a successful read
	unlock := slots.UnlockCommand(m.Group.Name(), id)

	switch {
	case errors.Is(err, ErrClone):
		return &Error{Text: err.Error() + ".",
			Hint: "Each machine needs its own id: see machine-id(5). If it is this machine, run: " + unlock}
	case errors.Is(err, ErrNotVerified):
		return notRebootedError{&Error{Text: err.Error() + ".",
			Hint: "It still has its slot. To reboot it again, run 'systemctl reboot'; locksmithd releases the slot when the machine is healthy."}}
	case errors.Is(err, bus.ErrUncertain):
		return notRebootedError{&Error{Text: err.Error(),
			Hint: "The machine may still shut down, so it keeps its slot. If it stays up, run: " + unlock}}
	case hadSlot && stayedUp.Kept != nil:
		return notRebootedError{&Error{Text: err.Error(), Hint: "The slot was not released: " + stayedUp.Kept.Error() + "\nRun: " + unlock}}
	case isGivenUp:
		return notRebootedError{&Error{Text: err.Error(), Hint: givenUpHint(givenUp.Why), Reasons: givenUp.Why}}
	case errors.Is(err, ErrAgentLost):
		return notRebootedError{&Error{Text: err.Error(),
			Hint: "The machine stays up. When locksmithd runs again, it undoes what it has begun. See: systemctl status locksmithd"}}
	case hadSlot, isRefused:
		return notRebootedError{m.explainRefusal(rules.Reboot, err)}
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
func (m *Machine) explainRefusal(way rules.Way, err error) error {
	if refused, ok := errors.AsType[*pipeline.RefusedError](err); ok {
		return &Error{Text: line.Printable(err.Error()), Hint: m.refusalHint(way, refused.Why), Reasons: refused.Why, Cause: err}
	}
	return err
}

// refusalHint says what to do about a request that was not admitted.
func (m *Machine) refusalHint(way rules.Way, why reason.List) string {
	var hint string
	switch {
	case why.Has(reason.Quorum):
		hint = "Repair the store first, or this machine's connection to its members."
	case why.Has(reason.Standby):
		hint = "Wait until another machine stands by: see the status of lock-leader@ there."
	case why.Has(reason.Inhibitor):
		hint = "Wait for that program. 'systemd-inhibit --list' shows its lock."
	}
	return strings.TrimSpace(hint + " " + m.howToOverride(way, why))
}

// howToOverride says how to pass all rules that have refused a request, or returns "".
func (m *Machine) howToOverride(way rules.Way, why reason.List) string {
	isForcible := !m.Force
	for _, r := range why {
		rule := rules.Of(r.Code)
		isOptional := way.Treats(rule) == rules.Warns || way.CanForce(rule)
		if isOptional && slices.Contains(m.Agent.Rules.Obey, rule) {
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
