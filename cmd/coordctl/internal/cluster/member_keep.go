package cluster

import (
	"cmp"
	"errors"
	"math"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/human"
)

func memberKeepCommand(f *pflag.FlagSet) cli.Command {
	change := &coordv1.KeepRequest{}
	voters := f.Uint32("voters", 0, "number of voters: 1, 3, 5 or 7")
	wait := f.Duration("wait", 0, "how long a voter may be unreachable until another machine gets its vote (default 30m at first)")
	pause := f.Bool("pause", false, "change no members until --resume")
	resume := f.Bool("resume", false, "change members again")
	f.StringSliceVar(&change.Bar, "bar", nil, "names or IDs of machines that must not vote")
	f.StringSliceVar(&change.Allow, "allow", nil, "names or IDs of machines that may vote again, after --bar, 'member retire' or 'member remove'")
	return cli.Command{
		Use:   "keep",
		Short: "Set how many members vote, and let the cluster replace lost ones",
		Long: `Set how many members vote, and let the cluster replace lost ones. Without flags, show the setting.

This is the autopilot. If a voter is unreachable for longer than --wait, a machine that was started with --join gets its vote.
A machine that holds a reboot slot keeps its vote, but hands over the leadership. 'coordctl member plan' shows the next step.
An observer is passed over if the voters cannot reach its peer port, or if its quota or its disk has no room for the store.

A bar follows the machine's name, so it survives a reinstall and ends with a rename. If several machines have that name, the bar
follows the ID instead, and ends with a reinstall.`,
		Example: `  coordctl member keep --voters 3 --wait 30m
  coordctl member keep --pause
  coordctl member keep --bar n4      # another machine gets its vote; 'member retire' waits for that
  coordctl member keep --allow n4`,
		Needs: cli.NeedsRoot,
		Check: func(cli.Request) error {
			if *pause && *resume {
				return exit.BadArguments("--pause excludes --resume")
			}
			if *wait < 0 || *wait > math.MaxUint32*time.Second {
				return exit.BadArguments("--wait is %v: give a time from 1s on, such as 30m", human.Duration(*wait))
			}
			return nil
		},
		Ask: func(r cli.Request) (output.Result, error) {
			client := coordv1.NewVotersClient(r.ActiveConnection())
			change.Voters, change.WaitSeconds = cli.IfChanged(r, "voters", *voters), cli.IfChanged(r, "wait", uint32(*wait/time.Second))
			if *pause || *resume {
				change.Paused = pause
			}
			if proto.Equal(change, &coordv1.KeepRequest{}) {
				now, err := askLocalPlan(r, &coordv1.PlanRequest{})
				return policyResult(now.GetPolicy()), err
			}
			now, err := client.Keep(r.Ctx, change)
			return policyResult(now.GetPolicy()), cli.IfUnimplemented(err, errNoVoters)
		},
	}
}

var errNoVoters = exit.WithAdvice(
	errors.New("this server cannot keep a number of voters"),
	"only coordd can",
)

func policyResult(p *coordv1.VoterPolicy) output.Result {
	p = cmp.Or(p, &coordv1.VoterPolicy{})
	return output.Result{JSON: p, Message: p, Text: func(t *output.Text) {
		t.Field("Voters", p.GetVoters())
		t.Field("WaitSeconds", p.GetWaitSeconds())
		t.Field("Paused", p.GetPaused())
		t.Names("Barred", p.GetBarred())
		if p.GetVoters() == 0 {
			t.Line("Members change only on request. To let the cluster replace lost voters: coordctl member keep --voters 3")
			return
		}
		t.Linef("Voters: %d", p.GetVoters())
		t.Linef("Replaced after: %v of silence", human.Duration(time.Duration(p.GetWaitSeconds())*time.Second))
		if p.GetPaused() {
			t.Line("Paused: members do not change until 'coordctl member keep --resume'")
		}
		if len(p.GetBarred()) > 0 {
			t.Linef("Must not vote: %s", strings.Join(p.GetBarred(), ", "))
		}
	}}
}
