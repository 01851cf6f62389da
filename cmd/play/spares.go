package play

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/proto/coordv1"
)

const (
	// keepWaitSeconds is how long a voter may be silent until a spare machine gets its vote. Nobody would watch for the
	// default of 30 minutes.
	keepWaitSeconds = 5
	planInterval    = 400 * time.Millisecond
)

// seat is what a machine is in the list of members.
type seat string

const (
	votes  seat = ""
	learns seat = "learner" // it gets the log, and will vote
	spare  seat = "spare"   // it is not in the list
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
		return p.keep(ctx)
	})
	if err == nil {
		p.record.tell(act, name+" starts with 'coordd --join'. It is an observer: it copies the data and serves clients, but does not vote.")
	}
	return err
}

// keep makes the cluster keep its voters, unless it does already. The caller holds changing.
func (p *Playground) keep(ctx context.Context) error {
	if p.keeps() {
		return nil
	}
	const fewest = 3 // a cluster of one cannot replace its voter
	voters := uint32(max(len(p.servers())|1, fewest))
	request := &coordv1.KeepRequest{Voters: &voters, WaitSeconds: new(uint32(keepWaitSeconds))}
	if _, err := coordv1.NewVotersClient(p.client.ActiveConnection()).Keep(ctx, request); err != nil {
		return fmt.Errorf("all members must answer before the first spare machine joins (%s)", status.Convert(err).Message())
	}
	p.mu.Lock()
	p.plan = &PlanView{Voters: voters, Wait: keepWaitSeconds}
	p.mu.Unlock()
	p.record.tell(act, fmt.Sprintf("You ran 'coordctl member keep --voters %d --wait %ds'. From now on, the cluster chooses its voters itself.", voters, keepWaitSeconds))
	p.spawn(p.watchPlan)
	return nil
}

// lookAtPlan returns the last known plan, or nil if the cluster does not keep its voters.
func (p *Playground) lookAtPlan() *PlanView {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.plan
}

func (p *Playground) keeps() bool { return p.lookAtPlan() != nil }

// watchPlan asks who votes and what the leader does next, until the playground ends.
func (p *Playground) watchPlan() {
	for ; p.ctx.Err() == nil; sleep(p.ctx, planInterval) {
		ctx, cancel := context.WithTimeout(p.ctx, 2*time.Second)
		p.askSeats(ctx)
		p.askPlan(ctx)
		cancel()
	}
}

func (p *Playground) askSeats(ctx context.Context) {
	list, err := p.client.MemberList(ctx)
	if err != nil {
		return // without a majority, no seat changes
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, n := range p.nodes {
		n.view.Seat, n.listed = spare, 0
		for _, m := range list.Members {
			if !slices.Contains(m.PeerURLs, n.PeerURL) {
				continue
			}
			if n.view.Seat, n.listed = votes, m.ID; m.IsLearner {
				n.view.Seat = learns
			}
		}
	}
}

func (p *Playground) askPlan(ctx context.Context) {
	answer, err := coordv1.NewVotersClient(p.client.ActiveConnection()).Plan(ctx, &coordv1.PlanRequest{})
	p.mu.Lock()
	defer p.mu.Unlock()
	plan := *p.plan // a recorded moment may contain the old one
	plan.Step, plan.Reason = answer.GetPlan().GetStep(), answer.GetPlan().GetReason()
	if policy := answer.GetPolicy(); err == nil && policy != nil { // the user may change it with coordctl
		plan.Voters, plan.Wait = policy.GetVoters(), policy.GetWaitSeconds()
	}
	p.plan = &plan
}
