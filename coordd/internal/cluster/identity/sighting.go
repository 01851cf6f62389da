package identity

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/recipes/human"
)

// Kind says what a machine has seen. The values are stored, so they must not change.
type Kind string

// The kinds of a [Sighting].
const (
	Serving      Kind = "serving"       // a cluster with a leader
	OldVoter     Kind = "old-voter"     // a voter without a leader, seen by a restored or forced machine
	SoleVoter    Kind = "sole-voter"    // the only voter of another cluster, seen by a restored machine
	Twin         Kind = "twin"          // another process with the data of this member
	LongerLog    Kind = "longer-log"    // newer data of this cluster, seen by its only voter
	OtherCluster Kind = "other-cluster" // data that have nothing in common with those of this machine
	Superseded   Kind = "superseded"    // a newer store that has this member elsewhere, or not at all
	Replaced     Kind = "replaced"      // a cluster that was restored after the last entry of this voter
	HasData      Kind = "has-data"      // any data, seen by a machine without data
	HasRun       Kind = "has-run"       // a member that remembers this one, seen by a machine with etcd's flags and without data
	Erased       Kind = "erased"        // a member that knows this one with other data, seen by a sole voter that began empty
	TLSFailure   Kind = "tls-failure"   // a machine that could not be asked, and may be any of the above
)

// Sighting is something that forbids a machine to start a cluster or to vote. It still holds when the other machine falls
// silent, so it must be on the disk before the machine reports it.
type Sighting struct {
	Kind     Kind      `json:"kind"`
	At       time.Time `json:"at"`    // when it was first seen
	Where    string    `json:"where"` // a peer URL, or the host of a caller
	Cluster  uint64    `json:"cluster,omitempty"`
	Revision int64     `json:"revision,omitempty"` // of the other store at that time; 0 if unknown
	Detail   string    `json:"detail,omitempty"`   // why TLS failed
	// Holders has the peer URLs of all members that were known to hold the data. Without any, no answer can refute the sighting.
	Holders []string `json:"holders,omitempty"`
}

// Sighting returns the sighting of the machine that has answered, and of the members that it knows.
func (a Response) Sighting(kind Kind, now time.Time) Sighting {
	s := Sighting{Kind: kind, At: now, Where: a.URL, Cluster: a.GetClusterId(), Revision: a.GetMachine().GetRevision()}
	if kind != Serving || !isObserver(a.GetMachine()) { // an observer keeps its copy during a restore
		s.Holders = []string{a.URL}
	}
	for _, m := range a.GetMembers() {
		if m.GetId() != a.GetMachine().GetId() { // the record of a moved or restored member has another address
			s.Holders = append(s.Holders, m.GetPeerUrls()...)
		}
	}
	return s
}

func isObserver(m *coordpb.Machine) bool { return m != nil && m.GetLogId() == 0 }

// String says what was seen, and when.
func (s Sighting) String() string {
	return fmt.Sprintf("at %s, this machine saw that %s", human.Time(s.At.UTC()), s.finding())
}

func (s Sighting) finding() string {
	switch s.Kind {
	case Serving:
		return fmt.Sprintf("%s belongs to a cluster that still serves (%x)", s.Where, s.Cluster)
	case OldVoter:
		return fmt.Sprintf("%s is a voter of cluster %x, which has no leader but may serve again", s.Where, s.Cluster)
	case SoleVoter:
		return s.Where + " is the only voter of a cluster too, perhaps from the same backup"
	case Twin:
		return s.Where + " has the data of the same member, so one of the two directories is a copy"
	case LongerLog:
		return s.Where + " has a longer log of a cluster with the same ID, so this data is an old copy, or its own cluster had the same flags"
	case OtherCluster:
		return s.Where + " has the data of another cluster"
	case Superseded:
		if s.Where == "" {
			return "the cluster has removed this member, so this data may be an old copy"
		}
		return "the cluster has recorded this member at " + s.Where + ", so this data may be an old copy"
	case Replaced:
		return fmt.Sprintf("%s serves a cluster (%x) that was restored while this one was down", s.Where, s.Cluster)
	case HasRun:
		return s.Where + " remembers this member"
	case Erased:
		return fmt.Sprintf("%s belongs to a cluster (%x) that knows this member with other data", s.Where, s.Cluster)
	case TLSFailure:
		return fmt.Sprintf("the old cluster may still serve at %s (%s)", s.Where, cmp.Or(s.Detail, "TLS fails"))
	default: // HasData, or a kind of a later release
		return s.Where + " has the data of a cluster"
	}
}

func (s Sighting) repeats(other Sighting) bool { return s.Kind == other.Kind && s.Where == other.Where }

// isRefuted reports whether an operator has removed what was seen: all its holders answer, and have no data anymore. After a
// failure of TLS, any answer will do, because the caller judges that answer itself.
func (s Sighting) isRefuted(r Replies) bool {
	// This machine may be one of the members that the other has named. If it has taken that one's address, that proves nothing.
	cleared := slices.Concat(r.vacant, exceptAddresses(r.own, strings.Split(s.Where, ",")))
	if s.Kind == TLSFailure {
		cleared = r.answered
	}
	return len(s.Holders) > 0 && len(exceptAddresses(s.Holders, cleared)) == 0
}

// Replies says which URLs have answered in one round of calls.
type Replies struct {
	answered []string
	vacant   []string // those of other machines without data
	own      []string // those of the process that has asked
}

// Note adds the response from a URL, which is nil for a silent machine. self is the process that has asked.
func (r *Replies) Note(url string, response *coordpb.MembersResponse, self uint64) {
	if response == nil {
		return
	}
	r.answered = append(r.answered, url)
	switch m := response.GetMachine(); {
	case m.GetProcess() == self, response.GetWaiting().GetProcess() == self:
		r.own = append(r.own, url)
	case response.GetClusterId() == 0, isObserver(m) && m.GetApplied() == 0:
		r.vacant = append(r.vacant, url)
	}
}

// maxSightings bounds the sightings of a machine, and the holders of each.
const maxSightings = 32

// Sightings is all that a machine has seen, the oldest first.
type Sightings []Sighting

// With returns a copy that also has the given sightings. One that repeats an earlier one only adds its holders.
func (all Sightings) With(more ...Sighting) Sightings {
	all = slices.Clone(all)
	for _, s := range more {
		at := slices.IndexFunc(all, s.repeats)
		if at < 0 && len(all) == maxSightings {
			continue
		}
		if at < 0 {
			at, all = len(all), append(all, s)
		}
		holders := slices.Concat(all[at].Holders, without(s.Holders, all[at].Holders))
		all[at].Holders = holders[:min(len(holders), maxSightings)]
	}
	return all
}

// Unlisted returns the URLs that a machine must ask besides the listed ones, to learn what has become of its sightings.
func (all Sightings) Unlisted(listed []string) (urls []string) {
	for _, s := range all {
		urls = append(urls, s.Holders...)
	}
	return exceptAddresses(urls, listed)
}

// Obstacle returns the oldest sighting that still holds, or nil. current and r are from the latest round of calls.
func (all Sightings) Obstacle(current Sightings, r Replies) *Sighting {
	for _, s := range slices.Concat(all, current) {
		if slices.ContainsFunc(current, s.repeats) || !s.isRefuted(r) {
			return &s
		}
	}
	return nil
}

// exceptAddresses is without, but ignores the schemes: a machine may have got its secret since a sighting.
func exceptAddresses(urls, others []string) []string {
	return slices.DeleteFunc(without(urls, nil), func(url string) bool { return member.ShareAddress([]string{url}, others) })
}
