package quorum

import (
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
)

// raftState is what a scripted member answers.
type raftState struct {
	term, leader uint64
	isSilent     bool
	isLearner    bool
	delay        time.Duration // of its answers
}

// Members around an election that member 2 wins.
var (
	before     = raftState{term: 2, leader: 1}
	leaderless = raftState{term: 3}
	after      = raftState{term: 3, leader: 2}
	slow       = raftState{term: 3, leader: 2, delay: 2 * time.Second}
	dead       = raftState{isSilent: true}
)

// scene is the state of the members 1, 2, … from a time on.
type scene struct {
	from    time.Duration
	members []raftState
}

func at(from time.Duration, members ...raftState) scene { return scene{from, members} }

// scriptedStore plays scenes. The URL of a member is its ID.
type scriptedStore struct {
	clientv3.Cluster
	clientv3.Maintenance
	start  time.Time
	scenes []scene
}

func newScriptedStore(scenes []scene) *clientv3.Client {
	s := &scriptedStore{start: time.Now(), scenes: scenes}
	return &clientv3.Client{Cluster: s, Maintenance: s}
}

func (s *scriptedStore) members() (members []raftState) {
	for _, scene := range s.scenes {
		if time.Since(s.start) >= scene.from {
			members = scene.members
		}
	}
	return members
}

// MemberList needs a member with a leader, as a linearizable request does.
func (s *scriptedStore) MemberList(ctx context.Context, _ ...clientv3.OpOption) (*clientv3.MemberListResponse, error) {
	if !slices.ContainsFunc(s.members(), func(m raftState) bool { return m.leader != 0 }) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	list := &clientv3.MemberListResponse{}
	for i, m := range s.members() {
		url := strconv.Itoa(i + 1)
		list.Members = append(list.Members, &pb.Member{
			ID: uint64(i + 1), Name: "n" + url, IsLearner: m.isLearner,
			ClientURLs: []string{url}, PeerURLs: []string{"http://203.0.113." + url},
		})
	}
	return list, nil
}

func (s *scriptedStore) Status(ctx context.Context, url string) (*clientv3.StatusResponse, error) {
	id, err := strconv.ParseUint(url, 10, 64)
	if err != nil {
		return nil, err
	}
	m := s.members()[id-1]
	if m.isSilent {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	time.Sleep(m.delay)
	return &clientv3.StatusResponse{Header: &pb.ResponseHeader{MemberId: id}, Leader: m.leader, RaftTerm: m.term}, nil
}

// TestQuorumWhileMembersChange: the leader moves away when its machine takes a slot, just as the agent checks the quorum.
// An objection would cost that machine its slot and a back-off. But a member that fails during the check must count.
func TestQuorumWhileMembersChange(t *testing.T) {
	const oneLeft = "without this machine only 1 of 3 members of the store would be healthy; a quorum needs 2"
	const twoLeft = "without this machine only 2 of 4 members of the store would be healthy; a quorum needs 3"
	for name, c := range map[string]struct {
		scenes []scene
		want   []string
	}{
		"no leader for a moment": {
			scenes: []scene{at(0, after, after, leaderless), at(time.Second, after, after, after)},
		},
		"two terms for a moment": {
			scenes: []scene{at(0, after, before, before), at(time.Second, after, after, after)},
		},
		"beside a dead member": {
			scenes: []scene{at(0, after, after, before, leaderless, dead), at(time.Second, after, after, after, after, dead)},
		},
		"a member stays without a leader": {
			scenes: []scene{at(0, after, after, leaderless), at(2*statusTimeout, after, after, after)},
			want:   []string{oneLeft, "n3: has no leader"},
		},
		"members are healthy, but never together": {
			scenes: []scene{at(0, after, after, leaderless), at(time.Second, after, leaderless, after)},
			want:   []string{oneLeft, "n2: has no leader"},
		},
		"a member has a leader only for a moment": {
			scenes: []scene{at(0, after, after, leaderless), at(time.Second, after, after, after), at(1500*time.Millisecond, after, after, leaderless)},
			want:   []string{oneLeft, "n3: has no leader"},
		},
		"a member dies meanwhile": {
			scenes: []scene{at(0, after, after, leaderless), at(time.Second, after, dead, after)},
			want:   []string{oneLeft, "n2: no answer in 5s from 2"},
		},
		"a member dies during the wait for a dead one": {
			scenes: []scene{at(0, after, after, after, after, dead), at(time.Second, after, after, after, dead, dead)},
			want: []string{"without this machine only 2 of 5 members of the store would be healthy; a quorum needs 3",
				"n4: no answer in 5s from 4", "n5: no answer in 5s from 5"},
		},
		"a member dies during the wait for a slow one": {
			scenes: []scene{at(0, after, after, slow), at(time.Second, after, dead, after)},
			want:   []string{oneLeft, "n2: no answer in 5s from 2"},
		},
		"the members are always slow": {
			scenes: []scene{at(0, after, slow, slow)},
		},
		"an election begins during the wait for a dead member": {
			scenes: []scene{
				at(0, before, before, before, before, dead),
				at(statusTimeout, after, after, leaderless, before, dead),
				at(statusTimeout+time.Second, after, after, after, after, dead),
			},
		},
		"a dead learner is promoted meanwhile": {
			scenes: []scene{at(0, after, after, after, raftState{isSilent: true, isLearner: true}), at(time.Second, after, after, after, dead)},
			want:   []string{twoLeft, "n4: no answer in 5s from 4"},
		},
		"a healthy voter is added meanwhile": {
			scenes: []scene{at(0, after, after, leaderless), at(time.Second, after, after, after, after)},
			want:   []string{"the voters of the store have just changed"},
		},
		"a voter is added meanwhile": {
			scenes: []scene{at(0, after, after, leaderless), at(time.Second, after, after, after, dead)},
			want:   []string{twoLeft, "n4: no answer in 5s from 4"},
		},
	} {
		t.Run(name+"/reboot", func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var want []string
				for _, why := range c.want {
					want = append(want, "quorum: "+why)
				}
				expect(t, reasons(t, newScriptedStore(c.scenes), "n1", 0), want...)
			})
		})
		t.Run(name+"/restart", func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), DefaultTimeout)
				defer cancel()
				why, err := (&Guard{Store: newScriptedStore(c.scenes), Unit: "store.service", Stops: "n1", Strict: true}).check(ctx, statusTimeout)
				if err != nil {
					t.Fatal(err)
				}
				expect(t, why, c.want...)
			})
		})
	}
}

// TestQuorumIsLostDuringAnElection: the reason is the latest one, not that of the first round.
func TestQuorumIsLostDuringAnElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newScriptedStore([]scene{at(0, after, after, leaderless), at(time.Second, leaderless, dead, leaderless)})
		expect(t, reasons(t, store, "n1", 0),
			"quorum: no answer, so it blocks: list the members of the store: context deadline exceeded")
	})
}

// TestOldAnswersAllowNothing: the time ends before the members are asked again.
func TestOldAnswersAllowNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), statusTimeout)
		defer cancel()
		store := newScriptedStore([]scene{at(0, after, after, after, after, dead)})
		if why, err := (&Guard{Store: store, Unit: "store.service", Stops: "n1", Strict: true}).check(ctx, statusTimeout); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the reasons are %q, %v; want a timeout", why, err)
		}
	})
}

// fixedView reports the same states of members each time.
type fixedView struct {
	coordv1.UnimplementedMembersServer
	members []*coordv1.MemberView
}

func (v fixedView) Observe(_ *coordv1.ObserveMembersRequest, stream grpc.ServerStreamingServer[coordv1.ObserveMembersResponse]) error {
	return stream.Send(&coordv1.ObserveMembersResponse{Members: v.members})
}

const oneHealthyLeft = "without this machine only 1 of 3 members of the store would be healthy; a quorum needs 2"

// TestFullDiskLeavesNoSpareVoter: without another voter, no majority would have room, and the store would refuse new data.
func TestFullDiskLeavesNoSpareVoter(t *testing.T) {
	expectFirstIsNeeded(t, &coordv1.MemberState{Disk: &coordv1.DiskState{Full: true}}, oneHealthyLeft, "n3: has a full disk")
}

func TestDeletedFilesLeaveNoSpareVoter(t *testing.T) {
	expectFirstIsNeeded(t, &coordv1.MemberState{MissingFiles: []string{"db"}}, oneHealthyLeft, "n3: has lost its data files")
}

func TestBrokenLinkLeavesNoSpareVoter(t *testing.T) {
	expectFirstIsNeeded(t, &coordv1.MemberState{Reaches: map[uint64]bool{1: true, 2: false}},
		"without this machine too few members of the store would reach each other for a quorum")
}

func TestLastCopyDoesNotStop(t *testing.T) {
	gone := &coordv1.MemberView{Id: 1, State: &coordv1.MemberState{MissingFiles: []string{"db"}}}
	store := storeThatReports(t, at(0, after), gone)
	why, err := (&Guard{Store: store, Unit: "store.service", Stops: "n1"}).check(t.Context(), statusTimeout)
	testenv.Must(t, err)
	expect(t, why, "the data files of n1 are gone, and it may have the last copy: see 'coordctl status'")
}

// storeThatReports returns a scripted store that also has coordd's report about a member.
func storeThatReports(t *testing.T, only scene, reported *coordv1.MemberView) *clientv3.Client {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	testenv.Must(t, err)
	server := grpc.NewServer()
	coordv1.RegisterMembersServer(server, fixedView{members: []*coordv1.MemberView{reported}})
	go func() { _ = server.Serve(listener) }() // Stop ends it
	t.Cleanup(server.Stop)
	store, err := clientv3.New(clientv3.Config{Endpoints: []string{listener.Addr().String()}})
	testenv.Must(t, err)
	t.Cleanup(func() { store.Close() })
	scripted := newScriptedStore([]scene{only})
	store.Cluster, store.Maintenance = scripted.Cluster, scripted.Maintenance
	return store
}

// expectFirstIsNeeded checks that n3 may stop while it reports a state, and that n1 may not.
func expectFirstIsNeeded(t *testing.T, third *coordv1.MemberState, reasons ...string) {
	store := storeThatReports(t, at(0, after, after, after), &coordv1.MemberView{Id: 3, State: third})
	for stops, want := range map[string][]string{
		"n1": reasons,
		"n3": nil,
	} {
		why, err := (&Guard{Store: store, Unit: "store.service", Stops: stops, Strict: true}).check(t.Context(), statusTimeout)
		testenv.Must(t, err)
		expect(t, why, want...)
	}
}
