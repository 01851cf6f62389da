package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/locksmith/action"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/render"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

func holdCommand(f *pflag.FlagSet) command {
	var length time.Duration
	var reason string
	var force bool
	f.Func("for", "how long, as a `duration` such as 12h or 7d; at most 366d", func(text string) (err error) {
		length, err = input.RetentionUpTo(text, slots.MaxDuration)
		return err
	})
	addReason(f, &reason, "reason, shown in the plan and the history")
	f.BoolVar(&force, "force", false, "accept an id that the store does not know, such as that of a FleetLock client")
	return command{
		Use:   "hold [ID|HOST --for DURATION --reason WHY]",
		Short: "Keep one machine from rebooting for some time",
		Long: `hold gives a machine no slot until --for has passed, or until 'unhold': not for a reboot, a restart,
'lock' or 'reboot'. Other machines pass it, but later stages wait for it. An agent that holds a slot and has
not yet asked logind undrains its machine and releases the slot. A second hold replaces the first, with a
warning, but is refused if it would end earlier, even with --force. To shorten a hold, run 'unhold' first.
The hold is part of the group's policy: a machine that moves to another group needs a hold there.

Without a machine, hold lists the holds of the group.`,
		Example: `  locksmithctl hold db-3 --for 7d --reason 'the migration runs'
  locksmithctl hold`,
		Doing:   "holding",
		Needs:   needsOperatorIf(func() bool { return f.NArg() > 0 }),
		Suggest: anyMachine,
		Args:    cobra.MaximumNArgs(1),
		Ask: func(r request) (result, error) {
			if len(r.Args) == 0 && !slices.ContainsFunc([]string{"for", "reason", "force"}, f.Changed) {
				return listHolds(r)
			}
			if len(r.Args) == 0 || !f.Changed("for") || reason == "" {
				return result{}, &failure{text: "A machine, --for and --reason are required, such as: hold db-3 --for 7d --reason 'the migration runs'"}
			}

			held, err := r.actions().Hold(r.Ctx, r.Args[0], length, reason, force)
			if unknown, ok := errors.AsType[*plan.NameError](err); ok && unknown.Found == 0 {
				return result{}, &action.Error{Text: err.Error(), Hint: "Check --group. For the id of a FleetLock client, add --force."}
			}
			if errors.Is(err, operator.ErrShorterHold) {
				hint := "That hold stays. To end it, so that you can set a shorter one, run: " + r.otherCommand("unhold", r.Args[0])
				return result{}, &action.Error{Text: line.Printable(err.Error()), Hint: hint}
			}
			if err != nil {
				return result{}, err
			}

			r.remark(held.Remarks)
			if force {
				r.warnOfStranger("unhold")
			}
			what := fmt.Sprintf("%s of group %s on hold until %s.", line.Printable(held.Name()), r.group.Name(), human.Time(held.Until.Local()))
			return r.did(held, "Would put", "Put", what), nil
		},
	}
}

func listHolds(r request) (result, error) {
	terms, err := r.group.Terms(r.Ctx)
	if err != nil {
		return result{}, err
	}

	holds := append([]slots.MachineHold{}, plan.Current(terms.Schedule, time.Now()).Holds...) // JSON never has null
	return result{JSON: holds, Text: func(w io.Writer) { render.Holds(w, r.group.Name(), holds) }}, nil
}

var unholdCommand = command{
	Use:     "unhold ID|HOST",
	Short:   "End the hold of a machine",
	Long:    `unhold ends a hold before its time. If the machine needs a reboot, it joins the queue.`,
	Example: `  locksmithctl unhold db-3`,
	Doing:   "ending the hold",
	Needs:   needsOperator,
	Suggest: func(m *plan.Machine) bool { return m.Hold != nil },
	Args:    cobra.ExactArgs(1),
	Ask: func(r request) (result, error) {
		hold, err := r.actions().Unhold(r.Ctx, r.Args[0])
		if errors.Is(err, slots.ErrNotOnHold) {
			return result{}, &action.Error{Text: err.Error(), Hint: "To list the holds, run: locksmithctl --group " + input.ShellWord(r.group.Name()) + " hold"}
		}
		if err != nil {
			return result{}, err
		}

		what := fmt.Sprintf("the hold of %s of group %s.", line.Printable(hold.Name()), r.group.Name())
		return r.did(hold, "Would end", "Ended", what), nil
	},
}
