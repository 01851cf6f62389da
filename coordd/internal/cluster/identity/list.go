package identity

import (
	"fmt"
	"slices"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/proto/coordpb"
)

// TwoClustersAdvice is the next step wherever two clusters are found at the addresses of one list.
const TwoClustersAdvice = "choose the cluster to keep: `coordctl endpoint status -w fields` shows the revision of each. " +
	"Stop the machines of the other one, move their data away, and start them again. If the clusters are unrelated, correct --join"

// OtherClusters returns a sentence for each listed machine that serves another cluster than self does. A forced cluster and a
// copy keep the ID of the one that they came from.
func (s ProbeResults) OtherClusters(self *coordpb.Machine) (sentences []string) {
	for _, a := range s.Responses {
		other := a.GetMachine()
		switch {
		case !a.Listed || a.GetClusterId() == 0:
		case other != nil && !other.GetHasLeader(): // an earlier release does not tell
		case a.GetClusterId() != self.GetClusterId():
			sentences = append(sentences, fmt.Sprintf("%s of --join belongs to cluster %x, this machine to cluster %x",
				a.URL, a.GetClusterId(), self.GetClusterId()))
		case other != nil && s.hasForked(self, a):
			sentences = append(sentences, a.forkSentence())
		}
	}
	return sentences
}

func (a Response) forkSentence() string {
	return a.URL + " of --join serves another cluster with the same ID: one of the two was forced, restored, copied or started alone"
}

// Stronger returns the sightings of another cluster to which the only voter must yield, or nil. That cluster serves at a majority
// of the listed addresses, or has a quorum of several voters although self was restored or forced after it began. others counts the
// listed addresses, without that of self.
func (s ProbeResults) Stronger(self *coordpb.Machine, others int) Sightings {
	byCluster := map[uint64]Sightings{}
	for _, a := range s.Responses {
		id, other := a.GetClusterId(), a.GetMachine()
		isOwn := id == self.GetClusterId() && !s.hasForked(self, a)
		if !a.Listed || isOwn || !other.GetHasLeader() {
			continue
		}
		hasSurvived := other.GetEpoch() < self.GetEpoch() && len(votersOf(a.GetMembers())) > 1
		if byCluster[id] = append(byCluster[id], a.Sighting(Serving, s.at)); hasSurvived || len(byCluster[id]) > (others+1)/2 {
			return byCluster[id]
		}
	}
	return nil
}

// hasForked reports whether a machine with the same cluster ID belongs to a separate cluster.
func (s ProbeResults) hasForked(self *coordpb.Machine, a Response) bool {
	other := a.GetMachine()
	removedHere := other.GetLogId() != 0 && member.ByID(s.members, other.GetId()) == nil && other.GetEpoch() < self.GetEpoch()
	local, remote := logsOf(s.members), logsOf(a.GetMembers())
	unrelated := len(local) > 0 && len(remote) > 0 && !slices.ContainsFunc(local, func(log uint64) bool { return slices.Contains(remote, log) })
	if !self.GetHasLeader() { // it may only be far behind, and then it is removed
		return unrelated && !a.GetRemoved() && self.GetLogId() != 0
	}
	return a.GetRemoved() || other.GetId() == self.GetId() || removedHere || unrelated
}

func logsOf(members []*coordpb.Member) (logs []uint64) {
	for _, m := range members {
		if m.GetLogId() != 0 {
			logs = append(logs, m.GetLogId())
		}
	}
	return logs
}

// Serves reports whether a machine of the cluster has a leader, or may have one: an earlier release does not tell.
func (s ProbeResults) Serves(cluster uint64) bool {
	return slices.ContainsFunc(s.of(cluster), func(a Response) bool { return a.GetMachine() == nil || a.GetMachine().GetHasLeader() })
}

// MajorityRuns reports whether most voters of a cluster answer and may vote. If they have no leader, they are about to elect one.
func MajorityRuns(responses []Response, cluster uint64) bool {
	running := where(responses, func(a Response) bool { return a.GetClusterId() == cluster && !a.GetMachine().GetWaits() })
	return slices.ContainsFunc(running, func(a Response) bool {
		voters, found := votersOf(a.GetMembers()), 0
		for _, v := range voters {
			if len(as(running, v.GetId())) > 0 {
				found++
			}
		}
		return found > len(voters)/2
	})
}
