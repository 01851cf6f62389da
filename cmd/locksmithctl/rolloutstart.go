package main

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/render"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// startFlags are the flags of 'rollout start'.
type startFlags struct {
	rollout.Request
	at, expires string
	wait        bool
	waitTimeout time.Duration
}

func rolloutStartCommand(f *pflag.FlagSet) command {
	var o startFlags
	f.SortFlags = false
	addReason(f, &o.Reason, "reason, shown to users of the machines and in the history")
	f.StringVar(&o.Unit, "restart", "", "restart this `unit` instead of rebooting")
	f.BoolVar(&o.Update, "update", false, "run each machine's update, and reboot it only if it then needs that")
	f.BoolVar(&o.UnlessFailed, "unless-failed", false, "with --update: refuse while a failure in an earlier update has not been answered")
	f.BoolVar(&o.Needed, "needed", false, "only machines that need a reboot now, as 'locksmithctl plan' shows")
	f.StringSliceVar(&o.Zones, "zone", nil, "only machines of these `zones`, separated by commas")
	f.StringVar(&o.Kernel, "kernel", "", "only machines that do not run this `release`, such as 6.12; they fail unless they run it afterwards")
	f.StringVar(&o.at, "at", "", "`time` before which no machine begins (default now)")
	f.StringVar(&o.expires, "expires", "", "`time` after which no machine goes down and drains are undone, or how long after --at, such as 4h or 14d (default "+fmt.Sprint(rollout.DefaultLifetime.Hours())+"h)")
	f.DurationVar(&o.StuckAfter, "stuck-after", rollout.DefaultStuckAfter, "a machine is stuck if it drains, updates, is down, checks its health or is blocked for longer")
	f.BoolVar(&o.wait, "wait", false, "wait for the outcome, as 'rollout wait' does")
	addWaitTimeout(f, &o.waitTimeout)
	return command{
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
		Example: `  locksmithctl rollout start --group web --at 02:00 --expires 4h --reason 'kernel 6.12' --wait
  locksmithctl rollout start --group web --update --at 02:00 --expires 4h --wait
  locksmithctl rollout start --group web --needed
  locksmithctl rollout start --group web --restart nginx.service --wait
  locksmithctl rollout start --kernel 6.12 --zone rack-7 --dry-run
  locksmithctl rollout start web-3 web-7 --at 22:00 --expires 06:00`,
		Doing:   "starting the rollout",
		Suggest: anyMachine,
		Check: func(r request) error {
			o.Group, o.Names, o.By = r.groupName(), r.Args, caller()
			return o.resolve(r.cmd, r.due, time.Now())
		},
		Run: func(r request) error { return r.connectRollouts(o.start) },
	}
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
		o.NotBefore, o.Expires = begins, begins.Add(rollout.DefaultLifetime)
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

func (o *startFlags) start(r request) error {
	var status *report.Report
	err := r.timed(func(r request) (err error) {
		status, err = r.actions().StartRollout(r.Ctx, o.Request)
		return err
	})
	if err != nil {
		return err
	}

	if status.State == report.Done {
		return r.print(say(status, "Nothing to do: %s.\n", line.Printable(status.Summary)))
	}
	if r.dryRun || !o.wait {
		return r.print(result{JSON: status, Text: func(w io.Writer) { render.Start(w, status, r.dryRun) }})
	}

	render.Beginning(r.cmd.ErrOrStderr(), status, "Started rollout "+status.Rollout.ID)
	return r.awaitRollout(&status.Rollout, o.waitTimeout)
}
