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

// changeMembers applies a request about members, or else about users.
func (m *Model) changeMembers(req proto.Message) proto.Message {
	switch r := req.(type) {
	case *coordpb.MemberAddRequest:
		refuse(m.Removed[r.Member.Id], kvcore.ErrMemberRemoved)
		refuse(has(m.Members, r.Member.Id), kvcore.ErrMemberExists)
		m.checkURLs(r.Member.Id, r.Member.PeerUrls)
		refuse(r.Member.IsLearner && r.MaxLearners > 0 && len(m.ConfState().Learners) >= int(r.MaxLearners), kvcore.ErrTooManyLearners)
		m.Members[r.Member.Id] = proto.CloneOf(r.Member)
		return &pb.MemberAddResponse{Member: coordpb.EtcdMembers([]*coordpb.Member{r.Member})[0], Members: m.shown()}
	case *pb.MemberRemoveRequest:
		refuse(!m.member(r.ID).IsLearner && len(m.ConfState().Voters) == 1, kvcore.ErrLastVoter)
		delete(m.Members, r.ID)
		m.Removed[r.ID] = true
		return &pb.MemberRemoveResponse{Members: m.shown()}
	case *pb.MemberPromoteRequest:
		refuse(!m.member(r.ID).IsLearner, kvcore.ErrNotLearner)
		m.Members[r.ID].IsLearner = false
		return &pb.MemberPromoteResponse{Members: m.shown()}
	case *pb.MemberUpdateRequest:
		m.checkURLs(m.member(r.ID).Id, r.PeerURLs)
		m.Members[r.ID].PeerUrls = r.PeerURLs
		return &pb.MemberUpdateResponse{Members: m.shown()}
	case *coordpb.MemberPublishRequest:
		if member := m.Members[r.Id]; member != nil {
			member.Name, member.ClientUrls, member.LogId = r.Name, r.ClientUrls, r.LogId
		}
	default:
		m.Users.change(req)
	}
	return m.responseTo(req)
}

// member returns a member that must exist.
func (m *Model) member(id uint64) *coordpb.Member {
	refuse(m.Removed[id], kvcore.ErrMemberRemoved)
	refuse(!has(m.Members, id), kvcore.ErrMemberNotFound)
	return m.Members[id]
}

// checkURLs refuses URLs that a member other than id has.
func (m *Model) checkURLs(id uint64, urls []string) {
	for _, other := range m.Members {
		for _, url := range urls {
			refuse(other.Id != id && slices.Contains(other.PeerUrls, url), kvcore.ErrPeerURLExists)
		}
	}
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

// checkAlarms rejects requests that take space during a NOSPACE alarm, and all changes
// during a CORRUPT alarm of member 0.
func (m *Model) checkAlarms(req proto.Message) {
	switch req.(type) {
	case *pb.PutRequest, *pb.DeleteRangeRequest, *pb.TxnRequest, *pb.CompactionRequest, *pb.LeaseGrantRequest, *pb.LeaseRevokeRequest:
		for _, a := range m.Alarms {
			refuse(a.Alarm == pb.AlarmType_NOSPACE && takesSpace(req), kvcore.ErrNoSpace)
			refuse(a.Alarm == pb.AlarmType_CORRUPT && a.MemberID == 0, kvcore.ErrCorrupt)
		}
	}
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

func (m *Model) alarm(r *pb.AlarmRequest) proto.Message {
	refuse(r.Action == pb.AlarmRequest_GET, kvcore.ErrMalformed)
	a := &pb.AlarmMember{MemberID: r.MemberID, Alarm: r.Alarm}
	i, active := slices.BinarySearchFunc(m.Alarms, a, func(a, b *pb.AlarmMember) int {
		return cmp.Or(cmp.Compare(a.Alarm, b.Alarm), cmp.Compare(a.MemberID, b.MemberID))
	})
	switch lifts := r.Action == pb.AlarmRequest_DEACTIVATE; {
	case r.Alarm == pb.AlarmType_NONE, lifts && !active:
		return m.responseTo(r)
	case lifts:
		m.Alarms = slices.Delete(m.Alarms, i, i+1)
	case !active:
		m.Alarms = slices.Insert(m.Alarms, i, a)
	}
	return &pb.AlarmResponse{Header: m.header(), Alarms: []*pb.AlarmMember{a}}
}
