package main

import (
	"io"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/render"
)

func updatesCommand(f *pflag.FlagSet) command {
	var all bool
	f.BoolVar(&all, "all", false, "also list machines that were fully updated in the last 24 hours and need no reboot")
	return command{
		Use:   "updates",
		Short: "Show which machines are behind with updates or reboots",
		Long: `updates lists the machines of a group by their last complete update, the oldest first. It shows what the
agents have reported, and runs no package manager, so it does not know of updates by hand or by other programs.
  AGENT                 "absent" if the agent does not respond; the row then has its last report
  LAST COMPLETE UPDATE  the last update that left out nothing but what is kept back on purpose, and after which
                        the machine was healthy. "unknown" if the agent is not set to update the machine, or
                        if it is of an earlier release or has no record
  KERNEL                the running kernel
  WANTS REBOOT          for how long the machine's own triggers have been asking for a reboot
  LEFT OUT              what the last update could not install, and what holds, pins, excludes or phasing
                        kept back. Only the shipped update units report that

JSON always has all machines. There, "known" of last_complete and reboot_wanted is "time", "never" or
"unknown", and "at" has the time.`,
		Example: `  locksmithctl updates
  locksmithctl --group web updates --all -o json`,
		Doing: "reading the machines",
		Args:  cobra.NoArgs,
		Ask: func(r request) (result, error) {
			fleet, err := r.group.Snapshot(r.Ctx)
			if err != nil {
				return result{}, err
			}

			r.warnIfFull()
			u := plan.UpdatesOf(fleet, r.group.Name())
			return result{JSON: u, Text: func(w io.Writer) { render.Updates(w, u, all, time.Now()) }}, nil
		},
	}
}
