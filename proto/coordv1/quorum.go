package coordv1

import (
	"cmp"
	"fmt"
	"slices"
)

// maxLagEntries is how many log entries a healthy member may be behind the others. With a member that is further behind, the
// quorum could not commit until it has caught up.
const maxLagEntries = 5000

// WhyNotStop returns why the members with these IDs must not stop now: the other voters are no quorum, or too few of them are
// healthy. The first sentence says which, and the others name the members at fault. It returns nil if they may stop.
//
// It needs only the status of each member, so a caller can build the view from the answers of etcd.
func (r *ObserveMembersResponse) WhyNotStop(ids ...uint64) []string {
	voters := slices.DeleteFunc(slices.Clone(r.GetMembers()), (*MemberView).GetIsLearner)
	left := slices.DeleteFunc(slices.Clone(voters), func(m *MemberView) bool { return slices.Contains(ids, m.GetId()) })
	if len(left) == len(voters) {
		return nil
	}
	var term, index uint64
	for _, m := range voters {
		status := m.GetState().GetStatus()
		term, index = max(term, status.GetRaftTerm()), max(index, status.GetRaftIndex())
	}
	var unhealthy []string
	for _, m := range left {
		if fault := m.whyUnhealthy(term, index); fault != "" {
			unhealthy = append(unhealthy, cmp.Or(m.GetName(), fmt.Sprintf("%x", m.GetId()))+": "+fault)
		}
	}
	var why string
	switch healthy, need := len(left)-len(unhealthy), len(voters)/2+1; {
	case len(left) < need:
		why = fmt.Sprintf("without this machine only %d of %d members of the store would remain: no quorum", len(left), len(voters))
	case healthy < need:
		why = fmt.Sprintf("without this machine only %d of %d members of the store would be healthy; a quorum needs %d", healthy, len(voters), need)
	default:
		return nil
	}
	return append([]string{why}, unhealthy...)
}

// whyUnhealthy returns why a member does not count as healthy, or "". term and index are the highest of all voters.
func (m *MemberView) whyUnhealthy(term, index uint64) string {
	switch s := m.GetState().GetStatus(); {
	case !m.GetAnswered():
		return cmp.Or(m.GetError(), "does not answer")
	case m.GetState().GetStuck():
		return "applies no writes: check its disk"
	case m.GetState().GetDisk().GetFull():
		return "has a full disk"
	case m.GetState().GetDisk().GetNoRoomForSnapshot():
		return "has no room for a snapshot"
	case s == nil: // an old release tells no more
	case s.GetLeader() == 0:
		return "has no leader"
	case s.GetRaftTerm() < term:
		return fmt.Sprintf("is in term %d, others are in %d", s.GetRaftTerm(), term)
	case s.GetRaftAppliedIndex()+maxLagEntries < index:
		return fmt.Sprintf("is %d entries behind", index-s.GetRaftAppliedIndex())
	}
	return ""
}
