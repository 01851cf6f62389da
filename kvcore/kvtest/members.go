package kvtest

import (
	"cmp"
	"maps"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
)

// reconfigure applies a request about members.
func (m *Model) reconfigure(req proto.Message) (proto.Message, error) {
	switch r := req.(type) {
	case *coordpb.MemberAddRequest:
		id, full := r.Member.Id, r.MaxLearners > 0 && len(m.ConfState().Learners) >= int(r.MaxLearners)
		err := cmp.Or(when(m.Removed[id], kvcore.ErrMemberRemoved), when(m.Members[id] != nil, kvcore.ErrMemberExists),
			m.checkURLs(id, r.Member.PeerUrls), when(r.Member.IsLearner && full, kvcore.ErrTooManyLearners))
		if err != nil {
			return nil, err
		}
		m.Members[id] = proto.CloneOf(r.Member)
		return &pb.MemberAddResponse{Member: coordpb.EtcdMembers([]*coordpb.Member{r.Member})[0], Members: m.shown()}, nil
	case *pb.MemberRemoveRequest:
		if err := cmp.Or(m.existing(r.ID), when(slices.Equal(m.ConfState().Voters, []uint64{r.ID}), kvcore.ErrLastVoter)); err != nil {
			return nil, err
		}
		delete(m.Members, r.ID)
		m.Removed[r.ID] = true
		return &pb.MemberRemoveResponse{Members: m.shown()}, nil
	case *pb.MemberPromoteRequest:
		if err := cmp.Or(m.existing(r.ID), when(!m.Members[r.ID].GetIsLearner(), kvcore.ErrNotLearner)); err != nil {
			return nil, err
		}
		m.Members[r.ID].IsLearner = false
		return &pb.MemberPromoteResponse{Members: m.shown()}, nil
	case *pb.MemberUpdateRequest:
		if err := cmp.Or(m.existing(r.ID), m.checkURLs(r.ID, r.PeerURLs)); err != nil {
			return nil, err
		}
		m.Members[r.ID].PeerUrls = r.PeerURLs
		return &pb.MemberUpdateResponse{Members: m.shown()}, nil
	case *coordpb.MemberPublishRequest:
		if member := m.Members[r.Id]; member != nil {
			member.Name, member.ClientUrls, member.LogId = r.Name, r.ClientUrls, r.LogId
		}
		return &coordpb.MemberPublishResponse{}, nil
	}
	return m.changeUsers(req)
}

func (m *Model) existing(id uint64) error {
	return cmp.Or(when(m.Removed[id], kvcore.ErrMemberRemoved), when(m.Members[id] == nil, kvcore.ErrMemberNotFound))
}

// checkURLs fails if a member other than id has one of the URLs.
func (m *Model) checkURLs(id uint64, urls []string) (err error) {
	for _, other := range m.Members {
		for _, url := range urls {
			err = cmp.Or(err, when(other.Id != id && slices.Contains(other.PeerUrls, url), kvcore.ErrPeerURLExists))
		}
	}
	return err
}

// sortedMembers returns copies of the members, sorted by ID.
func (m *Model) sortedMembers() (members []*coordpb.Member) {
	for _, id := range slices.Sorted(maps.Keys(m.Members)) {
		members = append(members, proto.CloneOf(m.Members[id]))
	}
	return members
}

func (m *Model) shown() []*pb.Member { return coordpb.EtcdMembers(m.sortedMembers()) }

// ConfState returns the Raft configuration of the current members.
func (m *Model) ConfState() *raftpb.ConfState {
	cs := &raftpb.ConfState{AutoLeave: new(false)}
	for _, one := range m.sortedMembers() {
		if one.IsLearner {
			cs.Learners = append(cs.Learners, one.Id)
		} else {
			cs.Voters = append(cs.Voters, one.Id)
		}
	}
	return cs
}

// Alarm is an active alarm.
type Alarm struct {
	Kind   pb.AlarmType
	Member uint64
}

// checkAlarms rejects requests that take space during a NOSPACE alarm, and all changes
// during a CORRUPT alarm of member 0.
func (m *Model) checkAlarms(req proto.Message) error {
	switch req.(type) {
	case *pb.PutRequest, *pb.DeleteRangeRequest, *pb.TxnRequest, *pb.CompactionRequest, *pb.LeaseGrantRequest, *pb.LeaseRevokeRequest:
		full := slices.ContainsFunc(m.sortedAlarms(), func(a Alarm) bool { return a.Kind == pb.AlarmType_NOSPACE })
		return cmp.Or(when(full && takesSpace(req), kvcore.ErrNoSpace), when(m.Alarms[Alarm{Kind: pb.AlarmType_CORRUPT}], kvcore.ErrCorrupt))
	}
	return nil
}

// takesSpace reports whether a request may put a key, in either branch, or grant a lease.
func takesSpace(req proto.Message) bool {
	switch r := req.(type) {
	case *pb.PutRequest, *pb.LeaseGrantRequest:
		return true
	case *pb.TxnRequest:
		return slices.ContainsFunc(slices.Concat(r.Success, r.Failure), func(op *pb.RequestOp) bool { return takesSpace(requestOf(op)) })
	}
	return false
}

func (m *Model) alarm(r *pb.AlarmRequest) (proto.Message, error) {
	response := &pb.AlarmResponse{Header: m.header()}
	a := Alarm{r.Alarm, r.MemberID}
	switch active := m.Alarms[a]; {
	case r.Action == pb.AlarmRequest_GET:
		return nil, kvcore.ErrMalformed
	case r.Action == pb.AlarmRequest_ACTIVATE && r.Alarm != pb.AlarmType_NONE:
		m.Alarms[a] = true
	case r.Action == pb.AlarmRequest_DEACTIVATE && active:
		delete(m.Alarms, a)
	default:
		return response, nil
	}
	response.Alarms = []*pb.AlarmMember{{MemberID: a.Member, Alarm: a.Kind}}
	return response, nil
}

func (m *Model) sortedAlarms() []Alarm {
	return slices.SortedFunc(maps.Keys(m.Alarms), func(a, b Alarm) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Member, b.Member))
	})
}
