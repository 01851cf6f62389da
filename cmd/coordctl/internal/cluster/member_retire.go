package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/input"
	"github.com/coordd/coordd/recipes/retry"
)

var memberRetireCommand = cli.Command{
	Use:   "retire <name or ID>",
	Short: "Give the vote of a machine to another one, and wait until it may stop",
	Long: `Give the vote of a machine to another one, and wait until the machine may stop for good. Progress goes to standard error.
The exit code is 0 when it may stop.

The machine becomes an observer, and gets no vote until 'coordctl member keep --allow NAME'. That also holds if you interrupt
the command. It needs another machine with --join, or fewer wanted voters. It has no time limit unless you set --command-timeout.`,
	Example: `  coordctl member retire n2 && ssh n2 poweroff`,
	Needs:   cli.NeedsRoot,
	Args:    cli.OneNonEmpty("the name or the ID of a machine").Naming(cli.NewName),
	Run:     func(r cli.Request) error { return r.Connect(retire) },
}

// retireInterval is the time between two checks of a machine that retires.
const retireInterval = 500 * time.Millisecond

func retire(r cli.Request) error {
	defer r.UntilInterrupted()()
	if r.Changed("command-timeout") {
		defer r.Within(r.CommandTimeout)()
	}
	err := r.Timed(func(r cli.Request) error {
		_, err := coordv1.NewVotersClient(r.ActiveConnection()).Keep(r.Ctx, &coordv1.KeepRequest{Bar: r.Args})
		return cli.IfUnimplemented(err, errNoVoters)
	})
	if err != nil {
		return err
	}
	progress := retirement{machine: r.Args[0]}
	for reported := ""; ; {
		err := r.Timed(progress.check)
		switch {
		case r.Ctx.Err() != nil:
			return exit.WithAdvice(
				fmt.Errorf("%s must keep running: %s", progress.machine, cmp.Or(reported, "the cluster has not answered")),
				fmt.Sprintf("the cluster continues; run this command again, or undo it with `coordctl member keep --allow %s`", input.ShellWord(progress.machine)),
			)
		case err != nil && !storeerr.IsTransient(err):
			return err
		case err != nil: // the asked machine may be the one that changes its role
			progress.waits = "the cluster does not answer"
		case progress.waits == "":
			_, err := fmt.Fprintf(r.Stdout, "%s has no vote and may stop\n", progress.machine)
			return err
		}
		if progress.waits != reported {
			reported = progress.waits
			r.Notef("Waiting: %s", reported)
		}
		retry.Sleep(r.Ctx, retireInterval)
	}
}

// retirement is the progress of a machine that must not vote.
type retirement struct {
	machine   string // as the user has named it
	wasMember bool
	waits     string // for what; "": the machine may stop
}

// check updates the progress. A machine that was a member may stop when the cluster can lose another one again.
func (p *retirement) check(r cli.Request) error {
	list, err := r.MemberList(r.Ctx)
	if err != nil {
		return err
	}
	id, _ := strconv.ParseUint(p.machine, 16, 64)
	isMember := slices.ContainsFunc(list.Members, func(m *pb.Member) bool { return m.GetName() == p.machine || m.GetID() == id })
	p.wasMember = p.wasMember || isMember
	plan, err := AskPlan(r)
	switch next := plan.GetPlan(); {
	case err != nil:
		return err
	case !p.wasMember || !isMember && plan.GetAtRisk() == "":
		p.waits = ""
	case next == nil:
		p.waits = "the leader changes"
	case next.GetStep() != "":
		p.waits = next.GetStep() + ", because " + next.GetReason()
	case len(plan.GetCandidates()) == 0 && len(list.Members) <= int(plan.GetPolicy().GetVoters()):
		p.waits = "no other machine can get the vote: start one with --join, or lower `coordctl member keep --voters`"
	default:
		p.waits = next.GetReason()
	}
	return nil
}
