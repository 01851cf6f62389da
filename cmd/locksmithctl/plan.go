package main

import (
	"io"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/locksmith/operator/render"
)

func planCommand(f *pflag.FlagSet) command {
	var all bool
	f.BoolVar(&all, "all", false, "also list machines that need no reboot")
	return command{
		Use:   "plan",
		Short: "Show which machines are down, next or waiting, and why",
		Long: `plan shows the machines of a group in the order in which they reboot, and what each waits for:
  holds    has a slot; in parentheses follows the phase, "failed", or "restart" for that of a unit.
           "stayed up": its drain has failed or was undone, and its health checks have yet to pass
  next     gets the next slot
  waits    is in the queue
  blocked  needs a reboot or an update, but a window, a hold, a rollout or a blocker forbids it
           ("kept" in JSON)
  missing  its agent does not respond; it stays listed until it returns or is forgotten. SINCE counts
           from when it was last known to be alive; it may have run longer
  silent   likewise, but no other agent has confirmed yet that the store could be reached
  failed   is not healthy after its reboot, and was unlocked; only later stages wait for it
  unhealthy
           its health checks fail; later stages wait until it has recovered and soaked again
  unknown  its agent cannot tell whether it needs a reboot
  idle     needs no reboot ("settled" in JSON); listed with --all

The first line shows the limit that leaves the fewest slots free, which may be that of the cluster.
Machines that count as down without a slot, such as missing ones, count as taken slots there.
Above the table, plan names the restarts on machines without an agent, and the groups of their slots.`,
		Example: `  locksmithctl plan
  locksmithctl --group web plan --all -o json`,
		Doing: "making the plan",
		Args:  cobra.NoArgs,
		Ask: func(r request) (result, error) {
			p, err := r.reports().Plan(r.Ctx, r.group)
			if err != nil {
				return result{}, err
			}

			r.warnIfFull()
			return result{JSON: p, Text: func(w io.Writer) { render.Plan(w, p, all) }}, nil
		},
	}
}
