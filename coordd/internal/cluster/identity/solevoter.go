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

// maxUnreachableProbes is how often in a row the only voter must find no rival while a listed machine is silent. One that is slow, or
// is starting too, misses a single probe.
const maxUnreachableProbes = 4

// decideAlone is Decide for the only voter. No majority can prove anything to it, and it never gives up its data.
func decideAlone(m Member, s ProbeResults) Decision {
	const choose = "To give up these data and join the others, stop this machine and move its data directory away. " +
		"To go on with these data, do that on all others. Only if no other cluster runs, or ever will, --force-new-cluster ends this wait: " +
		"machines with other data do not follow it"
	for _, a := range s.Responses {
		if why := m.conflict(a); why != "" {
			return Decision{Why: fmt.Sprintf("this machine is the only voter of its cluster, but %s %s. %s", a.URL, why, choose)}
		}
	}
	if m.SoleVoterCause == Restored && s.TLSErr != nil {
		return Decision{Why: fmt.Sprintf("this machine has the data of a backup, and the old cluster may still serve at %v. Stop the machine there, or give both the same secret or CAs", s.TLSErr)}
	}
	local := slices.Concat(member.ByID(m.Members, m.Self.GetId()).GetPeerUrls(), m.Proven)
	if silent := without(s.Unreachable, local); m.SoleVoterCause == RanAlone && len(silent) > 0 {
		return Decision{Why: fmt.Sprintf("this machine has the data of a cluster of its own, and %s of --join may have another one: no answer from there. "+
			"Start all listed machines. %s", strings.Join(silent, ", "), choose)}
	}
	if len(s.Unreachable) > 0 && m.Unopposed < maxUnreachableProbes {
		return Decision{Do: AskAgain}
	}
	return Decision{Do: Vote, Why: "this machine is the only voter, and no other one that answers has its data. If a copy of them runs elsewhere, stop that"}
}

// conflict returns why the only voter must not go on beside the machine that has answered, or "".
func (m Member) conflict(a Response) string {
	other, sameID := a.GetMachine(), a.GetClusterId() == m.Self.GetClusterId()
	switch {
	case a.GetClusterId() == 0: // it has no data
		return ""
	case m.SoleVoterCause == Restored && other.GetHasLeader():
		return "belongs to a cluster that still serves"
	case m.SoleVoterCause == Restored && IsOnlyVoter(a.GetMembers(), other.GetId()):
		return "is the only voter of a cluster too, perhaps from the same backup"
	case m.SoleVoterCause == Restored: // the rest of the old cluster may have any IDs, and has newer data
		return ""
	case sameID && other.GetId() == m.Self.GetId() && other.GetLogId() == m.Self.GetLogId():
		return "has a copy of the same data"
	case sameID && other.GetId() == m.Self.GetId(): // clusters with the same flags have the same IDs
		return "has the data of another cluster"
	case sameID && (a.GetRemoved() || other.GetApplied() > m.LastIndex):
		return "has a longer log of a cluster with the same ID. So these data are an old copy, or their own cluster had the same flags"
	case !sameID && a.Listed && m.SoleVoterCause == RanAlone:
		return "has the data of another cluster"
	}
	return ""
}
