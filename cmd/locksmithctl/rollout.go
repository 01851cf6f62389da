package main

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/internal/logging"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/render"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

const rolloutExitCodes = `Exit codes of status, wait and start --wait:
  0    done: every machine is done, skipped or forgotten
  3    failed: a machine has failed, and none can continue without you
  4    stuck: no machine has failed, but none can continue without you
  5    canceled or expired
  6    status only: scheduled, running or paused
  124  --wait-timeout has passed
With these, standard output has the status. 1 and 2 are errors of the command itself.`

var rolloutCommand = command{
	Use:   "rollout",
	Short: "Reboot or update many machines, or restart a service on them",
	Long: `A rollout asks a fixed list of machines to reboot, to update, or to restart a unit. It is a record in the store,
so it continues when this command ends. The group's limits, stages, windows, blockers and health checks apply.
An agent follows only if its settings allow it: rollouts.reboot, rollouts.update, rollouts.restart.

Without an ID, a command means the rollout that is not over, or else the newest. It looks in the group of
--group or of this machine's agent, and otherwise in all groups.

` + rolloutExitCodes,
	Example: `  locksmithctl rollout start --group web --at 02:00 --expires 4h --reason 'kernel 6.12' --wait
  locksmithctl rollout status`,
	Sub: []command{
		withFlags(rolloutStartCommand), withFlags(rolloutStatusCommand), withFlags(rolloutWaitCommand), withFlags(rolloutListCommand),
		withFlags(rolloutPauseCommand), withFlags(rolloutResumeCommand), withFlags(rolloutCancelCommand),
		withFlags(rolloutRetryCommand), withFlags(rolloutSkipCommand),
	},
	Needs: needsOperator,
	Call:  request.callRollouts,
	Args:  cobra.NoArgs,
	Run:   func(r request) error { return r.cmd.Help() },
}

func isOfRollouts(cmd *cobra.Command) bool {
	return cmd.HasParent() && cmd.Parent().Name() == "rollout"
}

// callRollouts is call for the commands of rollouts, which need not be of the session's group.
func (r request) callRollouts(f func(request) error) error {
	return r.connectRollouts(func(r request) error { return r.timed(f) })
}

// connectRollouts is connect for the commands of rollouts.
func (r request) connectRollouts(f func(request) error) error {
	if err := rejectEmpty(r.cmd, r.Args, "group", "id", "restart", "kernel", "zone", "at", "expires"); err != nil {
		return err
	}
	return r.connect(func(r request) error { return r.rolloutFailure(f(r)) })
}

// rolloutFailure adds the hint and the exit code to an error of package rollout. It leaves other errors as they are.
func (r request) rolloutFailure(err error) error {
	if err == nil {
		return nil
	}

	// The operator may have meant another group.
	if errors.Is(err, rollout.ErrNoMachines) || errors.Is(err, rollout.ErrNotFound) {
		if failed := r.inOtherGroup(r.Doing, err); failed != nil {
			return failed
		}
	}
	if errors.Is(err, rollout.ErrNoMachines) && r.cmd.Name() == "start" {
		r.warnIfEmpty()
	}

	text := "Error " + r.Doing + ": " + line.Printable(err.Error())
	damaged, isDamaged := errors.AsType[*slots.DamagedError](err)
	switch {
	case errors.Is(err, rollout.ErrInvalid):
		return &failure{text: text, code: exitUsage}
	case errors.Is(err, rollout.ErrConflict), errors.Is(err, rollout.ErrNoMachines):
		return &failure{text: text}
	case errors.Is(err, rollout.ErrNotFound):
		return &failure{text: text, hint: "To list the rollouts, run: locksmithctl rollout list"}
	case isDamaged && strings.HasPrefix(damaged.Key, slots.RolloutPrefix(r.prefix())):
		return &failure{text: text, hint: "Cancel the rollout, and start another."}
	}
	return err
}

// rejectEmpty returns an error for an empty argument, or if one of the flags is given but empty. Such a value is often an unset
// variable of a script, and the default would be to reboot all machines now.
func rejectEmpty(cmd *cobra.Command, args []string, flags ...string) error {
	for _, name := range flags {
		if f := cmd.Flag(name); f != nil && f.Changed && strings.Trim(f.Value.String(), "[] ") == "" {
			return fmt.Errorf("locksmithctl: --%s is empty: give a value, or leave the flag out", name)
		}
	}
	for _, arg := range args {
		if arg == "" {
			return errors.New("locksmithctl: an argument is empty")
		}
	}
	return nil
}

// rolloutGroup returns the group in which to look for rollouts, or "" for all.
func (s *session) rolloutGroup() string {
	if s.groupFlag == "" && !s.machine.HasSettings() {
		return ""
	}
	return s.groupName()
}

// chooseRollout returns the rollout with this ID. For "", it returns the one that is not over, or else the newest.
func (r request) chooseRollout(id string) (*rollout.Rollout, error) {
	group := r.groupFlag // an ID is unique, so the group of this machine does not limit the search
	if id == "" {
		group = r.rolloutGroup()
	}
	return r.reports().Store().Choose(r.Ctx, group, id)
}

func rolloutStatusCommand(f *pflag.FlagSet) command {
	var all bool
	f.BoolVar(&all, "all", false, "list every machine and every problem")
	return command{
		Use:   "status [ID]",
		Short: "Show how far a rollout is, and who is stuck",
		Long: `status shows the progress of a rollout and its expected end. For each machine that needs an operator, it shows
why, and the commands that help. At the end it shows which kernel each machine runs, and who was left out.
For an update, it also shows how many packages each machine got, and whether it has rebooted.

` + rolloutExitCodes,
		Example: `  locksmithctl rollout status
  locksmithctl rollout status 4f2e81a06f --all`,
		Doing: "reading the rollout",
		Needs: needsReboots,
		Args:  cobra.MaximumNArgs(1),
		Ask: func(r request) (result, error) {
			record, err := r.chooseRollout(r.arg(0))
			if err != nil {
				return result{}, err
			}
			status, err := r.reports().Read(r.Ctx, record)
			if err != nil {
				return result{}, err
			}

			if !status.State.IsOver() {
				r.warnIfFull()
			}
			return r.rolloutStatus(status, all), nil
		},
	}
}

// rolloutStatus returns the result of status and wait. With all, its text lists every machine and every problem.
func (s *session) rolloutStatus(status *report.Report, all bool) result {
	withBar := logging.IsTerminal(s.cmd.OutOrStdout())
	return result{JSON: status, Text: func(w io.Writer) { render.Report(w, status, all, withBar) }, ExitCode: rolloutExitCode(status)}
}

func rolloutExitCode(status *report.Report) int {
	switch status.State {
	case report.Done:
		return 0
	case report.Failed:
		return exitRolloutFailed
	case report.Stuck:
		return exitRolloutStuck
	case report.Canceled, report.Expired:
		return exitRolloutEnded
	}
	return exitRolloutGoesOn
}

func rolloutListCommand(f *pflag.FlagSet) command {
	var cluster bool
	f.BoolVar(&cluster, "cluster", false, "list those of all groups, whichever group this machine is in")
	return command{
		Use:   "list",
		Short: "List the rollouts",
		Long: `list shows the rollouts, the newest first. Of those that are over, the store keeps the last 20 of each group,
and all that have expired with a pause or a failed update that nobody has answered.`,
		Example: `  locksmithctl rollout list --group web -o json`,
		Doing:   "listing the rollouts",
		Needs:   needsReboots,
		Args:    cobra.NoArgs,
		Ask: func(r request) (result, error) {
			group := r.rolloutGroup()
			if cluster {
				group = ""
			}
			all, err := r.reports().List(r.Ctx, group)
			if err != nil {
				return result{}, err
			}
			return result{JSON: all, Text: func(w io.Writer) { render.Rollouts(w, group, all) }}, nil
		},
	}
}
