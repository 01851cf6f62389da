package maintenance

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/autopilot"
	"github.com/coordd/coordd/coordd/internal/cluster/roster"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// Voters gives the cluster the voters that its policy wants: if one is lost, an observer takes its place. Package autopilot
// decides. This task runs on the leader, tells it what the leader sees, and executes the steps.
type Voters struct {
	Member
	// Observe returns what all members and observers report.
	Observe func() *coordv1.ObserveMembersResponse
	// Heard returns which members answer another voter, of some that do not answer the leader.
	Heard func(ctx context.Context, silent []uint64) map[uint64]bool
	// Reach fails if the voters cannot call an observer.
	Reach func(ctx context.Context, observer *coordpb.Member) error
	Slots RebootSlots
	Joins bool // this member runs with --join
	// Add, Promote and Remove change the members.
	Add             func(ctx context.Context, learner *coordpb.Member) error
	Promote, Remove func(ctx context.Context, member uint64) error

	plan       atomic.Pointer[coordv1.VoterPlan]
	counted    atomic.Pointer[coordv1.Contacts] // see Contacts
	candidates atomic.Int64                     // observers that could become voters

	// Run owns the fields below.
	contacts  autopilot.Contacts
	zones     map[uint64]string // also of members that are silent
	committed uint64            // at the last check
	events    eventLog
}

// votersInterval is the time between two checks.
const votersInterval = 2 * time.Second

// Run checks the voters until ctx ends.
func (v *Voters) Run(ctx context.Context) {
	v.forget()
	v.Repeat(ctx, votersInterval, v.check)
}

// Plan returns the result of the last check, or nil if this member does not lead or the cluster has no policy.
func (v *Voters) Plan() *coordv1.VoterPlan { return v.plan.Load() }

// answering returns how many voters answered at the last check.
func (v *Voters) answering() (n int) {
	for _, m := range v.Plan().GetMembers() {
		if m.GetAnswers() && !m.GetIsLearner() {
			n++
		}
	}
	return n
}

func (v *Voters) forget() {
	v.zones, v.committed, v.events = map[uint64]string{}, 0, eventLog{Logger: v.Logger}
	v.plan.Store(nil)
	v.candidates.Store(0)
}

func (v *Voters) check(ctx context.Context) {
	policy := v.Store.VoterPolicy()
	if policy == nil {
		v.forget()
		v.adoptPolicy(ctx)
		return
	}
	if !v.Node.Status().IsLeader() {
		v.forget()
		v.recall(v.Observe())
		return
	}
	seen, err := v.observe(ctx, policy)
	if err != nil {
		v.events.failed(ctx, err)
		return
	}
	step := autopilot.Next(seen.State)
	plan := seen.plan(step)
	v.events.write(policy, plan, seen.roster)
	if err := v.execute(ctx, seen, step); err != nil {
		v.events.failed(ctx, err)
		plan.Reason += "; the last attempt failed: " + err.Error()
	}
	v.publishContacts(seen.term)
	v.plan.Store(plan)
	v.candidates.Store(seen.candidates)
}

// adoptPolicy makes a cluster keep its voters once all its members run with --join. It has no policy if it began with etcd's flags,
// alone, or from such a backup. It keeps at least the voters that it has.
func (v *Voters) adoptPolicy(ctx context.Context) {
	if !v.Joins || !v.Node.Status().IsLeader() || !roster.AllJoin(v.Observe()) {
		return
	}
	const fewest, most = 3, 7
	wanted := uint32(min(max(len(v.Store.ConfState().GetVoters())|1, fewest), most)) // odd
	if _, err := v.Node.Propose(ctx, &coordv1.KeepRequest{Voters: &wanted}); err != nil {
		v.events.failed(ctx, err)
		return
	}
	v.Logger.Info("all members run with --join, so the cluster keeps its voters from now on; see coordctl member keep", "voters", wanted)
}

func (v *Voters) execute(ctx context.Context, seen *clusterView, step autopilot.Step) error {
	if step.Do == autopilot.None {
		return nil
	}
	if step.Do == autopilot.Admit {
		err := v.Reach(ctx, seen.learner(step.ID))
		v.contacts.Called(step.ID, err == nil)
		if err != nil {
			return fmt.Errorf("the voters do not reach its peer port: %w", err)
		}
	}
	if err := v.Node.ReadIndex(ctx); err != nil {
		return err
	}
	if !v.Node.Status().IsLeader() || !proto.Equal(v.Store.ConfState(), seen.confState) {
		// Another leader has changed them, or an earlier step that got no answer.
		return errors.New("maintenance: the leader or the members have changed during the check")
	}
	switch step.Do {
	case autopilot.Admit:
		return v.Add(ctx, seen.learner(step.ID))
	case autopilot.Promote:
		return v.Promote(ctx, step.ID)
	case autopilot.Remove:
		return v.Remove(ctx, step.ID)
	}
	return v.Node.TransferLeader(ctx, step.ID)
}
