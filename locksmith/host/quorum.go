package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// maxBehind is how many log entries a healthy member may be behind the others. With a member
// that is further behind, the quorum could not commit until it has caught up.
const maxBehind = 5000

// maxPatience limits the request to one member, because the client keeps asking a member
// that is gone.
const maxPatience = 5 * time.Second

// askQuorum forbids a reboot if the remaining members of the store would not be a healthy
// quorum. It ignores machines without a member.
func (h *Host) askQuorum(ctx context.Context) ([]string, error) {
	all, ours, err := membersHere(ctx, h.Store, h.Settings.Machine.StoreMember)
	if err != nil || len(ours) == 0 {
		return nil, err
	}
	patience := min(maxPatience, h.Settings.Blockers.Timeout/2)
	members := make([]member, len(all))
	var asking sync.WaitGroup
	for i, m := range all {
		asking.Go(func() { members[i] = statusOf(ctx, h.Store, m, patience) })
	}
	asking.Wait()
	return judge(members, ours), nil
}

func nameOf(m *pb.Member) string { return cmp.Or(m.Name, fmt.Sprintf("%x", m.ID)) }

type member struct {
	*pb.Member
	status *clientv3.StatusResponse
	err    error // nil: there is a status
}

// statusOf requests the status of a member, at one of its URLs after another.
func statusOf(ctx context.Context, store *clientv3.Client, m *pb.Member, patience time.Duration) member {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	err := errors.New("it has no client URL")
	for _, url := range m.ClientURLs {
		var status *clientv3.StatusResponse
		status, err = store.Status(ctx, url)
		switch {
		case err != nil && ctx.Err() != nil:
			err = fmt.Errorf("no answer in %v", patience)
		case err == nil && status.Header.GetMemberId() != m.ID:
			err = fmt.Errorf("%s belongs to another member, %x", url, status.Header.GetMemberId())
		case err == nil:
			return member{m, status, nil}
		}
	}
	return member{m, nil, err}
}

// judge returns why the members of ours must not go down: the others are no quorum, too
// few of them are healthy, or the store has an alarm.
func judge(members []member, ours map[uint64]bool) []string {
	members = slices.DeleteFunc(slices.Clone(members), func(m member) bool { return m.IsLearner })
	if !slices.ContainsFunc(members, func(m member) bool { return ours[m.ID] }) {
		return nil // learners do not count for the quorum
	}
	var term, index uint64
	for _, m := range members {
		if m.err == nil {
			term, index = max(term, m.status.RaftTerm), max(index, m.status.RaftIndex)
		}
	}
	left, healthy := 0, 0
	var why, alarms []string
	for _, m := range members {
		if m.err == nil && m.status.Leader != 0 { // a member without a leader reports only that
			alarms = append(alarms, m.status.Errors...)
		}
		if ours[m.ID] {
			continue
		}
		left++
		if fault := m.fault(term, index); fault != "" {
			why = append(why, nameOf(m.Member)+": "+fault)
		} else {
			healthy++
		}
	}
	slices.Sort(alarms)
	for _, alarm := range slices.Compact(alarms) {
		why = append(why, "the store says: "+alarm)
	}
	switch need := len(members)/2 + 1; {
	case left < need:
		return append([]string{fmt.Sprintf("without this machine only %d of %d members of the store would remain: no quorum", left, len(members))}, why...)
	case healthy < need:
		return append([]string{fmt.Sprintf("without this machine only %d of %d members of the store would be healthy; a quorum needs %d", healthy, len(members), need)}, why...)
	case len(alarms) > 0:
		return append([]string{"the store has an alarm"}, why...)
	}
	return nil
}

// fault returns why a member does not count as healthy, or "". term and index are the
// highest of all members.
func (m *member) fault(term, index uint64) string {
	switch s := m.status; {
	case m.err != nil:
		return m.err.Error()
	case s.Leader == 0:
		return "has no leader"
	case s.RaftTerm < term:
		return fmt.Sprintf("is in term %d, others are in %d", s.RaftTerm, term)
	case s.RaftAppliedIndex+maxBehind < index:
		return fmt.Sprintf("is %d entries behind", index-s.RaftAppliedIndex)
	}
	return ""
}
