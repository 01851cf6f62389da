package identity

import (
	"fmt"
	"slices"
	"strings"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
)

// SoleVoterCause says how a member came to be the only voter of its cluster.
type SoleVoterCause int

// The pasts.
const (
	Joined   SoleVoterCause = iota // it has bootstrapped the cluster of a list, or has run under one
	RanAlone                       // it has run without --join, or only with its own address
	Restored                       // its data come from a backup, and it has not run yet
)

// RestoredWaits is what a restored machine that waits answers to the members of its old cluster.
const RestoredWaits = "it was restored from a backup and waits; `coordctl endpoint health` on it says what to do"

// maxUnreachableProbes is how often in a row the only voter must find no rival while a listed machine is silent. One that is slow, or
// is starting too, misses a single probe.
const maxUnreachableProbes = 4

// maxUnverifiedProbes is how often in a row only observers must report a leader before a restored machine believes them. An
// observer takes up to two election timeouts to notice that the members were stopped, and a probe takes at least half of one.
const maxUnverifiedProbes = 8

// decideAlone is Decide for the only voter. No majority can prove anything to it, and it never gives up its data.
func decideAlone(m Member, s ProbeResults) Decision {
	saw, reported := m.rivals(s)
	if m.Unverified >= maxUnverifiedProbes {
		saw = append(saw, reported...)
	}
	if obstacle := m.Seen.Obstacle(saw, s.replies); obstacle != nil {
		what := "this machine is the only voter of its cluster"
		if m.SoleVoterCause == Restored {
			what = "this machine has the data of a backup"
		}
		return Decision{Why: fmt.Sprintf("%s, but %v", what, obstacle), Saw: saw, Obstacle: obstacle}
	}
	if len(reported) > 0 {
		return Decision{Do: Verify}
	}
	// A cluster that was seen may have given its votes to other machines before the known ones were erased.
	needsAll := m.SoleVoterCause == RanAlone || slices.ContainsFunc(m.Seen, func(s Sighting) bool { return s.Kind == Serving || s.Kind == OldVoter })
	local := slices.Concat(member.ByID(m.Members, m.Self.GetId()).GetPeerUrls(), m.Proven)
	if silent := without(s.Unreachable, local); needsAll && len(silent) > 0 {
		return Decision{Why: fmt.Sprintf("this machine has the data of a cluster of its own, and %s of --join may have another one: no answer from there. "+
			"Start all listed machines. To give up this data and join the others, stop this machine and move its data directory away. "+
			"Only if no other cluster runs, or ever will, --force-new-cluster ends this wait", strings.Join(silent, ", "))}
	}
	if len(s.Unreachable) > 0 && m.Unopposed < maxUnreachableProbes {
		return Decision{Do: AskAgain}
	}
	return Decision{Do: Vote, Why: "this machine is the only voter, and no other one that answers has its data. If a copy of them runs elsewhere, stop that"}
}

// rivals returns what the only voter must not go on beside. reported has the clusters that serve according to an observer.
func (m Member) rivals(s ProbeResults) (saw, reported Sightings) {
	for _, a := range s.Responses {
		switch kind := m.conflict(a); {
		case kind == Serving && isObserver(a.GetMachine()):
			reported = append(reported, a.Sighting(kind, s.at))
		case kind != "":
			saw = append(saw, a.Sighting(kind, s.at))
		}
	}
	if m.SoleVoterCause == Restored {
		saw = append(saw, s.TLSFailures...)
	}
	return saw, reported
}

// conflict returns why the only voter must not go on beside the machine that has answered, or "".
func (m Member) conflict(a Response) Kind {
	other, sameID := a.GetMachine(), a.GetClusterId() == m.Self.GetClusterId()
	switch {
	case a.GetClusterId() == 0: // it has no data
		return ""
	case m.SoleVoterCause == Restored:
		return a.ConflictWithNewCluster()
	case sameID && other.GetId() == m.Self.GetId() && other.GetLogId() == m.Self.GetLogId():
		return Twin
	case sameID && other.GetId() == m.Self.GetId(): // clusters with the same flags have the same IDs
		return OtherCluster
	case sameID && (a.GetRemoved() || other.GetApplied() > m.LastIndex):
		return LongerLog
	case !sameID && a.Listed && m.SoleVoterCause == RanAlone:
		return OtherCluster
	}
	return ""
}

// ConflictWithNewCluster returns why a restored or forced cluster must not serve beside the machine that has answered, or "".
// A single voter of the old cluster counts, because the others may only be restarting.
func (a Response) ConflictWithNewCluster() Kind {
	other, voters := a.GetMachine(), votersOf(a.GetMembers())
	switch {
	case other.GetHasLeader():
		return Serving
	case IsOnlyVoter(a.GetMembers(), other.GetId()):
		return SoleVoter
	case isVoter(a, voters):
		return OldVoter
	}
	return ""
}
