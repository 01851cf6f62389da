package quorum

import (
	"context"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	// statusTimeout limits the request to one member, because the client keeps asking a member that is gone.
	statusTimeout = 5 * time.Second
	// roundInterval is the pause before the members are asked again.
	roundInterval = 250 * time.Millisecond
	// settleTime is how long the members must agree after an election.
	settleTime = time.Second
	// maxAnswerAge is how long a round may take without being repeated.
	maxAnswerAge = 500 * time.Millisecond
	// maxSlowRounds limits those repetitions: distant members never answer sooner.
	maxSlowRounds = 2
)

// observer asks the members of a store, each at its own URLs or, inside a member, through a [relay].
type observer struct {
	store    *clientv3.Client
	probeKey string        // a key that may be written, and does not exist
	timeout  time.Duration // for each member to answer
}

// observation is the state of the store's members at one time.
type observation struct {
	local      []uint64          // the members that go down with this machine
	maybeLocal []uint64          // if none is known: those of which one may
	leaving    map[uint64]string // the members that other slots may take down, and why

	listed  []*pb.Member
	view    *coordv1.ObserveMembersResponse // nil before the first round
	reports map[uint64]*coordv1.MemberState // by member; they have what etcd's status lacks
	took    time.Duration                   // the age of the oldest answer, at most
}

func (o observation) whyNotStop() []string {
	for _, id := range o.maybeLocal {
		if why := o.view.WhyNotStop(id); why != nil {
			return why
		}
	}
	serves := func(m *coordv1.MemberView) bool {
		return slices.Contains(o.local, m.GetId()) && m.GetAnswered() && m.GetState().GetStatus().GetLeader() != 0
	}
	if slices.ContainsFunc(o.voters(), serves) { // otherwise the other slots cannot count on this machine either
		o = o.without(o.leaving)
	}
	return o.view.WhyNotStop(o.local...)
}

// losesData returns a reason for each local member whose data exist only while it runs.
func (o observation) losesData() (reasons []string) {
	for _, m := range o.voters() {
		if slices.Contains(o.local, m.GetId()) && len(m.GetState().GetMissingFiles()) > 0 {
			reasons = append(reasons, "the data files of "+m.Label()+" are gone, and it may have the last copy: see 'coordctl status'")
		}
	}
	return reasons
}

// without returns o with these members as silent ones, each for its reason.
func (o observation) without(faults map[uint64]string) observation {
	o.view = proto.CloneOf(o.view)
	for _, m := range o.view.GetMembers() {
		if fault := faults[m.GetId()]; fault != "" && m.GetAnswered() {
			m.Answered, m.Error = false, fault
		}
	}
	return o
}

func (o observation) voters() []*coordv1.MemberView {
	return slices.DeleteFunc(slices.Clone(o.view.GetMembers()), (*coordv1.MemberView).GetIsLearner)
}

func (o observation) silent() []*coordv1.MemberView {
	return slices.DeleteFunc(slices.Clone(o.view.GetMembers()), (*coordv1.MemberView).GetAnswered)
}

// showsElection reports whether a voter that answers has no leader, or is in another term than the others.
func (o observation) showsElection() bool {
	terms := map[uint64]bool{}
	for _, m := range o.voters() {
		if !m.GetAnswered() {
			continue
		}
		status := m.GetState().GetStatus()
		if status.GetLeader() == 0 {
			return true
		}
		terms[status.GetRaftTerm()] = true
	}
	return len(terms) > 1
}

// observe asks the members of o.listed for their state. It asks again in three cases:
//
//   - The local members must not stop, but an election shows. Healthy members look unhealthy then, and coordd starts one when
//     the leader's machine holds a slot. The election has timeout to end, counted from the end of the first round.
//   - They may stop, but the election is less than settleTime ago. A member that keeps losing its leader is not healthy.
//   - They may stop, but the round was slow. While it waited for one member, another may have failed.
//
// A member that was silent once stays so, and is not asked again. All other answers are those of the last round.
func (s observer) observe(ctx context.Context, o observation) (observation, error) {
	o.reports = map[uint64]*coordv1.MemberState{}
	for _, m := range reportedMembers(ctx, s.store) { // before the rounds, whose answers must not age
		o.reports[m.GetId()] = m.GetState()
	}
	o = s.round(ctx, o)
	electionDeadline := time.Now().Add(s.timeout)
	var settled time.Time
	for slowRounds := 0; ; {
		switch isSafe := o.whyNotStop() == nil; {
		case !isSafe && o.showsElection() && time.Now().Before(electionDeadline):
			settled = time.Now().Add(settleTime)
		case isSafe && time.Now().Before(settled):
		case isSafe && o.took > maxAnswerAge && slowRounds < maxSlowRounds:
			slowRounds++
		default:
			return o, nil
		}
		if !retry.Sleep(ctx, roundInterval) {
			return observation{}, fmt.Errorf("ask the members of the store again: %w", context.Cause(ctx))
		}
		list, err := listMembers(ctx, s.store)
		if err != nil {
			return observation{}, err
		}
		o.listed = list.Members
		o = s.round(ctx, o)
	}
}

// round returns the result of another round, which asks all members except those that are silent in o.
func (s observer) round(ctx context.Context, o observation) observation {
	silent := o.silent()
	var ask []*pb.Member
	var skipped []*coordv1.MemberView
	for _, m := range o.listed {
		// A learner that was promoted meanwhile is asked again, so that it counts as a voter.
		isSame := func(v *coordv1.MemberView) bool { return v.Id == m.ID && v.IsLearner == m.IsLearner }
		if i := slices.IndexFunc(silent, isSame); i >= 0 {
			skipped = append(skipped, silent[i])
		} else {
			ask = append(ask, m)
		}
	}
	start := time.Now()
	view := s.askMembers(ctx, ask)
	for _, m := range view.Members {
		if report := o.reports[m.Id]; report != nil && m.State != nil && m.State.Disk == nil {
			m.State.Disk = report.GetDisk()
			m.State.Alarms = report.GetAlarms()
			m.State.MissingFiles = report.GetMissingFiles()
			m.State.Reaches = report.GetReaches()
		}
	}
	view.Members = append(view.Members, skipped...)
	o.view, o.took = view, time.Since(start)
	return o
}

func (s observer) askMembers(ctx context.Context, members []*pb.Member) *coordv1.ObserveMembersResponse {
	if r, ok := s.relay(); ok {
		return r.askMembers(ctx, members)
	}
	return connection.AskMembers(ctx, s.store, members, s.timeout)
}

// reportedMembers returns what the members of coordd say about themselves. It returns nil for etcd, and after an error.
func reportedMembers(ctx context.Context, store *clientv3.Client) []*coordv1.MemberView {
	const timeout = 2 * time.Second // the store waits a second for a dead member
	conn := store.ActiveConnection()
	if conn == nil { // a client that was put together from its services
		return nil
	}
	members, _ := readReport(ctx, coordv1.NewMembersClient(conn), timeout) // nil after an error
	return members
}

// readReport asks one member of coordd for the state of all.
func readReport(ctx context.Context, c coordv1.MembersClient, timeout time.Duration) ([]*coordv1.MemberView, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	stream, err := c.Observe(ctx, &coordv1.ObserveMembersRequest{})
	if err != nil {
		return nil, err
	}
	view, err := stream.Recv()
	return view.GetMembers(), err
}
