package kvcore

import (
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

// threeMembers returns a store after entry 1 with voters 1 and 2 and learner 3.
func threeMembers(t *testing.T) *Store {
	t.Helper()
	s, err := Open(backend.NewMemory(), Defaults())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	err = s.Bootstrap(1, 1, &raftpb.ConfState{Voters: []uint64{1, 2}, Learners: []uint64{3}}, []*coordpb.Member{
		{Id: 1, Name: "a", PeerUrls: []string{"http://a:1"}},
		{Id: 2, Name: "b", PeerUrls: []string{"http://b:1"}},
		{Id: 3, PeerUrls: []string{"http://c:1"}, IsLearner: true},
	})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestChangesOfMembersAreRefused(t *testing.T) {
	s := threeMembers(t)
	s.ApplyMembership(2, 1, &pb.MemberRemoveRequest{ID: 2}, &raftpb.ConfState{Voters: []uint64{1}, Learners: []uint64{3}})
	add := func(id uint64, url string, learner bool) *coordpb.MemberAddRequest {
		return &coordpb.MemberAddRequest{MaxLearners: 1, Member: &coordpb.Member{Id: id, PeerUrls: []string{url}, IsLearner: learner}}
	}
	for name, c := range map[string]struct {
		req  proto.Message
		want error
	}{
		"add an existing member":          {add(1, "http://d:1", false), ErrMemberExists},
		"add a removed member":            {add(2, "http://d:1", false), ErrMemberRemoved},
		"add with a member's URL":         {add(4, "http://a:1", false), ErrPeerURLExists},
		"add a learner above the limit":   {add(4, "http://d:1", true), ErrTooManyLearners},
		"add a voter":                     {add(4, "http://d:1", false), nil},
		"add with a removed member's URL": {add(4, "http://b:1", false), nil},
		"remove the last voter":           {&pb.MemberRemoveRequest{ID: 1}, ErrLastVoter},
		"remove a removed member":         {&pb.MemberRemoveRequest{ID: 2}, ErrMemberRemoved},
		"remove a learner":                {&pb.MemberRemoveRequest{ID: 3}, nil},
		"remove an unknown member":        {&pb.MemberRemoveRequest{ID: 9}, ErrMemberNotFound},
		"promote a voter":                 {&pb.MemberPromoteRequest{ID: 1}, ErrNotLearner},
		"promote a learner":               {&pb.MemberPromoteRequest{ID: 3}, nil},
		"promote an unknown member":       {&pb.MemberPromoteRequest{ID: 9}, ErrMemberNotFound},
		"promote a removed member":        {&pb.MemberPromoteRequest{ID: 2}, ErrMemberRemoved},
		"a put":                           {&pb.PutRequest{Key: []byte("k")}, ErrMalformed},
		"a member update":                 {&pb.MemberUpdateRequest{ID: 1}, ErrMalformed},
	} {
		if err := s.CheckMembership(3, c.req); !errors.Is(err, c.want) {
			t.Errorf("CheckMembership, %s: %v, want %v", name, err, c.want)
		}
	}
}

func TestChangedReportsMembers(t *testing.T) {
	s := threeMembers(t)
	changed := s.Changed()
	s.Apply(2, 1, []proto.Message{&pb.PutRequest{Key: []byte("k")}})
	select {
	case <-changed:
		t.Error("a put closed the channel of Changed")
	default:
	}
	s.Apply(3, 1, []proto.Message{&pb.MemberUpdateRequest{ID: 3, PeerURLs: []string{"http://d:1"}}})
	<-changed
	if got := s.Members()[2].PeerUrls[0]; got != "http://d:1" {
		t.Errorf("member 3 has the URL %s, want the new one", got)
	}
}

// TestForceRefusesOldChanges checks that Force rejects configuration changes of the
// existing log, and no later ones.
func TestForceRefusesOldChanges(t *testing.T) {
	s := threeMembers(t)
	if err := s.Force(&coordpb.Member{Id: 2, Name: "b", PeerUrls: []string{"http://new:1"}}, 5); err != nil {
		t.Fatal(err)
	}
	if index, _ := s.Applied(); index != 1 {
		t.Errorf("Force changed the applied index to %d, want 1", index)
	}
	s = reopen(t, s)
	members := s.Members()
	if len(members) != 1 || members[0].Id != 2 || members[0].PeerUrls[0] != "http://new:1" || members[0].Name != "b" {
		t.Errorf("members %v, want only 2", members)
	}
	if voters := s.ConfState().Voters; len(voters) != 1 || voters[0] != 2 {
		t.Errorf("voters %v, want only 2", voters)
	}
	if !s.Removed(1) || !s.Removed(3) || s.Removed(2) {
		t.Error("Removed must be true for members 1 and 3, false for 2")
	}
	add := &coordpb.MemberAddRequest{Member: &coordpb.Member{Id: 4, PeerUrls: []string{"http://d:1"}}}
	if err := s.CheckMembership(5, add); !errors.Is(err, ErrForcedAway) {
		t.Errorf("a member change of the old log: %v, want ErrForcedAway", err)
	}
	update := &pb.MemberUpdateRequest{ID: 2, PeerURLs: []string{"http://old:1"}}
	if r := s.Apply(5, 1, []proto.Message{update}); !errors.Is(r[0].Err, ErrForcedAway) {
		t.Errorf("a member update of the old log: %v, want ErrForcedAway", r[0].Err)
	}
	if err := s.CheckMembership(6, add); err != nil {
		t.Errorf("a new member change: %v", err)
	}
}

// TestForceReadmits checks that Force also works on a member that was removed.
func TestForceReadmits(t *testing.T) {
	s := threeMembers(t)
	s.ApplyMembership(2, 1, &pb.MemberRemoveRequest{ID: 2}, &raftpb.ConfState{Voters: []uint64{1}, Learners: []uint64{3}})
	if err := s.Force(&coordpb.Member{Id: 2, PeerUrls: []string{"http://b:1"}}, 2); err != nil {
		t.Fatal(err)
	}
	s = reopen(t, s)
	if s.Removed(2) || len(s.Members()) != 1 || s.Members()[0].Id != 2 {
		t.Errorf("members %v, want only 2", s.Members())
	}
}

// TestRemovedPermanentlyIsOnDisk checks that RemovedPermanently is true only after the removal is
// flushed.
func TestRemovedPermanentlyIsOnDisk(t *testing.T) {
	s := threeMembers(t)
	s.ApplyMembership(2, 1, &pb.MemberRemoveRequest{ID: 2}, &raftpb.ConfState{Voters: []uint64{1}, Learners: []uint64{3}})
	if !s.Removed(2) || s.RemovedPermanently(2) {
		t.Errorf("before a flush: Removed = %v, RemovedPermanently = %v, want true, false", s.Removed(2), s.RemovedPermanently(2))
	}
	if _, err := s.Flush(); err != nil {
		t.Fatal(err)
	}
	if !s.RemovedPermanently(2) || s.RemovedPermanently(1) {
		t.Errorf("after a flush: RemovedPermanently of 2: %v, of 1: %v, want true, false", s.RemovedPermanently(2), s.RemovedPermanently(1))
	}
	if s = reopen(t, s); !s.RemovedPermanently(2) {
		t.Error("RemovedPermanently is false after a restart")
	}
}

// reopen opens the flushed state of a store.
func reopen(t *testing.T, s *Store) *Store {
	t.Helper()
	again, err := Open(s.view.Load().backend, Defaults())
	if err != nil {
		t.Fatal(err)
	}
	return again
}
