package main

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
)

var memberRetireCommand = command{
	use:   "retire <name or ID>",
	short: "Give the vote of a machine to another one, and wait until it may stop",
	long: `Give the vote of a machine to another one, and wait until the machine may stop for good. Progress goes to standard error.
The exit code is 0 when it may stop.

The machine becomes an observer, and gets no vote until 'coordctl member keep --allow NAME'. That also holds if you interrupt
the command. It needs another machine with --join, or fewer wanted voters. It has no time limit unless you set --command-timeout.`,
	example: `  coordctl member retire n2 && ssh n2 poweroff`,
	args:    oneNonEmpty("the name or the ID of a machine"),
	run:     func(r request) error { return r.connect(r.endpoints, retire) },
}

// retireInterval is the time between two checks of a machine that retires.
const retireInterval = 500 * time.Millisecond

func retire(r request) error {
	defer r.untilInterrupted()()
	if r.changed("command-timeout") {
		defer r.within(r.commandTimeout)()
	}
	err := r.timed(func(r request) error {
		_, err := coordv1.NewVotersClient(r.ActiveConnection()).Keep(r.ctx, &coordv1.KeepRequest{Bar: r.args})
		return ifUnimplemented(err, errNoVoters)
	})
	if err != nil {
		return err
	}
	progress := retirement{machine: r.args[0]}
	for reported := ""; ; {
		err := r.timed(progress.check)
		switch {
		case r.ctx.Err() != nil:
			return &advisedError{
				fmt.Errorf("%s must keep running: %s", progress.machine, cmp.Or(reported, "the cluster has not answered")),
				fmt.Sprintf("the cluster continues; run this command again, or undo it with `coordctl member keep --allow %s`", progress.machine),
			}
		case err != nil && !storeerr.IsTransient(err):
			return err
		case err != nil: // the asked machine may be the one that changes its role
			progress.waits = "the cluster does not answer"
		case progress.waits == "":
			_, err := fmt.Fprintf(r.stdout, "%s has no vote and may stop\n", progress.machine)
			return err
		}
		if progress.waits != reported {
			reported = progress.waits
			r.notef("Waiting: %s", reported)
		}
		select {
		case <-time.After(retireInterval):
		case <-r.ctx.Done():
		}
	}
}

// retirement is the progress of a machine that must not vote.
type retirement struct {
	machine   string // as the user has named it
	wasMember bool
	waits     string // for what; "": the machine may stop
}

// check updates the progress. A machine that was a member may stop when the cluster can lose another one again.
func (p *retirement) check(r request) error {
	list, err := r.MemberList(r.ctx)
	if err != nil {
		return err
	}
	id, _ := strconv.ParseUint(p.machine, 16, 64)
	isMember := slices.ContainsFunc(list.Members, func(m *pb.Member) bool { return m.GetName() == p.machine || m.GetID() == id })
	p.wasMember = p.wasMember || isMember
	plan, err := askPlan(r)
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
