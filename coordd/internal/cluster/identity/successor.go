package identity

import (
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/proto/coordpb"
)

// An operator who restores or forces a machine takes its old cluster for dead, and the epoch of the new cluster is the time of
// that decision. An old member that has applied nothing since then gives way. One that has proves the operator wrong, and
// goes on. The clocks only choose which of the two clusters waits: no data are deleted either way.

// isOutlived reports whether the other machine was restored or forced before the last entry of self.
func isOutlived(other, self *coordpb.Machine, lastEntry time.Time) bool {
	return other.GetEpoch() > self.GetEpoch() && uint64(max(lastEntry.UnixMicro(), 0)) > other.GetEpoch()
}

// isLater reports whether it was restored or forced after that entry.
func isLater(other, self *coordpb.Machine, lastEntry time.Time) bool {
	return other.GetEpoch() > self.GetEpoch() && !isOutlived(other, self, lastEntry)
}

// Successor returns the cluster that an observer without a source should follow instead of its own, or 0. That is a listed one
// that was restored after the observer's last entry. An observer without a copy has nothing to keep, and follows any.
func (s ProbeResults) Successor(self *coordpb.Machine, lastEntry time.Time) (cluster uint64) {
	if s.Serves(self.GetClusterId()) || MajorityRuns(s.Responses, self.GetClusterId()) {
		return 0
	}
	for _, a := range s.Responses {
		other := a.GetMachine()
		if a.Listed && other.GetHasLeader() && (isLater(other, self, lastEntry) || self.GetApplied() == 0) {
			return a.GetClusterId()
		}
	}
	return 0
}

// Witnesses returns the URLs of the machines that have answered, and whose word may remove a member without a leader. rivals has
// the sentences of OtherClusters for those that were forced while the cluster of self still wrote.
func (s ProbeResults) Witnesses(self *coordpb.Machine, lastEntry time.Time) (urls, rivals []string) {
	for _, a := range s.of(self.GetClusterId()) {
		if other := a.GetMachine(); !isOutlived(other, self, lastEntry) {
			urls = append(urls, a.URL)
		} else if a.Listed && other.GetHasLeader() {
			rivals = append(rivals, a.forkSentence())
		}
	}
	return urls, rivals
}

// Replacement returns the sighting of a cluster that was restored on a machine of one of the members after the last entry of
// self, or nil. The member must not help to elect a leader beside it.
func (s ProbeResults) Replacement(self *coordpb.Machine, lastEntry time.Time) Sightings {
	if s.Serves(self.GetClusterId()) {
		return nil
	}
	for _, a := range s.Responses {
		other := a.GetMachine()
		isOnMember := member.ShareAddress(member.PeerURLs(s.members), []string{a.URL})
		servesOther := a.GetClusterId() != self.GetClusterId() && other.GetHasLeader() && !isObserver(other)
		if a.Listed && isOnMember && servesOther && isLater(other, self, lastEntry) {
			return Sightings{a.Sighting(Replaced, s.at)}
		}
	}
	return nil
}
