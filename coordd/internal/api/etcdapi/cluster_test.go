package etcdapi

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

// alone configures a member that has no connection to other members.
func alone(c *rpc.Config) {
	c.StrictReconfigCheck, c.MaxLearners = true, 1
	c.ActiveSince = func(uint64) time.Time { return time.Time{} }
}

func TestMembersAreChanged(t *testing.T) {
	r := newHarness(t, alone)
	ctx, cluster := t.Context(), pb.NewClusterClient(r.Conn)
	added, err := cluster.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{"http://B.example:1", "http://a.example:1"}, IsLearner: true})
	if err != nil {
		t.Fatal(err)
	}
	if len(added.Members) != 2 || !added.Member.IsLearner || fmt.Sprint(added.Member.PeerURLs) != "[http://a.example:1 http://b.example:1]" {
		t.Errorf("MemberAdd returned %v", added)
	}
	if h := added.Header; h.ClusterId != apitest.ClusterID || h.MemberId != apitest.MemberID || h.RaftTerm == 0 || h.Revision != 0 {
		t.Errorf("header %v, want all fields but the revision, as in etcd", h)
	}
	id := added.Member.ID
	updated, err := cluster.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: id, PeerURLs: []string{"http://c.example:1"}})
	if err != nil || len(updated.Members) != 2 {
		t.Fatalf("MemberUpdate returned %v, %v; want 2 members", updated, err)
	}
	removed, err := cluster.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: id})
	if err != nil || len(removed.Members) != 1 {
		t.Fatalf("MemberRemove returned %v, %v; want 1 member", removed, err)
	}
	if r.Store.Members()[0].Id != apitest.MemberID || !r.Store.Removed(id) {
		t.Errorf("after MemberRemove, the store has the members %v, removed %t", r.Store.Members(), r.Store.Removed(id))
	}
}

func TestChangesOfMembersAreRefused(t *testing.T) {
	r := newHarness(t, alone)
	ctx, cluster := t.Context(), pb.NewClusterClient(r.Conn)
	learner, err := cluster.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{"http://a.example:1"}, IsLearner: true})
	if err != nil {
		t.Fatal(err)
	}
	add := func(learner bool, urls ...string) error {
		_, err := cluster.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: urls, IsLearner: learner})
		return err
	}
	remove := func(id uint64) error {
		_, err := cluster.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: id})
		return err
	}
	promote := func(id uint64) error {
		_, err := cluster.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: id})
		return err
	}
	update := func(id uint64, urls ...string) error {
		_, err := cluster.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: id, PeerURLs: urls})
		return err
	}
	move := func(id uint64) error {
		_, err := pb.NewMaintenanceClient(r.Conn).MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: id})
		return err
	}
	for name, c := range map[string]struct{ got, want error }{
		"adding without a URL":             {add(false), rpctypes.ErrGRPCMemberBadURLs},
		"adding with an ftp URL":           {add(false, "ftp://a.example:1"), rpctypes.ErrGRPCMemberBadURLs},
		"adding with a URL in use":         {add(false, "http://127.0.0.1:1"), rpctypes.ErrGRPCPeerURLExist},
		"adding a learner above the limit": {add(true, "http://b.example:1"), rpctypes.ErrGRPCTooManyLearners},
		"removing an unknown member":       {remove(99), rpctypes.ErrGRPCMemberNotFound},
		"removing the last voter":          {remove(apitest.MemberID), rpctypes.ErrGRPCMemberNotEnoughStarted},
		"promoting an unknown member":      {promote(99), rpctypes.ErrGRPCMemberNotFound},
		"promoting a voter":                {promote(apitest.MemberID), rpctypes.ErrGRPCMemberNotLearner},
		"promoting a learner that lags":    {promote(learner.Member.ID), rpctypes.ErrGRPCLearnerNotReady},
		"updating an unknown member":       {update(99, "http://b.example:1"), rpctypes.ErrGRPCMemberNotFound},
		"updating to a URL in use":         {update(learner.Member.ID, "http://127.0.0.1:1"), rpctypes.ErrGRPCPeerURLExist},
		"updating without a URL":           {update(apitest.MemberID), rpctypes.ErrGRPCMemberBadURLs},
		"leadership to an unknown member":  {move(99), rpctypes.ErrGRPCBadLeaderTransferee},
		"leadership to a learner":          {move(learner.Member.ID), rpctypes.ErrGRPCBadLeaderTransferee},
		"leadership to the leader":         {move(apitest.MemberID), nil},
	} {
		if status.Convert(c.got).String() != status.Convert(c.want).String() {
			t.Errorf("%s: %v, want %v", name, c.got, c.want)
		}
	}
	if len(r.Store.Members()) != 2 {
		t.Errorf("members %v, want 2: a refused change had an effect", r.Store.Members())
	}
}

// TestOwnRemovalIsForwarded checks that a member asks another member to remove it. If it removed itself, the removal
// could be only on its own disk when it is switched off.
func TestOwnRemovalIsForwarded(t *testing.T) {
	const other = 2
	r := newHarness(t, func(c *rpc.Config) {
		c.Member = func(member uint64) coordpb.PeerClient {
			if member != other {
				t.Errorf("the removal was sent to member %d, want %d", member, other)
			}
			return remover{}
		}
	}, other)
	heartbeat := &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(other)), To: new(uint64(apitest.MemberID)), Term: new(uint64(9))}
	for {
		changed := r.Node.Changed()
		removed, err := r.etcd.removeMember(t.Context(), apitest.MemberID)
		if !errors.Is(err, raftnode.ErrNoLeader) {
			if err != nil || len(removed) != 1 || r.Store.Removed(apitest.MemberID) {
				t.Errorf("removeMember returned %v, %v; want 1 member and no local removal", removed, err)
			}
			return
		}
		if err := r.Node.Step(t.Context(), heartbeat); err != nil {
			t.Fatal(err)
		}
		<-changed
	}
}

// remover is another member that removes this one.
type remover struct{ coordpb.PeerClient }

func (remover) MemberRemove(context.Context, *coordpb.MemberRemoveRequest, ...grpc.CallOption) (*coordpb.MemberRemoveResponse, error) {
	return &coordpb.MemberRemoveResponse{Members: []*coordpb.Member{{Id: 2}}}, nil
}

// TestLastVoterIsNeverRemoved checks that the store refuses to remove the last voter even without
// StrictReconfigCheck.
func TestLastVoterIsNeverRemoved(t *testing.T) {
	r := newHarness(t, func(c *rpc.Config) { alone(c); c.StrictReconfigCheck = false })
	_, err := pb.NewClusterClient(r.Conn).MemberRemove(t.Context(), &pb.MemberRemoveRequest{ID: apitest.MemberID})
	if status.Convert(err).Message() != rpctypes.ErrorDesc(rpctypes.ErrGRPCMemberNotEnoughStarted) {
		t.Errorf("removing the last voter returned %v", err)
	}
	r.Put(t, "k", "v")
}

func TestFollowerDoesNotMoveLeadership(t *testing.T) {
	r := newHarness(t, alone, 1, 2)
	_, err := pb.NewMaintenanceClient(r.Conn).MoveLeader(t.Context(), &pb.MoveLeaderRequest{TargetID: 1})
	if status.Convert(err).String() != status.Convert(rpctypes.ErrGRPCNotLeader).String() {
		t.Errorf("MoveLeader on a follower returned %v", err)
	}
}

// TestStrictReconfiguration checks etcd's rules. Each letter is a member: s is a voter with an old connection, n a
// voter with a new connection, d a voter that is down, u a voter that has never started, and l a learner. The first
// letter is this member.
func TestStrictReconfiguration(t *testing.T) {
	for _, c := range []struct {
		members               string
		addVoter, addLearner  error
		removeSelf, removeTwo error // removes this member, removes the second one
	}{
		{"s", nil, nil, rpctypes.ErrGRPCMemberNotEnoughStarted, nil},
		{"ss", nil, nil, nil, nil},
		{"sn", rpctypes.ErrGRPCUnhealthy, rpctypes.ErrGRPCUnhealthy, rpctypes.ErrGRPCUnhealthy, rpctypes.ErrGRPCUnhealthy},
		{"sss", nil, nil, nil, nil},
		{"ssd", rpctypes.ErrGRPCUnhealthy, rpctypes.ErrGRPCUnhealthy, rpctypes.ErrGRPCUnhealthy, rpctypes.ErrGRPCUnhealthy},
		{"sds", rpctypes.ErrGRPCUnhealthy, rpctypes.ErrGRPCUnhealthy, rpctypes.ErrGRPCUnhealthy, nil},
		{"ssn", rpctypes.ErrGRPCUnhealthy, rpctypes.ErrGRPCUnhealthy, rpctypes.ErrGRPCUnhealthy, rpctypes.ErrGRPCUnhealthy},
		{"su", rpctypes.ErrGRPCMemberNotEnoughStarted, rpctypes.ErrGRPCUnhealthy, rpctypes.ErrGRPCMemberNotEnoughStarted, nil},
		{"suu", rpctypes.ErrGRPCMemberNotEnoughStarted, rpctypes.ErrGRPCUnhealthy, rpctypes.ErrGRPCMemberNotEnoughStarted, rpctypes.ErrGRPCMemberNotEnoughStarted},
		{"sl", nil, nil, rpctypes.ErrGRPCMemberNotEnoughStarted, nil},
		{"sssss", nil, nil, nil, nil},
		{"sssdd", rpctypes.ErrGRPCUnhealthy, rpctypes.ErrGRPCUnhealthy, rpctypes.ErrGRPCUnhealthy, rpctypes.ErrGRPCUnhealthy},
		{"ssssd", nil, nil, nil, nil},
	} {
		r := reconfigurationOf(t, c.members)
		for what, pair := range map[string][2]error{
			"add a voter":       {r.mayAdd(false), c.addVoter},
			"add a learner":     {r.mayAdd(true), c.addLearner},
			"remove itself":     {r.mayRemove(1), c.removeSelf},
			"remove the second": {r.mayRemove(2), c.removeTwo},
		} {
			if len(c.members) == 1 && what == "remove the second" {
				continue
			}
			if !errors.Is(pair[0], pair[1]) {
				t.Errorf("%s: %s: %v, want %v", c.members, what, pair[0], pair[1])
			}
		}
		r.StrictReconfigCheck = false
		if err := r.mayAdd(false); err != nil {
			t.Errorf("%s: without StrictReconfigCheck, adding a voter failed: %v", c.members, err)
		}
	}
}

func reconfigurationOf(t *testing.T, members string) *Services {
	t.Helper()
	store, err := kvcore.Open(backend.NewMemory(), kvcore.Defaults())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	now := time.Now()
	var records []*coordpb.Member
	active := map[uint64]time.Time{}
	for i, kind := range members {
		m := &coordpb.Member{Id: uint64(i + 1), Name: fmt.Sprint(i), IsLearner: kind == 'l'}
		switch kind {
		case 's':
			active[m.Id] = now.Add(-time.Minute)
		case 'n':
			active[m.Id] = now
		case 'u':
			m.Name = ""
		}
		records = append(records, m)
	}
	if err := store.Bootstrap(1, 1, &raftpb.ConfState{}, records); err != nil {
		t.Fatal(err)
	}
	return &Services{Server: &rpc.Server{Config: rpc.Config{
		Store: store, MemberID: 1, StrictReconfigCheck: true, Now: func() time.Time { return now },
		ActiveSince: func(id uint64) time.Time {
			if id == 1 {
				return time.Time{} // a member has no connection to itself
			}
			return active[id]
		},
	}}}
}
