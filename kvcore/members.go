package kvcore

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// cluster is the state of the cluster at one moment. It never changes after it is published.
type cluster struct {
	members   []*coordpb.Member // sorted by ID
	removed   map[uint64]uint64 // member ID to the index of the removing entry, or a later one
	alarms    []*pb.AlarmMember // active ones, sorted by type and member
	confState *raftpb.ConfState
	forced    uint64 // see Force
	epochDue  uint64 // see epochDueKey; 0: not due
	policy    *coordv1.VoterPolicy
	retention time.Duration // 0: off
}

// nextCluster replaces the writer's cluster with a copy to modify, and returns it. Replace
// slices and maps; do not change them.
func (s *Store) nextCluster() *cluster {
	next := *s.current.cluster
	s.current.cluster = &next
	return &next
}

func (c *cluster) find(id uint64) *coordpb.Member {
	if i := slices.IndexFunc(c.members, func(o *coordpb.Member) bool { return o.Id == id }); i >= 0 {
		return c.members[i]
	}
	return nil
}

// without returns the members except one.
func (c *cluster) without(id uint64) []*coordpb.Member {
	return slices.DeleteFunc(slices.Clone(c.members), func(o *coordpb.Member) bool { return o.Id == id })
}

func (c *cluster) put(one *coordpb.Member) {
	c.members = append(c.without(one.Id), one)
	slices.SortFunc(c.members, func(a, b *coordpb.Member) int { return cmp.Compare(a.Id, b.Id) })
}

// Members returns the records of all members, sorted by ID. Do not modify them.
func (s *Store) Members() []*coordpb.Member { return slices.Clone(s.view.Load().cluster.members) }

// Removed reports whether a member was removed. Member IDs are never reused.
func (s *Store) Removed(id uint64) bool { return s.view.Load().cluster.Removed(id) }

// Removed is like Store.Removed.
func (c *cluster) Removed(id uint64) bool {
	_, removed := c.removed[id]
	return removed
}

// RemovedPermanently reports whether a member was removed, and no crash can undo that.
func (s *Store) RemovedPermanently(id uint64) bool {
	v := s.view.Load()
	index, removed := v.cluster.removed[id]
	durable, _ := v.backend.Applied()
	return removed && index <= durable
}

// CheckMembership returns why a change of the Raft configuration cannot be applied, or
// nil if it can: ErrMemberExists, ErrMemberNotFound, ErrMemberRemoved, ErrPeerURLExists,
// ErrNotLearner, ErrTooManyLearners, ErrLastVoter, ErrForcedAway, or ErrMalformed for any
// other request. The result is valid until the next entry is applied.
func (s *Store) CheckMembership(index uint64, req proto.Message) error {
	c := s.view.Load().cluster
	if index <= c.forced {
		return ErrForcedAway
	}
	switch r := req.(type) {
	case *coordpb.MemberAddRequest:
		return c.checkAdd(r)
	case *pb.MemberRemoveRequest:
		return c.checkRemove(r.ID)
	case *pb.MemberPromoteRequest:
		one, err := c.existing(r.ID)
		if err == nil && !one.IsLearner {
			err = ErrNotLearner
		}
		return err
	default:
		return fmt.Errorf("%w: a %T does not change the configuration", ErrMalformed, req)
	}
}

func (c *cluster) checkAdd(r *coordpb.MemberAddRequest) error {
	one := r.GetMember()
	learners := slices.DeleteFunc(slices.Clone(c.members), func(o *coordpb.Member) bool { return !o.IsLearner })
	switch {
	case one.GetId() == 0:
		return fmt.Errorf("%w: member 0", ErrMalformed)
	case c.Removed(one.Id):
		return ErrMemberRemoved
	case c.find(one.Id) != nil:
		return ErrMemberExists
	case c.othersHaveURL(one.Id, one.PeerUrls):
		return ErrPeerURLExists
	case one.IsLearner && r.MaxLearners > 0 && len(learners) >= int(r.MaxLearners):
		return ErrTooManyLearners
	}
	return nil
}

// othersHaveURL reports whether a member other than id has one of the peer URLs.
func (c *cluster) othersHaveURL(id uint64, urls []string) bool {
	return slices.ContainsFunc(c.without(id), func(o *coordpb.Member) bool {
		return slices.ContainsFunc(urls, func(u string) bool { return slices.Contains(o.PeerUrls, u) })
	})
}

// checkRemove rejects removing the last voter, without which nothing could be committed.
func (c *cluster) checkRemove(id uint64) error {
	one, err := c.existing(id)
	isOtherVoter := func(o *coordpb.Member) bool { return o.Id != id && !o.IsLearner }
	if err != nil || one.IsLearner || slices.ContainsFunc(c.members, isOtherVoter) {
		return err
	}
	return ErrLastVoter
}

func (c *cluster) existing(id uint64) (*coordpb.Member, error) {
	if c.Removed(id) {
		return nil, ErrMemberRemoved
	}
	if one := c.find(id); one != nil {
		return one, nil
	}
	return nil, ErrMemberNotFound
}

// ApplyMembership applies a change that CheckMembership has accepted, and stores the
// resulting Raft configuration. It returns the response, which lists all members. Like
// Apply, it panics if index is not above the applied index.
func (s *Store) ApplyMembership(index, term uint64, req proto.Message, cs *raftpb.ConfState) proto.Message {
	s.mu.Lock()
	defer s.mu.Unlock()
	first := s.beginEntry(index, term)
	s.setConfState(cs)
	response := s.changeMembers(req)
	s.extendChain(first, nil)
	s.publish()
	return response
}

func (s *Store) changeMembers(req proto.Message) proto.Message {
	switch r := req.(type) {
	case *coordpb.MemberAddRequest:
		s.putMember(proto.CloneOf(r.Member))
		return &pb.MemberAddResponse{
			Member:  coordpb.EtcdMembers([]*coordpb.Member{r.Member})[0],
			Members: s.etcdMembers(),
		}
	case *pb.MemberRemoveRequest:
		s.removeMember(r.ID)
		return &pb.MemberRemoveResponse{Members: s.etcdMembers()}
	case *pb.MemberPromoteRequest:
		one := proto.CloneOf(s.current.cluster.find(r.ID))
		one.IsLearner = false
		s.putMember(one)
		return &pb.MemberPromoteResponse{Members: s.etcdMembers()}
	default:
		panic(fmt.Sprintf("kvcore: apply a %T to the configuration", req))
	}
}

func (s *Store) etcdMembers() []*pb.Member { return coordpb.EtcdMembers(s.current.cluster.members) }

// updateMember changes the peer URLs of a member.
func (s *Store) updateMember(r *pb.MemberUpdateRequest) (*pb.MemberUpdateResponse, error) {
	c := s.current.cluster
	one, err := c.existing(r.ID)
	switch {
	case s.current.applied.index <= c.forced:
		return nil, ErrForcedAway
	case err != nil:
		return nil, err
	case c.othersHaveURL(r.ID, r.PeerURLs):
		return nil, ErrPeerURLExists
	}
	one = proto.CloneOf(one)
	one.PeerUrls = r.PeerURLs
	s.putMember(one)
	return &pb.MemberUpdateResponse{Members: s.etcdMembers()}, nil
}

// publishMember stores the name, the client URLs and the log ID of a member.
func (s *Store) publishMember(r *coordpb.MemberPublishRequest) *coordpb.MemberPublishResponse {
	if one := s.current.cluster.find(r.Id); one != nil {
		one = proto.CloneOf(one)
		one.Name, one.ClientUrls, one.LogId = r.Name, r.ClientUrls, r.LogId
		s.putMember(one)
	}
	return &coordpb.MemberPublishResponse{}
}

// putMember adds a member or replaces its record.
func (s *Store) putMember(one *coordpb.Member) {
	s.queue(backend.Members, memberKey(one.Id), encodeMember(one))
	s.nextCluster().put(one)
}

func (s *Store) removeMember(id uint64) {
	s.queue(backend.Members, memberKey(id), nil)
	s.queue(backend.MembersRemoved, memberKey(id), []byte("removed"))
	c := s.nextCluster()
	c.members, c.removed = c.without(id), maps.Clone(c.removed)
	c.removed[id] = s.current.applied.index
}

func (s *Store) setConfState(cs *raftpb.ConfState) {
	cs = proto.CloneOf(cs)
	s.queue(backend.Meta, confStateKey, encodeConfState(cs))
	s.nextCluster().confState = cs
}

func loadMembers(st *loaded, r *backend.Reader) error {
	for k, v := range r.Ascend(backend.Members, nil, nil) {
		var m memberJSON
		if err := json.Unmarshal(v, &m); err != nil {
			return fmt.Errorf("member %s: %w", k, err)
		}
		st.cluster.put(&coordpb.Member{
			Id: m.ID, Name: m.Name, PeerUrls: m.PeerURLs, ClientUrls: m.ClientURLs, IsLearner: m.IsLearner, Kept: m.Kept, LogId: m.LogID,
		})
	}
	st.cluster.removed = map[uint64]uint64{}
	for k := range r.Ascend(backend.MembersRemoved, nil, nil) {
		id, err := strconv.ParseUint(string(k), 16, 64)
		if err != nil {
			return fmt.Errorf("removed member %q: %w", k, err)
		}
		st.cluster.removed[id] = st.applied.index
	}
	return nil
}

// memberJSON is the format in which etcd stores a member, and our extensions.
type memberJSON struct {
	ID         uint64   `json:"id"`
	PeerURLs   []string `json:"peerURLs"`
	IsLearner  bool     `json:"isLearner,omitempty"`
	Name       string   `json:"name,omitempty"`
	ClientURLs []string `json:"clientURLs,omitempty"`
	Kept       bool     `json:"coorddKept,omitempty"`
	LogID      uint64   `json:"coorddLogID,omitempty"` // the last one: see withoutLogID
}

// memberKey returns the backend key of a member, as in etcd.
func memberKey(id uint64) []byte { return []byte(strconv.FormatUint(id, 16)) }

func encodeMember(m *coordpb.Member) []byte {
	return encodeJSON(&memberJSON{m.Id, m.PeerUrls, m.IsLearner, m.Name, m.ClientUrls, m.Kept, m.LogId})
}

// withoutLogID returns a member's record as a release writes it that knows no log IDs. Within a string, JSON escapes
// the quotes that this looks for.
func withoutLogID(record []byte) []byte {
	if at := bytes.LastIndex(record, []byte(`,"coorddLogID":`)); at >= 0 {
		return append(record[:at:at], '}')
	}
	return record
}
