package play

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	// keepWaitSeconds is how long a voter may be silent until a spare machine gets its vote. Nobody would watch for the
	// default of 30 minutes.
	keepWaitSeconds = 5
	planInterval    = 400 * time.Millisecond
	// planTimeout is longer than the few seconds for which a member waits for the next plan after a change.
	planTimeout = 6 * time.Second
)

// memberKind is what a machine is in the list of members.
type memberKind string

const (
	votes  memberKind = ""
	learns memberKind = "learner" // it gets the log, and will vote
	spare  memberKind = "spare"   // it is not in the list
)

// PlanView is what 'coordctl member plan' prints.
type PlanView struct {
	Voters uint32 `json:"voters"` // wanted number
	Wait   uint32 `json:"wait"`   // seconds
	Step   string `json:"step"`   // empty if the leader waits
	Reason string `json:"reason"` // empty if no leader has a plan
}

// addSpare starts a machine with --join. The first one also makes the cluster keep its voters, as 'member keep' does.
func (p *Playground) addSpare(ctx context.Context) error {
	name, err := p.add(func(n *node) error {
		n.view.Seat = spare
		return p.enableAutopilot(ctx)
	})
	if err == nil {
		p.record.addEvent(act, "%s starts with 'coordd --join'. It is an observer: it copies the data and serves clients, but does not vote.", name)
	}
	return err
}

// enableAutopilot makes the cluster keep its voters, unless it does already. The caller holds changing.
func (p *Playground) enableAutopilot(ctx context.Context) error {
	if p.hasAutopilot() {
		return nil
	}
	const fewest = 3 // a cluster of one cannot replace its voter
	voters := uint32(max(len(p.servers())|1, fewest))
	request := &coordv1.KeepRequest{Voters: &voters, WaitSeconds: new(uint32(keepWaitSeconds))}
	if _, err := coordv1.NewVotersClient(p.client.ActiveConnection()).Keep(ctx, request); err != nil {
		return fmt.Errorf("all members must answer before the first spare machine joins (%s)", status.Convert(err).Message())
	}
	p.locked(func() { p.now.Plan = &PlanView{Voters: voters, Wait: keepWaitSeconds} })
	p.record.addEvent(act, "You ran 'coordctl member keep --voters %d --wait %ds'. From now on, the cluster chooses its voters itself.", voters, keepWaitSeconds)
	p.spawn(p.watchSeats)
	p.spawn(p.watchPlan)
	return nil
}

// hasAutopilot reports whether the cluster keeps its voters.
func (p *Playground) hasAutopilot() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.now.Plan != nil
}

// watchSeats asks who votes, until the playground ends.
func (p *Playground) watchSeats() {
	for ; p.ctx.Err() == nil; retry.Sleep(p.ctx, planInterval) {
		ctx, cancel := context.WithTimeout(p.ctx, 2*time.Second)
		if list, err := p.client.MemberList(ctx); err == nil { // without a majority, no role changes
			p.locked(func() { p.setKinds(list) })
		}
		cancel()
	}
}

// watchPlan asks what the leader does next, until the playground ends.
func (p *Playground) watchPlan() {
	for ; p.ctx.Err() == nil; retry.Sleep(p.ctx, planInterval) {
		ctx, cancel := context.WithTimeout(p.ctx, planTimeout)
		answer, _ := coordv1.NewVotersClient(p.client.ActiveConnection()).Plan(ctx, &coordv1.PlanRequest{}) // nil after an error
		cancel()
		p.mu.Lock()
		plan := p.now.Plan
		plan.Step, plan.Reason = answer.GetPlan().GetStep(), answer.GetPlan().GetReason()
		if policy := answer.GetPolicy(); policy != nil { // the user may change it with coordctl
			plan.Voters, plan.Wait = policy.GetVoters(), policy.GetWaitSeconds()
		}
		p.mu.Unlock()
	}
}

func (p *Playground) setKinds(list *clientv3.MemberListResponse) {
	for _, n := range p.nodes {
		member := n.in(list)
		n.observed.listed = member.GetID()
		switch {
		case member == nil:
			n.view.Seat = spare
		case member.IsLearner:
			n.view.Seat = learns
		default:
			n.view.Seat = votes
		}
	}
}
