package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/locksmith/app"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

const rolloutExitCodes = `Exit codes of status, wait and start --wait:
  0    done: every machine is done or skipped
  3    failed: a machine has failed, and none can continue without you
  4    stuck: no machine has failed, but none can continue without you
  5    canceled or expired
  6    status only: scheduled, running or paused
  124  --wait-timeout has passed
With these, standard output has the status. 1 and 2 are errors of the command itself.`

func newRolloutCommand(s *session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rollout",
		Short: "Reboot or update many machines, or restart a service on them",
		Long: `A rollout asks a fixed list of machines to reboot, to update, or to restart a unit. It is a record in the store,
so it goes on when this command ends. The group's limits, stages, windows, blockers and health checks apply.
An agent follows only if its settings allow it: rollouts.reboot, rollouts.update, rollouts.restart.

Without an ID, a command means the rollout that is not over, or else the newest. It looks in the group of
--group or of this machine's agent, and otherwise in all groups.

` + rolloutExitCodes,
		Example: `  locksmithctl rollout start --group web --at 02:00 --reason 'kernel 6.12' --wait
  locksmithctl rollout status`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(newRolloutStartCommand(s), newRolloutStatusCommand(s), newRolloutWaitCommand(s), newRolloutListCommand(s),
		newRolloutPauseCommand(s), newRolloutResumeCommand(s), newRolloutCancelCommand(s), newRolloutRetryCommand(s), newRolloutSkipCommand(s))
	return cmd
}

func isOfRollouts(cmd *cobra.Command) bool {
	return cmd.HasParent() && cmd.Parent().Name() == "rollout"
}

// rolloutCommand is command for rollouts, which need not be of the session's group.
func (s *session) rolloutCommand(cmd *cobra.Command, doing string, f func(ctx context.Context, args []string) error) *cobra.Command {
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return s.withRollouts(cmd, doing, args, func() error {
			return s.within(func(ctx context.Context) error { return f(ctx, args) })
		})
	}
	return cmd
}

// withRollouts is connected for the commands of rollouts.
func (s *session) withRollouts(cmd *cobra.Command, doing string, args []string, f func() error) error {
	if err := rejectEmpty(cmd, args, "group", "id", "restart", "kernel", "zone", "at", "expires"); err != nil {
		return err
	}
	return s.connected(cmd, doing, func() error {
		err := f()
		if err == nil {
			return nil
		}
		if errors.Is(err, app.ErrNoMachines) || errors.Is(err, app.ErrNotFound) {
			if failed := s.inOtherGroup(doing, err); failed != nil {
				return failed
			}
		}
		if errors.Is(err, app.ErrNoMachines) && cmd.Name() == "start" {
			s.warnIfEmpty()
		}
		text := "Error " + doing + ": " + line.Printable(err.Error())
		damaged, isDamaged := errors.AsType[*slots.DamagedError](err)
		switch {
		case errors.Is(err, app.ErrInvalid):
			return &failure{text: text, code: exitUsage}
		case errors.Is(err, app.ErrConflict), errors.Is(err, app.ErrNoMachines):
			return &failure{text: text}
		case errors.Is(err, app.ErrNotFound):
			return &failure{text: text, hint: "To list the rollouts, run: locksmithctl rollout list"}
		case isDamaged && strings.HasPrefix(damaged.Key, slots.RolloutPrefix(s.prefix())):
			return &failure{text: text, hint: "Cancel the rollout, and start another."}
		}
		return err
	})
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
	if s.groupFlag == "" && !s.machine.HasSettings {
		return ""
	}
	return s.groupName()
}

// chooseRollout returns the rollout whose ID is the argument or, without one, the one that is meant.
func (s *session) chooseRollout(ctx context.Context, args ...string) (*app.Rollout, error) {
	if len(args) > 0 && args[0] != "" {
		return s.fleet().FindRollout(ctx, s.groupFlag, args[0])
	}
	return s.fleet().FindRollout(ctx, s.rolloutGroup(), "")
}

// startFlags are the flags of 'rollout start'.
type startFlags struct {
	app.RolloutRequest
	at, expires string
	wait        bool
	waitTimeout time.Duration
}

func newRolloutStartCommand(s *session) *cobra.Command {
	var o startFlags
	cmd := &cobra.Command{
		Use:   "start [HOST...]",
		Short: "Start a rollout",
		Long: `start asks the machines of a group to reboot once, to update, or to restart a unit. Host names, --zone, --kernel
and --needed choose fewer; a machine must match all of them. Machines that are off are included, and act when they
return. Only --needed leaves them out.
--dry-run shows the machines, those that would refuse, and the expected end.
Before --at, the machines do not reboot for their own updates either. A restart leaves a stopped unit stopped.

With --update, each machine drains, runs the unit in its setting rollouts.update, reboots if its triggers then ask for
that, and passes its health checks. Nothing interrupts an update. After a failed one, the machine keeps its slot.
--unless-failed is for timers: it refuses the update while a machine of the group has failed in its last one, also
if that rollout has expired. A retry, a skip, a cancel or a later update of that machine ends the refusal.

A time is 02:00 or 'sat 2am' (the next one), 'in 2 hours', '2027-01-02 02:00' or RFC 3339. It is in this machine's
time zone, unless another follows: '02:00 Europe/Berlin'. In a job, '--at due' is its due time, $COORDD_DUE, so
that a late start does not move --expires. Without that variable, it is now.

` + rolloutExitCodes,
		Example: `  locksmithctl rollout start --group web --at 02:00 --reason 'kernel 6.12' --wait
  locksmithctl rollout start --group web --update --at 02:00 --wait
  locksmithctl rollout start --group web --needed
  locksmithctl rollout start --group web --restart nginx.service --wait
  locksmithctl rollout start --kernel 6.12 --zone rack-7 --dry-run
  locksmithctl rollout start web-3 web-7 --at 22:00 --expires 06:00`,
		ValidArgsFunction: s.completeMachines(anyMachine),
		RunE: func(cmd *cobra.Command, args []string) error {
			o.Group, o.Names, o.By = s.groupName(), args, operator()
			if err := o.resolve(cmd, s.due, time.Now()); err != nil {
				return err
			}
			return s.withRollouts(cmd, "starting the rollout", args, func() error { return s.startRollout(&o) })
		},
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.StringVar(&o.Reason, "reason", "", "reason, shown to users of the machines and in the history")
	f.StringVar(&o.Unit, "restart", "", "restart this `unit` instead of rebooting")
	f.BoolVar(&o.Update, "update", false, "run each machine's update, and reboot it only if it then needs that")
	f.BoolVar(&o.UnlessFailed, "unless-failed", false, "with --update: refuse while a failure in an earlier update has not been answered")
	f.BoolVar(&o.Needed, "needed", false, "only machines that need a reboot now, as 'locksmithctl plan' shows")
	f.StringSliceVar(&o.Zones, "zone", nil, "only machines of these `zones`, separated by commas")
	f.StringVar(&o.Kernel, "kernel", "", "only machines that do not run this `release`, such as 6.12; they fail unless they run it afterwards")
	f.StringVar(&o.at, "at", "", "`time` before which no machine begins (default now)")
	f.StringVar(&o.expires, "expires", "", "`time` after which no machine goes down and drains are undone, or how long after --at, such as 4h or 14d (default "+fmt.Sprint(app.DefaultLifetime.Hours())+"h)")
	f.DurationVar(&o.StuckAfter, "stuck-after", app.DefaultStuckAfter, "a machine is stuck if it drains, updates, is down, checks its health or is blocked for longer")
	f.BoolVar(&o.wait, "wait", false, "wait for the outcome, as 'rollout wait' does")
	addWaitTimeout(cmd, &o.waitTimeout)
	return cmd
}

// resolve sets the times of the request, and checks it. due is that of the job, or "".
func (o *startFlags) resolve(cmd *cobra.Command, due string, now time.Time) (err error) {
	begins := now
	switch {
	case !cmd.Flags().Changed("at"), o.at == "now", o.at == "due" && due == "":
	case o.at == "due":
		if begins, err = time.Parse(time.RFC3339, due); err != nil {
			return fmt.Errorf("locksmithctl: --at due: COORDD_DUE: %w", err)
		}
		o.NotBefore, o.Expires = begins, begins.Add(app.DefaultLifetime)
	default:
		if begins, err = input.Future(o.at, now); err != nil {
			return fmt.Errorf("locksmithctl: --at: %w", err)
		}
		o.NotBefore = begins
	}
	if cmd.Flags().Changed("expires") {
		if o.Expires, err = input.End(o.expires, begins, now); err != nil {
			return fmt.Errorf("locksmithctl: --expires: %w", err)
		}
	}
	switch {
	case begins.Before(now) && !o.Expires.After(now):
		return &failure{text: "Error: it is too late for the rollout that was due at " + human.Time(begins) + ": it would have expired at " +
			human.Time(o.Expires) + "."}
	case o.StuckAfter < time.Second:
		return fmt.Errorf("locksmithctl: --stuck-after %v: it must be at least 1s", human.Duration(o.StuckAfter))
	case cmd.Flags().Changed("wait-timeout") && !o.wait:
		return errors.New("locksmithctl: --wait-timeout needs --wait")
	}
	if err := o.Check(now); err != nil {
		return fmt.Errorf("locksmithctl: %w", err)
	}
	return nil
}

func (s *session) startRollout(o *startFlags) error {
	var started *app.Rollout
	var result *app.Result
	err := s.within(func(ctx context.Context) (err error) {
		started, result, err = s.fleet().StartRollout(ctx, o.RolloutRequest)
		return err
	})
	if started == nil || !o.wait {
		return s.print(result, err)
	}
	return s.awaitRollout(started, o.waitTimeout)
}

func newRolloutStatusCommand(s *session) *cobra.Command {
	var all bool
	cmd := s.rolloutCommand(&cobra.Command{
		Use:   "status [ID]",
		Short: "Show how far a rollout is, and who is stuck",
		Long: `status shows the progress of a rollout and its expected end. For each machine that needs a person, it shows
why, and the commands that help. At the end it shows which kernel each machine runs, and who was left out.
For an update, it also shows how many packages each machine got, and whether it has rebooted.

` + rolloutExitCodes,
		Example: `  locksmithctl rollout status
  locksmithctl rollout status 4f2e81a06f --all`,
		Args: cobra.MaximumNArgs(1),
	}, "reading the rollout", func(ctx context.Context, args []string) error {
		r, err := s.chooseRollout(ctx, args...)
		if err != nil {
			return err
		}
		return s.print(r.Status(ctx, all))
	})
	cmd.Flags().BoolVar(&all, "all", false, "list every machine and every problem")
	return cmd
}

func newRolloutListCommand(s *session) *cobra.Command {
	var cluster bool
	cmd := s.rolloutCommand(&cobra.Command{
		Use:   "list",
		Short: "List the rollouts",
		Long: `list shows the rollouts, the newest first. Of those that are over, the store keeps the last 20 of each group,
and all that have expired with a pause or a failed update that nobody has answered.`,
		Example: `  locksmithctl rollout list --group web -o json`,
		Args:    cobra.NoArgs,
	}, "listing the rollouts", func(ctx context.Context, _ []string) error {
		group := s.rolloutGroup()
		if cluster {
			group = ""
		}
		return s.print(s.fleet().Rollouts(ctx, group))
	})
	cmd.Flags().BoolVar(&cluster, "cluster", false, "list those of all groups, whichever group this machine is in")
	return cmd
}
