package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/fatih/color"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/retry"
)

// startSpare makes the cluster keep its voters, and starts a machine that can replace one.
func (d *demo) startSpare(t *experiment.T) {
	policy := &coordv1.KeepRequest{Voters: new(uint32(memberCount)), WaitSeconds: new(uint32(waitSeconds))}
	must.Get(coordv1.NewVotersClient(d.client.ActiveConnection()).Keep(t, policy))
	d.line(color.Reset, "cluster", "keeps %d voters, and replaces one that is silent for %ds", memberCount, waitSeconds)
	d.spare = must.Get(d.store.Joiner())
	t.Check(d.spare.Start())
	t.Cleanup(d.spare.Kill)
	t.Check(d.spare.AwaitReady(t))
	d.line(color.FgYellow, d.spare.Name, "started with --join: an observer without a vote")
}

// replaceLeader kills the leader and deletes its data. It shows the steps of the new leader until the spare machine has
// replaced the old one.
func (d *demo) replaceLeader(t *experiment.T) {
	d.lost = must.Get(d.store.Leader(t, d.client))
	d.line(color.FgYellow, d.lost.Name, "%s, the leader: nobody will start it again", alarming.Sprint("killed permanently"))
	d.lost.Kill()
	t.Check(os.RemoveAll(d.lost.DataDir))
	for shown := ""; ; {
		asking, cancel := context.WithTimeout(t, 2*time.Second)
		answer, _ := coordv1.NewVotersClient(d.client.ActiveConnection()).Plan(asking, &coordv1.PlanRequest{}) // fails during the election
		members, err := d.client.MemberList(asking)
		cancel()
		if plan := answer.GetPlan(); plan.GetStep() != "" && plan.GetStep() != shown {
			shown = plan.GetStep()
			d.line(color.FgYellow, "leader", "%s: %s", shown, plan.GetReason())
		}
		if err == nil && len(checkVoters(members.Members, d.lost.Name, d.spare.Name).wrong) == 0 {
			d.line(color.FgYellow, d.spare.Name, "%s, and no operator did anything", color.GreenString("votes"))
			return
		}
		if !retry.Sleep(t, 200*time.Millisecond) {
			experiment.Step(d.spare.Name+" has not got the vote of "+d.lost.Name, context.Cause(t))
		}
	}
}

// checkVoters checks that the spare machine has replaced the lost one.
func checkVoters(members []*pb.Member, lost, spare string) claim {
	c := claim{what: fmt.Sprintf("%d members vote again: %s has replaced %s", memberCount, spare, lost)}
	var voters []string
	for _, m := range members {
		if m.Name == lost {
			c.wrong = append(c.wrong, lost+" is still a member")
		}
		if !m.IsLearner {
			voters = append(voters, m.Name)
		}
	}
	if !slices.Contains(voters, spare) {
		c.wrong = append(c.wrong, spare+" does not vote")
	}
	if len(voters) != memberCount {
		c.wrong = append(c.wrong, "the voters are "+strings.Join(voters, ", "))
	}
	return c
}
