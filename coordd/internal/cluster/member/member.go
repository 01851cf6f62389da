// Package member determines the first members of a cluster. It reads them from the flags, derives
// their ids, which are the same on every member, and creates their initial raft configuration. It
// has no state: later, the replicated store has the members.
//
// The ids are those that etcd derives from the same flags, so that ids in an operator's notes stay
// valid.
package member

import (
	"cmp"
	"crypto/rand"
	"crypto/sha1" //nolint:gosec // etcd derives IDs with it; they are no secrets
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/proto/coordpb"
)

var (
	// ErrInitialCluster means that the value of --initial-cluster is invalid.
	ErrInitialCluster = errors.New("member: invalid --initial-cluster")
	// ErrMismatch means that the flags of this member do not match --initial-cluster.
	ErrMismatch = errors.New("member: this member and --initial-cluster disagree")
)

// The name and the peer URL of a member whose flags give none, also those of a restore.
const (
	DefaultName    = "default"
	DefaultPeerURL = "http://127.0.0.1:2380"
)

// Config has the flags for a new cluster.
type Config struct {
	Name                     string   // --name: name of this member
	InitialAdvertisePeerURLs []string // --initial-advertise-peer-urls: URLs at which the others reach this member
	InitialCluster           string   // --initial-cluster: name=url,name=url,…; repeat the name for each further URL
	InitialClusterToken      string   // --initial-cluster-token: gives clusters with equal URLs different ids
}

// Cluster is the initial membership of a cluster. It is immutable.
type Cluster struct {
	ID      uint64            // never 0
	Self    uint64            // this member's id
	Members []*coordpb.Member // by ascending id
}

// Bootstrap checks c and derives the cluster. The same InitialCluster and Token give the same ids
// on every member, in any order of the members. It fails with [ErrInitialCluster], [ErrMismatch]
// or [ErrURL].
func Bootstrap(c Config) (*Cluster, error) {
	members, err := ParseInitialCluster(c.InitialCluster, c.InitialClusterToken)
	if err != nil {
		return nil, err
	}
	self, err := findSelf(c, members)
	if err != nil {
		return nil, err
	}
	return &Cluster{ID: ClusterID(ConfState(members).Voters), Self: self, Members: members}, nil
}

// ConfState returns the raft configuration of members. All members except learners are voters.
func ConfState(members []*coordpb.Member) *raftpb.ConfState {
	cs := &raftpb.ConfState{AutoLeave: new(false)}
	for _, m := range members {
		if m.IsLearner {
			cs.Learners = append(cs.Learners, m.Id)
		} else {
			cs.Voters = append(cs.Voters, m.Id)
		}
	}
	return cs
}

// ParseInitialCluster reads members from name=url,name=url,… and derives their ids with the token.
// The result is sorted by id, and the URLs of each member are sorted. It fails with
// [ErrInitialCluster] or [ErrURL].
func ParseInitialCluster(list, token string) ([]*coordpb.Member, error) {
	urls := map[string][]string{}
	for pair := range strings.SplitSeq(list, ",") {
		if pair = strings.TrimSpace(pair); pair == "" {
			continue // templates often end the list with a comma
		}
		name, url, ok := strings.Cut(pair, "=")
		if !ok || name == "" || url == "" {
			return nil, fmt.Errorf("%w: %q does not have the form name=http://host:port", ErrInitialCluster, pair)
		}
		urls[name] = append(urls[name], url)
	}
	if len(urls) == 0 {
		return nil, fmt.Errorf("%w: it is empty; list all members as name=http://host:port, separated by commas", ErrInitialCluster)
	}
	members := make([]*coordpb.Member, 0, len(urls))
	owner := map[string]string{}
	for name, list := range urls {
		list, err := Normalize(list)
		if err != nil {
			return nil, fmt.Errorf("%w: member %s: %w", ErrInitialCluster, name, err)
		}
		for _, url := range list {
			if other, taken := owner[url]; taken {
				return nil, fmt.Errorf("%w: members %s and %s both have %s; give each its own URLs",
					ErrInitialCluster, min(name, other), max(name, other), url)
			}
			owner[url] = name
		}
		members = append(members, &coordpb.Member{Id: ID(list, token), Name: name, PeerUrls: list})
	}
	slices.SortFunc(members, func(a, b *coordpb.Member) int { return cmp.Compare(a.Id, b.Id) })
	for i := range members[1:] {
		if a, b := members[i], members[i+1]; a.Id == b.Id {
			return nil, fmt.Errorf("%w: members %s and %s get the same id %x; change --initial-cluster-token on all members",
				ErrInitialCluster, a.Name, b.Name, a.Id)
		}
	}
	return members, nil
}

// findSelf returns the id of the member c.Name. Its URLs must be the advertised ones.
func findSelf(c Config, members []*coordpb.Member) (uint64, error) {
	i := slices.IndexFunc(members, func(m *coordpb.Member) bool { return m.Name == c.Name })
	if i < 0 {
		names := make([]string, len(members))
		for i, m := range members {
			names[i] = m.Name
		}
		slices.Sort(names)
		return 0, fmt.Errorf("%w: --initial-cluster has no member %q, only %s; change --name, or add this member to --initial-cluster",
			ErrMismatch, c.Name, strings.Join(names, ", "))
	}
	advertised, err := Normalize(c.InitialAdvertisePeerURLs)
	if err != nil {
		return 0, fmt.Errorf("--initial-advertise-peer-urls: %w", err)
	}
	self := members[i]
	unlisted := func(url string) bool { return !slices.Contains(self.PeerUrls, url) }
	if len(self.PeerUrls) > len(advertised) && !slices.ContainsFunc(advertised, unlisted) {
		return 0, fmt.Errorf("%w: --initial-cluster has the name %s for %s; give each member its own name, or all URLs of one member in --initial-advertise-peer-urls",
			ErrMismatch, c.Name, strings.Join(self.PeerUrls, " and "))
	}
	if !slices.Equal(advertised, self.PeerUrls) {
		return 0, fmt.Errorf("%w: --initial-cluster has %s at %s, but --initial-advertise-peer-urls is %s; use the same URLs in both",
			ErrMismatch, c.Name, strings.Join(self.PeerUrls, ","), strings.Join(advertised, ","))
	}
	return self.Id, nil
}

// ID derives a member's id from its peer URLs, in any order, and the cluster's token. It is never
// 0 or an id that raft reserves for local threads.
func ID(peerURLs []string, token string) uint64 {
	sum := sha1.Sum([]byte(strings.Join(slices.Sorted(slices.Values(peerURLs)), "") + token)) //nolint:gosec // as etcd
	return usable(binary.BigEndian.Uint64(sum[:8]))
}

// ClusterID derives a cluster's id from the ids of its first members, in any order. It is never 0.
func ClusterID(memberIDs []uint64) uint64 {
	var b []byte
	for _, id := range slices.Sorted(slices.Values(memberIDs)) {
		b = binary.BigEndian.AppendUint64(b, id)
	}
	sum := sha1.Sum(b) //nolint:gosec // as etcd
	return usable(binary.BigEndian.Uint64(sum[:8]))
}

// RandomID returns an id for a cluster, a member or an observer that does not derive it from flags.
func RandomID() uint64 { return usable(random()) }

// random reads crypto/rand, which a simulation can seed.
func random() uint64 {
	var b [8]byte
	rand.Read(b[:]) // it never fails
	return binary.BigEndian.Uint64(b[:])
}

// machineShift leaves the upper 40 bits of an id.
const machineShift = 24

// MachineOf returns the part of an id that a machine with --join keeps as long as it keeps its data directory, as an observer
// and as a member.
func MachineOf(id uint64) uint64 { return id >> machineShift }

// NextID returns a new id for the machine that had previous, or for a new machine if that is 0.
func NextID(previous uint64) uint64 {
	if previous == 0 {
		return RandomID()
	}
	return usable(previous ^ (1 + random()%(1<<machineShift-1)))
}

// usable replaces the three values that have a special meaning in raft.
func usable(id uint64) uint64 {
	if id == raft.None || raft.IsLocalMsgTarget(id) {
		return 1
	}
	return id
}
