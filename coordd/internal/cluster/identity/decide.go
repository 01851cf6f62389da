package identity

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/proto/coordpb"
)

// ConfirmFlag is the flag with which an operator says that a machine has moved, and is no copy.
const ConfirmFlag = "--moved-to"

// Member is what a member that waits knows from its disk and its flags.
type Member struct {
	Self           *coordpb.Machine
	Members        []*coordpb.Member // in its store
	LastIndex      uint64            // of its log
	SoleVoterCause SoleVoterCause
	// Proven has the last address at which it was allowed to vote, if that may not be recorded yet.
	Proven []string
	// HasNotMoved says that it is where it last voted, and waits for other reasons.
	HasNotMoved bool
	// Displaced says that the cluster has recorded it at another address while it was at the old one.
	Displaced bool
	// Replacing says that it has asked for its replacement. It may not have got the answer.
	Replacing bool
	// Confirmed says that an operator has given ConfirmFlag with its present address, after its last sighting.
	Confirmed bool
	// Seen has what earlier decisions saw, also those of earlier processes.
	Seen Sightings
	// Unopposed and Unverified count the last decisions in a row that were AskAgain, and those that were Verify.
	Unopposed, Unverified int
}

// Action is what a member that waits does next.
type Action int

// The actions.
const (
	Wait     Action = iota
	AskAgain        // wait, but not for long
	Verify          // the same, because an observer reports a leader that may be gone
	Vote            // continue as the same member at the present address
	Replace         // let the cluster remove the member, and add this machine as a new one
	Leave           // become an observer: the cluster has removed the member
	Split           // become an observer and a new machine: the original of these data votes
)

// Decision is an action with its reason, for operators.
type Decision struct {
	Do  Action
	Why string
	// Saw has the sightings in these answers. The caller must store them before it reports the decision or acts on it.
	Saw Sightings
	// For Wait: the sighting, new or old, about which an operator must decide. It is nil if the wait may end by itself.
	Obstacle *Sighting
	// For Replace: whom to ask, and the peer URLs of the new member.
	Ask, PeerURLs []string
}

// Decide returns what a member does that is not where it last voted.
func Decide(m Member, s ProbeResults) Decision {
	if IsOnlyVoter(m.Members, m.Self.GetId()) {
		return decideAlone(m, s)
	}
	local := s.of(m.Self.GetClusterId())
	members := m.newest(local)
	voters := votersOf(members)
	running := where(local, func(a Response) bool { return isVoter(a, voters) && !a.GetMachine().GetWaits() })

	if slices.ContainsFunc(local, Response.GetRemoved) {
		if m.Replacing && len(running) > 0 {
			return m.replace(members, running)
		}
		return Decision{Do: Leave, Why: "the cluster has removed this member"}
	}
	saw := m.superseded(members, s.at)
	if twins := as(local, m.Self.GetId()); len(twins) > 0 {
		return m.besideTwins(twins, saw, s)
	}
	if len(running) > len(voters)/2 {
		d := m.replace(members, running)
		d.Saw = saw // the replacement may fail
		return d
	}
	if hasNews := len(m.Seen.With(saw...)) > len(m.Seen); m.Confirmed && !hasNews {
		return Decision{Do: Vote, Why: "an operator has confirmed the move"}
	}
	if obstacle := m.Seen.Obstacle(saw, s.replies); obstacle != nil {
		return Decision{Why: obstacle.String(), Saw: saw, Obstacle: obstacle}
	}
	if m.Displaced {
		return m.wait("the cluster has recorded this member at another address, so this data may be an old copy")
	}
	if m.HasNotMoved && len(m.Seen) > 0 && !slices.ContainsFunc(m.Seen, func(s Sighting) bool { return s.Kind != Replaced }) {
		return Decision{Do: Vote, Why: "the restored cluster was erased"}
	}
	missing := m.missing(voters, local)
	if len(missing) > 0 && len(s.TLSFailures) > 0 {
		failure := s.TLSFailures[0]
		return Decision{Why: fmt.Sprintf("this machine has moved to %s, and TLS fails with %s: %s. "+
			"Give each machine that has moved a peer certificate for its new address", m.Self.GetPeerUrls()[0], failure.Where, failure.Detail)}
	}
	if len(missing) > 0 {
		return m.wait("no majority runs without it, and not all voters are found: " + strings.Join(missing, ", "))
	}
	return Decision{Do: Vote, Why: "all voters are found, each once"}
}

// IsOnlyVoter reports whether a member needs no other one for a majority.
func IsOnlyVoter(members []*coordpb.Member, id uint64) bool {
	return slices.Equal(member.ConfState(members).GetVoters(), []uint64{id})
}

// newest returns the members in the newest store, of its own and those of the answers.
func (m Member) newest(local []Response) []*coordpb.Member {
	members, applied := m.Members, m.Self.GetApplied()
	for _, a := range local {
		if a.GetMachine().GetApplied() > applied {
			members, applied = a.GetMembers(), a.GetMachine().GetApplied()
		}
	}
	return members
}

func votersOf(members []*coordpb.Member) []*coordpb.Member {
	return slices.DeleteFunc(slices.Clone(members), (*coordpb.Member).GetIsLearner)
}

// isVoter is only a reason to wait, or to ask for a replacement, which the cluster must commit. So it may go by the address of an
// earlier release, which does not say who it is.
func isVoter(a Response, voters []*coordpb.Member) bool {
	if a.GetMachine() == nil {
		return member.ShareURL(member.PeerURLs(voters), []string{a.URL})
	}
	return a.GetMachine().GetLogId() != 0 && member.ByID(voters, a.GetMachine().GetId()) != nil
}

func (m Member) replace(members []*coordpb.Member, running []Response) Decision {
	d := Decision{Do: Replace, Why: "a majority runs without this member", PeerURLs: m.Self.GetPeerUrls()}
	for _, a := range running {
		d.Ask = append(d.Ask, a.URL)
	}
	for _, other := range members {
		isSuccessor := other.GetIsLearner() && len(other.GetClientUrls()) == 0 // from a request whose answer was lost
		if other.GetId() != m.Self.GetId() && !isSuccessor && member.ShareURL(other.GetPeerUrls(), m.Self.GetPeerUrls()) {
			d.PeerURLs = Parked(m.Self.GetId())
		}
	}
	return d
}

// Parked returns the peer URLs for the record of a member whose address is still in the record of another one. No two
// records may share a URL, so members that have swapped addresses could not update them otherwise.
func Parked(id uint64) []string { return []string{fmt.Sprintf("http://moved-%x.invalid:2380", id)} }

// besideTwins decides while other processes have the data of this member. saw has the other sightings of this probe.
func (m Member) besideTwins(twins []Response, saw Sightings, s ProbeResults) Decision {
	for _, twin := range twins {
		if other := twin.GetMachine(); other.GetHasLeader() && other.GetLogId() == m.Self.GetLogId() {
			return Decision{Do: Split, Why: fmt.Sprintf("%s at %s has the data of the same member, and votes", other.GetName(), twin.URL)}
		}
		saw = append(saw, Sighting{Kind: Twin, At: s.at, Where: twin.URL, Cluster: twin.GetClusterId(), Holders: []string{twin.URL}})
	}
	obstacle := m.Seen.Obstacle(saw, s.replies)
	return Decision{Why: obstacle.String(), Saw: saw, Obstacle: obstacle}
}

// superseded returns the sighting of a removal of this member, or of a move that this directory has not made, if there is one.
func (m Member) superseded(newest []*coordpb.Member, now time.Time) Sightings {
	id := m.Self.GetId()
	recorded := member.ByID(newest, id).GetPeerUrls()
	if member.ShareAddress(recorded, slices.Concat(member.ByID(m.Members, id).GetPeerUrls(), m.Proven, Parked(id))) {
		return nil
	}
	return Sightings{{Kind: Superseded, At: now, Where: strings.Join(recorded, ","), Cluster: m.Self.GetClusterId()}}
}

// missing describes the other voters that are not found exactly once.
func (m Member) missing(voters []*coordpb.Member, local []Response) (missing []string) {
	for _, v := range voters {
		name := cmp.Or(v.GetName(), fmt.Sprintf("%x", v.GetId()))
		switch found := as(local, v.GetId()); {
		case v.GetId() == m.Self.GetId():
		case len(found) == 0:
			missing = append(missing, fmt.Sprintf("%s (last at %s)", name, strings.Join(v.GetPeerUrls(), ",")))
		case len(found) > 1:
			missing = append(missing, fmt.Sprintf("%s (both at %s and at %s)", name, found[0].URL, found[1].URL))
		case v.GetLogId() != 0 && v.GetLogId() != found[0].GetMachine().GetLogId():
			missing = append(missing, fmt.Sprintf("%s (it has another log at %s)", name, found[0].URL))
		}
	}
	return missing
}

func (m Member) wait(reason string) Decision {
	was := member.ByID(m.Members, m.Self.GetId()).GetPeerUrls()
	return Decision{Why: fmt.Sprintf("this machine is at %s, its data is that of the member at %s, and %s. "+
		"Start the other voters, or give this machine its old address. If it has moved, and its data was not copied, start it with %s %[1]s. "+
		"If no address of --join is in use anymore, list the new ones",
		m.Self.GetPeerUrls()[0], strings.Join(was, ","), reason, ConfirmFlag)}
}
