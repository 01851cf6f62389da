package main

import (
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/recipes/human"
)

func forgetCommand(f *pflag.FlagSet) command {
	var reason string
	addReason(f, &reason, "reason, shown in the history")
	force := addForce(f, "also skip the machine in its rollouts and release its slot, even if it has failed")
	return command{
		Use:   "forget ID|HOST",
		Short: "Stop waiting for a missing or unhealthy machine",
		Long: `forget removes a machine from the list of its group: one that is gone for good, or whose agent you have
turned off. Then no limit counts it, and no later stage waits for it. Its rollouts continue without it,
unless it has already begun in one, or is the last canary of its distribution. If its agent returns,
the machine is listed again, and takes part in the rollouts that are still running.

An unhealthy machine stays listed. No limit counts it and no later stage waits for it, until it has
been healthy again. Other machines may then go down beside it.

To give up on a machine that has not come back or has failed, add --force. That also skips it in its
rollouts and releases its slot, so the next machine may run into the same failure. If the machine later
returns and is broken, it counts as down again.

forget refuses a healthy machine whose agent is alive. Missing machines are forgotten automatically with
'policy --forget-after', or with the agent's setting machine.ephemeral.`,
		Example: `  locksmithctl forget web-3
  locksmithctl --group web forget web-3 --reason 'it is scrapped'
  locksmithctl forget --force web-3 --reason 'it does not boot'`,
		Doing:   "forgetting",
		Group:   namesGroup,
		Suggest: (*plan.Machine).IsAbsent,
		Args:    cobra.ExactArgs(1),
		Ask: func(r request) (result, error) {
			forget := r.actions().Forget
			if *force {
				forget = r.actions().GiveUp
			}
			m, err := forget(r.Ctx, r.Args[0], reason)
			if err != nil {
				return result{}, err
			}
			r.remark(m.Remarks)

			what := line.Printable(m.Name()) + " of group " + m.Group
			switch {
			case m.Forgotten: // it is unhealthy, and stays listed
				what += " until it is healthy again. Other machines may go down beside it."
			case *force:
				return r.did(m, "Would give up on", "Gave up on", what+"."), nil
			default:
				what += ", last seen " + human.Time(m.Seen.Local()) + " or later."
			}
			return r.did(m, "Would forget", "Forgot", what), nil
		},
	}
}
