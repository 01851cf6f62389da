package restore

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/membershippb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/kvcore/lease"
	"github.com/coordd/coordd/proto/coordpb"
)

// replayer applies entries of etcd's log to a store, as a member of etcd would that starts on
// these data: a request that etcd refuses has no effect here either. Where the patch versions of a
// release differ, it follows the latest.
type replayer struct {
	store        *kvcore.Store // with IgnoreAlarms
	release      kvcore.Release
	maxLearners  uint32
	restrictions restrictions
	refused      []uint64 // learners beyond maxLearners
}

// newReplayer continues a store that a cluster of this release has written.
func newReplayer(store *kvcore.Store, release kvcore.Release, maxLearners uint32) *replayer {
	return &replayer{store: store, release: release, maxLearners: maxLearners, restrictions: startRestrictions(store.Alarms())}
}

// apply fails if it does not know what etcd would do.
func (p *replayer) apply(e *raftpb.Entry) error {
	store := p.store
	var request proto.Message
	var err error
	switch e.GetType() {
	case raftpb.EntryNormal:
		request, err = p.translate(e)
	case raftpb.EntryConfChange:
		request, err = p.translateChange(e.GetData())
	default:
		err = fmt.Errorf("its type %v is unknown", e.GetType())
	}
	if err == nil {
		err = p.checkRefused(request)
	}
	if err != nil {
		return fmt.Errorf("restore: entry %d of etcd's log: %w", e.GetIndex(), err)
	}
	switch r := request.(type) {
	case nil:
		store.Apply(e.GetIndex(), e.GetTerm(), nil)
	case *pb.AlarmRequest:
		before := store.Alarms()
		store.Apply(e.GetIndex(), e.GetTerm(), []proto.Message{request})
		p.restrictions = p.restrictions.next(p.release, before, store.Alarms())
	case *coordpb.MemberAddRequest, *pb.MemberRemoveRequest, *pb.MemberPromoteRequest:
		if err := store.CheckMembership(e.GetIndex(), request); err != nil {
			if add, ok := r.(*coordpb.MemberAddRequest); ok && errors.Is(err, kvcore.ErrTooManyLearners) {
				p.refused = append(p.refused, add.Member.Id)
			}
			store.Apply(e.GetIndex(), e.GetTerm(), nil)
			break
		}
		store.ApplyMembership(e.GetIndex(), e.GetTerm(), request, reconfigure(store, request))
	default:
		store.Apply(e.GetIndex(), e.GetTerm(), []proto.Message{request})
	}
	return nil
}

// checkRefused fails if a learner that was refused has started or was promoted: then etcd had a
// higher limit.
func (p *replayer) checkRefused(request proto.Message) error {
	var id uint64
	switch r := request.(type) {
	case *coordpb.MemberPublishRequest:
		id = r.Id
	case *pb.MemberPromoteRequest:
		id = r.ID
	}
	if slices.Contains(p.refused, id) {
		return fmt.Errorf("etcd had more than %d learners: give its --max-learners to this command too", p.maxLearners)
	}
	return nil
}

// reconfigure returns the Raft configuration after a membership change.
func reconfigure(store *kvcore.Store, request proto.Message) *raftpb.ConfState {
	without := func(id uint64) []*coordpb.Member {
		return slices.DeleteFunc(membersOf(store), func(m *coordpb.Member) bool { return m.Id == id })
	}
	var members []*coordpb.Member
	switch r := request.(type) {
	case *coordpb.MemberAddRequest:
		members = append(membersOf(store), r.Member)
	case *pb.MemberRemoveRequest:
		members = without(r.ID)
	case *pb.MemberPromoteRequest:
		members = append(without(r.ID), &coordpb.Member{Id: r.ID})
	}
	return member.ConfState(members)
}

// membersOf returns the members. If there is a Raft configuration, it decides which members are
// learners: etcd before 3.7 loses this mark in a member's record when the member's URLs change.
func membersOf(store *kvcore.Store) []*coordpb.Member {
	cs, members := store.ConfState(), store.Members()
	for i, m := range members {
		learner := slices.Contains(cs.GetLearners(), m.Id)
		if m.IsLearner != learner && (learner || slices.Contains(cs.GetVoters(), m.Id)) {
			members[i] = proto.CloneOf(m)
			members[i].IsLearner = learner
		}
	}
	return members
}

// translate returns the command with the same effect as an entry of etcd, nil if the entry changes
// nothing.
func (p *replayer) translate(e *raftpb.Entry) (proto.Message, error) {
	if len(e.GetData()) == 0 { // a leader's first entry
		return nil, nil
	}
	if path, value, ok := parseV2(e.GetData()); ok {
		return p.translateV2(path, value)
	}
	var entry pb.InternalRaftRequest
	if err := proto.Unmarshal(e.GetData(), &entry); err != nil {
		return nil, err
	}
	if len(entry.ProtoReflect().GetUnknown()) > 0 {
		return nil, errors.New("it holds a request that etcd 3.7 does not have")
	}
	var request proto.Message
	entry.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if field.Message() != nil && field.Name() != "header" {
			request = v.Message().Interface()
		}
		return true
	})
	if p.restrictions.refuse(request) {
		return nil, nil
	}
	users := p.store.Auth()
	switch r := request.(type) {
	case *membershippb.ClusterVersionSetRequest:
		p.follow(r.GetVer())
		return nil, nil
	case nil, *pb.RangeRequest, *pb.InternalAuthenticateRequest, *pb.AuthStatusRequest,
		*pb.AuthUserGetRequest, *pb.AuthUserListRequest, *pb.AuthRoleGetRequest, *pb.AuthRoleListRequest,
		*membershippb.DowngradeInfoSetRequest, *pb.DowngradeVersionTestRequest:
		return nil, nil
	case *membershippb.ClusterMemberAttrSetRequest:
		a := r.GetMemberAttributes()
		return &coordpb.MemberPublishRequest{Id: r.GetMember_ID(), Name: a.GetName(), ClientUrls: a.GetClientUrls()}, nil
	case *pb.LeaseCheckpointRequest:
		checkpoint := &coordpb.LeaseCheckpointRequest{Term: e.GetTerm()}
		for _, c := range r.GetCheckpoints() {
			checkpoint.Checkpoints = append(checkpoint.Checkpoints, &coordpb.LeaseCheckpoint{Id: c.GetID(), RemainingTtlSeconds: c.GetRemaining_TTL()})
		}
		return checkpoint, nil
	case *pb.CompactionRequest, *pb.AlarmRequest: // etcd checks no user here
		return r, nil
	case *pb.LeaseGrantRequest: // nor here
		return coordpb.OnBehalf(auth.Root, users.Revision(), r)
	case *pb.LeaseRevokeRequest: // nor here if the lease has no keys
		if len(p.store.Leases().Keys(lease.ID(r.ID))) == 0 {
			return coordpb.OnBehalf(auth.Root, users.Revision(), r)
		}
	case *pb.AuthUserAddRequest, *pb.AuthUserChangePasswordRequest:
		if r.(interface{ GetPassword() string }).GetPassword() != "" {
			return nil, errors.New("it holds a password that is not hashed, as those of etcd before 3.5")
		}
	}
	if p.restrictions.unchecked {
		return coordpb.OnBehalf(auth.Root, users.Revision(), request)
	}
	return coordpb.OnBehalf(entry.GetHeader().GetUsername(), entry.GetHeader().GetAuthRevision(), request)
}

// follow changes the release with the version of the cluster.
func (p *replayer) follow(version string) {
	if release, err := kvcore.ParseRelease(version); err == nil { // a new cluster has 3.0.0 for a moment
		p.release = release
	}
}

// loggedMember describes a member in etcd's log.
type loggedMember struct {
	ID         uint64   `json:"id"`
	PeerURLs   []string `json:"peerURLs"`
	IsLearner  bool     `json:"isLearner"`
	Name       string   `json:"name"`
	ClientURLs []string `json:"clientURLs"`
	IsPromote  bool     `json:"isPromote"`
}

// translateChange returns the command for a membership change.
func (p *replayer) translateChange(data []byte) (proto.Message, error) {
	var change raftpb.ConfChange
	if err := proto.Unmarshal(data, &change); err != nil {
		return nil, err
	}
	if change.GetType() == raftpb.ConfChangeRemoveNode {
		return &pb.MemberRemoveRequest{ID: change.GetNodeId()}, nil
	}
	var m loggedMember
	if err := json.Unmarshal(change.GetContext(), &m); err != nil {
		return nil, fmt.Errorf("member %x: %w", change.GetNodeId(), err)
	}
	switch {
	case change.GetType() == raftpb.ConfChangeUpdateNode:
		return &pb.MemberUpdateRequest{ID: m.ID, PeerURLs: m.PeerURLs}, nil
	case m.IsPromote:
		return &pb.MemberPromoteRequest{ID: m.ID}, nil
	}
	return &coordpb.MemberAddRequest{MaxLearners: p.maxLearners, Member: &coordpb.Member{
		Id: m.ID, Name: m.Name, PeerUrls: m.PeerURLs, ClientUrls: m.ClientURLs, IsLearner: m.IsLearner,
	}}, nil
}

// parseV2 reads a request to etcd's v2 store. Members of etcd 3.5 publish their names with
// such requests. Only these requests have a field 2, the method.
func parseV2(data []byte) (path, value string, ok bool) {
	fields := map[protowire.Number][]byte{}
	err := coordpb.EachField(data, func(f coordpb.Field) { fields[f.Number] = f.Bytes })
	return string(fields[3]), string(fields[4]), err == nil && fields[2] != nil
}

// translateV2 returns the command for a request to the v2 store, nil unless the request publishes a
// member's name.
func (p *replayer) translateV2(path, value string) (proto.Message, error) {
	if path == "/0/version" {
		p.follow(value)
	}
	name, ok := strings.CutPrefix(path, "/0/members/")
	id, isAttributes := strings.CutSuffix(name, "/attributes")
	if !ok || !isAttributes {
		return nil, nil
	}
	member, err := strconv.ParseUint(id, 16, 64)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	var m loggedMember
	if err := json.Unmarshal([]byte(value), &m); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return &coordpb.MemberPublishRequest{Id: member, Name: m.Name, ClientUrls: m.ClientURLs}, nil
}
