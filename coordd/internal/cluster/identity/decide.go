package identity

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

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
	// Displaced says that the cluster has recorded it at another address while it was at the old one.
	Displaced bool
	// Replacing says that it has asked for its replacement. It may not have got the answer.
	Replacing bool
	// Confirmed says that an operator has given ConfirmFlag with its present address.
	Confirmed bool
	// Unopposed counts the last decisions in a row that were AskAgain.
	Unopposed int
}

// Action is what a member that waits does next.
type Action int

// The actions.
const (
	Wait     Action = iota
	AskAgain        // wait, but not for long
	Vote            // continue as the same member at the present address
	Replace         // let the cluster remove the member, and add this machine as a new one
	Leave           // become an observer: the cluster has removed the member
	Split           // become an observer and a new machine: the original of these data votes
)

// Decision is an action with its reason, for operators.
type Decision struct {
	Do  Action
	Why string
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
	voters := slices.DeleteFunc(slices.Clone(members), (*coordpb.Member).GetIsLearner)
	running := where(local, func(a Response) bool { return runsAsVoter(a, voters) })

	if slices.ContainsFunc(local, Response.GetRemoved) {
		if m.Replacing && len(running) > 0 {
			return m.replace(members, running)
		}
		return Decision{Do: Leave, Why: "the cluster has removed this member"}
	}
	if twins := as(local, m.Self.GetId()); len(twins) > 0 {
		return m.besideTwin(twins[0])
	}
	if len(running) > len(voters)/2 {
		return m.replace(members, running)
	}
	if m.Confirmed {
		return Decision{Do: Vote, Why: "an operator has confirmed the move"}
	}
	if at := m.movedElsewhere(members); at != "" {
		return m.wait("the cluster has " + at + ", so these data may be an old copy")
	}
	missing := m.missing(voters, local)
	if len(missing) > 0 && s.TLSErr != nil {
		return Decision{Why: fmt.Sprintf("this machine has moved to %s, and TLS fails with %v. "+
			"Give each machine that has moved a peer certificate for its new address", m.Self.GetPeerUrls()[0], s.TLSErr)}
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

// runsAsVoter is only a reason to ask for a replacement: the cluster must commit that. So it may go by the address of an
// earlier release, which does not say who it is.
func runsAsVoter(a Response, voters []*coordpb.Member) bool {
	if a.GetMachine() == nil {
		return member.ShareURL(member.PeerURLs(voters), []string{a.URL})
	}
	return a.GetMachine().GetLogId() != 0 && !a.GetMachine().GetWaits() && member.ByID(voters, a.GetMachine().GetId()) != nil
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

func (m Member) besideTwin(twin Response) Decision {
	there := fmt.Sprintf("%s at %s has the data of the same member", twin.GetMachine().GetName(), twin.URL)
	if twin.GetMachine().GetHasLeader() && twin.GetMachine().GetLogId() == m.Self.GetLogId() {
		return Decision{Do: Split, Why: there + ", and votes"}
	}
	return Decision{Why: there + ", so one of the two directories is a copy. Stop the machine with the copy, and move its data directory away"}
}

// movedElsewhere describes a move of this member that this directory has not made. It returns "" if there is none.
func (m Member) movedElsewhere(newest []*coordpb.Member) string {
	id := m.Self.GetId()
	now := member.ByID(newest, id).GetPeerUrls()
	known := slices.Concat(member.ByID(m.Members, id).GetPeerUrls(), m.Proven, Parked(id))
	switch {
	case len(now) == 0:
		return "removed this member"
	case !member.ShareAddress(now, known):
		return "recorded this member at " + strings.Join(now, ",")
	case m.Displaced:
		return "recorded this member at another address"
	}
	return ""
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
	return Decision{Why: fmt.Sprintf("this machine is at %s, its data are those of the member at %s, and %s. "+
		"Start the other voters, or give this machine its old address. If it has moved, and its data were not copied, start it with %s %[1]s. "+
		"If no address of --join is in use anymore, list the new ones",
		m.Self.GetPeerUrls()[0], strings.Join(was, ","), reason, ConfirmFlag)}
}
