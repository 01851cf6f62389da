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
	f.StringVar(&reason, "reason", "", "reason, shown in the history")
	return command{
		Use:   "forget ID|HOST",
		Short: "Stop waiting for a missing or unhealthy machine",
		Long: `forget removes a machine from the list of its group: one that is gone for good, or whose agent you have
turned off. Then no limit counts it, and no later stage waits for it. If its agent returns, the
machine is listed again.

An unhealthy machine stays listed. No limit counts it and no later stage waits for it, until it has
been healthy again. Other machines may then go down beside it.

forget refuses a healthy machine whose agent is alive, and one that holds a slot: unlock that first.
'policy --forget-after' forgets missing machines by itself.`,
		Example: `  locksmithctl forget web-3
  locksmithctl --group web forget web-3 --reason 'it is scrapped'`,
		Doing:   "forgetting",
		Group:   namesGroup,
		Suggest: (*plan.Machine).IsAbsent,
		Args:    cobra.ExactArgs(1),
		Ask: func(r request) (result, error) {
			m, err := r.actions().Forget(r.Ctx, r.Args[0], reason)
			if err != nil {
				return result{}, err
			}

			what := line.Printable(m.Name()) + " of group " + m.Group
			if m.Forgotten { // it is unhealthy, and stays listed
				what += " until it is healthy again. Other machines may go down beside it."
			} else {
				what += ", last seen " + human.Time(m.Seen.Local()) + " or later."
			}
			return r.did(m, "Would forget", "Forgot", what), nil
		},
	}
}
