package host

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
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/retry"
)

// statusTimeout limits the request to one member, because the client keeps asking a member
// that is gone.
const statusTimeout = 5 * time.Second

// askQuorum forbids a reboot if the remaining members of the store would not be a healthy
// quorum. It ignores machines without a member.
func (h *Host) askQuorum(ctx context.Context) ([]string, error) {
	all, local, err := membersHere(ctx, h.Store, h.Settings.Machine.StoreMember)
	if err != nil || len(local) == 0 {
		return nil, err
	}
	view := viewOf(ctx, h.Store, all, min(statusTimeout, h.Settings.Blockers.Timeout/2))
	return quorumReasons(view, local), nil
}

// WhyNotRestart returns why the member of the store on this machine must not restart now, or nil. setting is as for [Member].
//
// The rule is that of the quorum blocker. One or two voters lose their quorum whenever one stops, and waiting does not
// help unless coordd is about to replace a voter. They may restart if blocker, the setting blockers.quorum, is false.
func WhyNotRestart(ctx context.Context, store *clientv3.Client, setting string, blocker bool) ([]string, error) {
	all, local, err := membersHere(ctx, store, setting)
	if err != nil || len(local) == 0 {
		return nil, err
	}
	why := viewOf(ctx, store, all, statusTimeout).WhyNotStop(slices.Collect(maps.Keys(local))...)
	const fewestToLoseOne = 3
	if voters := slices.DeleteFunc(all, (*pb.Member).GetIsLearner); why == nil || len(voters) >= fewestToLoseOne {
		return why, nil
	}
	if blocker {
		return append(why, "to restart it anyway, set blockers.quorum to false"), nil
	}
	plan, err := coordv1.NewVotersClient(store.ActiveConnection()).Plan(ctx, &coordv1.PlanRequest{})
	if err != nil && grpcstatus.Code(err) != codes.Unimplemented {
		return nil, fmt.Errorf("ask the store for its voters: %w", err)
	}
	if plan.GetAtRisk() == "" {
		return nil, nil
	}
	return why, nil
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
	for {
		if s, err := statusOf(ctx, store, m, timeout); err == nil && s.RaftAppliedIndex >= index {
			return true
		}
		if !retry.Sleep(ctx, interval) {
			return false
		}
	}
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

// quorumReasons returns why the local members must not go down: the others are no healthy quorum, or the store has an alarm.
func quorumReasons(view *coordv1.ObserveMembersResponse, local map[uint64]bool) []string {
	voters := slices.DeleteFunc(slices.Clone(view.GetMembers()), (*coordv1.MemberView).GetIsLearner)
	if !slices.ContainsFunc(voters, func(m *coordv1.MemberView) bool { return local[m.GetId()] }) {
		return nil // learners do not count for the quorum
	}
	var alarms []string
	for _, m := range voters {
		if s := m.GetState().GetStatus(); s.GetLeader() != 0 { // a member without a leader reports only that
			alarms = append(alarms, s.GetErrors()...)
		}
	}
	why := view.WhyNotStop(slices.Collect(maps.Keys(local))...)
	if why == nil && len(alarms) > 0 {
		why = []string{"the store has an alarm"}
	}
	slices.Sort(alarms)
	for _, alarm := range slices.Compact(alarms) {
		why = append(why, "the store says: "+alarm)
	}
	return why
}
