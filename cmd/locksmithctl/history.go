package main

import (
	"fmt"
	"io"
	"math"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/locksmith/operator/render"
)

func historyCommand(f *pflag.FlagSet) command {
	var n int
	var cluster bool
	f.IntVarP(&n, "lines", "n", 50, "number of events to show")
	f.BoolVar(&cluster, "cluster", false, "show pauses of the whole cluster")
	return command{
		Use:   "history",
		Short: "Show the events of the group",
		Long: `history shows grants, reboots, returns, failures, unlocks, pauses and holds, oldest first. The store
keeps the last 1,000 events of a group. They are in the order of the store; the times are from the
clocks of the machines.`,
		Example: `  locksmithctl history
  locksmithctl history -n 500 -o json`,
		Doing: "reading the history",
		Group: namesGroup,
		Args:  cobra.NoArgs,
		Ask: func(r request) (result, error) {
			if n < 1 {
				return result{}, fmt.Errorf("--lines is %d: ask for at least 1", n)
			}
			scope := &r.group.Scope
			if cluster {
				scope = r.group.Fleet
			}

			events, err := scope.History(r.Ctx, min(n, math.MaxInt-1)+1) // one more shows whether the list is cut
			if err != nil {
				return result{}, err
			}
			if len(events) > n {
				events = events[1:]
				r.note(fmt.Sprintf("These are the newest %d events. There are more: raise --lines.", n))
			}
			return result{JSON: events, Text: func(w io.Writer) { render.Events(w, events) }}, nil
		},
	}
}
