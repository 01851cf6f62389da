package quorum

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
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

// observation is the state of the store's members at one time.
type observation struct {
	view  *coordv1.ObserveMembersResponse // nil if local is empty
	local []uint64                        // the members that go down with this machine
	took  time.Duration                   // the age of the oldest answer, at most
}

func (o observation) whyNotStop() []string { return o.view.WhyNotStop(o.local...) }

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

// observe asks the members of the store for their state. setting is as for [Member]. It asks again in three cases:
//
//   - The local members must not stop, but an election shows. Healthy members look unhealthy then, and coordd starts one when
//     the leader's machine holds a slot. The election has timeout to end, counted from the end of the first round.
//   - They may stop, but the election is less than settleTime ago. A member that keeps losing its leader is not healthy.
//   - They may stop, but the round was slow. While it waited for one member, another may have failed.
//
// A member that was silent once stays so, and is not asked again. All other answers are those of the last round.
func observe(ctx context.Context, store *clientv3.Client, setting string, timeout time.Duration) (observation, error) {
	all, local, err := membersHere(ctx, store, setting)
	if err != nil || len(local) == 0 {
		return observation{}, err
	}
	o := observation{local: slices.Collect(maps.Keys(local))}.next(ctx, store, all, timeout)
	electionDeadline := time.Now().Add(timeout)
	var settled time.Time
	for slowRounds := 0; ; {
		switch mayStop := o.whyNotStop() == nil; {
		case !mayStop && o.showsElection() && time.Now().Before(electionDeadline):
			settled = time.Now().Add(settleTime)
		case mayStop && time.Now().Before(settled):
		case mayStop && o.took > maxAnswerAge && slowRounds < maxSlowRounds:
			slowRounds++
		default:
			return o, nil
		}
		if !retry.Sleep(ctx, roundInterval) {
			return observation{}, fmt.Errorf("ask the members of the store again: %w", context.Cause(ctx))
		}
		if all, err = listMembers(ctx, store); err != nil {
			return observation{}, err
		}
		o = o.next(ctx, store, all, timeout)
	}
}

// next returns the result of another round, which asks all members except those that are silent in o.
func (o observation) next(ctx context.Context, store *clientv3.Client, all []*pb.Member, timeout time.Duration) observation {
	silent := o.silent()
	var ask []*pb.Member
	var skipped []*coordv1.MemberView
	for _, m := range all {
		// A learner that was promoted meanwhile is asked again, so that it counts as a voter.
		isSame := func(s *coordv1.MemberView) bool { return s.Id == m.ID && s.IsLearner == m.IsLearner }
		if i := slices.IndexFunc(silent, isSame); i >= 0 {
			skipped = append(skipped, silent[i])
		} else {
			ask = append(ask, m)
		}
	}
	start := time.Now()
	view := viewOf(ctx, store, ask, timeout)
	view.Members = append(view.Members, skipped...)
	return observation{view: view, local: o.local, took: time.Since(start)}
}

// viewOf asks all members at once for their status. A voter counts as answering only if it then applies all that was committed.
func viewOf(ctx context.Context, store *clientv3.Client, all []*pb.Member, timeout time.Duration) *coordv1.ObserveMembersResponse {
	view := &coordv1.ObserveMembersResponse{}
	var asking sync.WaitGroup
	for _, m := range all {
		one := &coordv1.MemberView{Id: m.ID, Name: m.Name, IsLearner: m.IsLearner}
		view.Members = append(view.Members, one)
		asking.Go(func() {
			if s, err := statusOf(ctx, store, m, timeout); err != nil {
				one.Error = err.Error()
			} else {
				one.Answered, one.State = true, &coordv1.MemberState{Status: s}
			}
		})
	}
	asking.Wait()
	var committed uint64
	for _, one := range view.Members {
		committed = max(committed, one.GetState().GetStatus().GetRaftIndex())
	}
	for i, one := range view.Members {
		if one.IsLearner || !one.Answered || one.State.Status.RaftAppliedIndex >= committed {
			continue
		}
		asking.Go(func() {
			if !applies(ctx, store, all[i], committed, timeout) {
				one.Answered, one.Error = false, fmt.Sprintf("has not applied the latest writes in %v: check its disk and network", timeout)
			}
		})
	}
	asking.Wait()
	return view
}

// applies reports whether a member reaches an index in time. One whose disk hangs still answers, and lacks only a few entries
// of a quiet store. Those include the slot that this machine has just taken.
func applies(ctx context.Context, store *clientv3.Client, m *pb.Member, index uint64, timeout time.Duration) bool {
	const interval = 100 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return retry.Until(ctx, interval, func() bool {
		s, err := statusOf(ctx, store, m, timeout)
		return err == nil && s.RaftAppliedIndex >= index
	})
}

// statusOf requests the status of a member, at one of its URLs after another.
func statusOf(ctx context.Context, store *clientv3.Client, m *pb.Member, timeout time.Duration) (*pb.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := errors.New("it has no client URL")
	for _, url := range m.ClientURLs {
		var s *clientv3.StatusResponse
		s, err = store.Status(ctx, url)
		switch {
		case err != nil && ctx.Err() != nil:
			cause := strings.TrimPrefix(err.Error(), context.DeadlineExceeded.Error()) // of a connection that failed
			return nil, fmt.Errorf("no answer in %v from %s%s", timeout, url, cause)
		case err == nil && s.Header.GetMemberId() != m.ID:
			err = fmt.Errorf("%s belongs to another member, %x", url, s.Header.GetMemberId())
		case err == nil:
			return (*pb.StatusResponse)(s), nil
		}
	}
	return nil, err
}
