package raftnode_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/proto/coordpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

var errRefused = errors.New("refused")

// CheckMembership accepts only requests that change something: a member is added, promoted and
// removed once.
func (m *machine) CheckMembership(_ uint64, req proto.Message) error {
	if m.checking != nil {
		m.checking()
	}
	s := m.state()
	ok := false
	switch r := req.(type) {
	case *coordpb.MemberAddRequest:
		id := r.Member.Id
		ok = !slices.Contains(s.removed, id) && !slices.Contains(s.conf.Voters, id) && !slices.Contains(s.conf.Learners, id)
	case *pb.MemberRemoveRequest:
		ok = slices.Contains(s.conf.Learners, r.ID) || slices.Contains(s.conf.Voters, r.ID) && len(s.conf.Voters) > 1
	case *pb.MemberPromoteRequest:
		ok = slices.Contains(s.conf.Learners, r.ID)
	}
	if !ok {
		return errRefused
	}
	return nil
}

func (m *machine) ApplyMembership(index, term uint64, req proto.Message, cs *raftpb.ConfState) proto.Message {
	m.mu.Lock()
	defer m.mu.Unlock()
	if index != m.now.index+1 {
		panic(fmt.Sprintf("entry %d applied after %d", index, m.now.index))
	}
	m.now.index, m.now.term, m.now.conf = index, term, cs
	if r, ok := req.(*pb.MemberRemoveRequest); ok {
		m.now.removed = append(m.now.removed, r.ID)
	}
	return &pb.MemberListResponse{}
}

func addMember(id uint64, learner bool) *coordpb.MemberAddRequest {
	return &coordpb.MemberAddRequest{Member: &coordpb.Member{Id: id, IsLearner: learner}}
}

// mustChange proposes a change that must succeed.
func mustChange(t *testing.T, m *member, req proto.Message) {
	t.Helper()
	if _, err := m.node.ProposeConfChange(t.Context(), req); err != nil {
		t.Fatalf("%T at member %d: %v", req, m.id, err)
	}
}

// awaitConf waits until a member has applied a configuration of these voters.
func awaitConf(t *testing.T, m *member, voters ...uint64) {
	t.Helper()
	var got []uint64
	for range 1000 {
		if got = m.machine.ConfState().GetVoters(); slices.Equal(got, voters) {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	t.Fatalf("member %d has voters %v, want %v", m.id, got, voters)
}

// writePause is the time between the puts of write. A follower that lags by more than ten entries needs another snapshot.
const writePause = time.Millisecond

// awaitWrite returns at the moment at which write begins a put. Without a wait, the fake clock would not reach it.
func awaitWrite() { time.Sleep(2 * writePause) }

// write puts keys at a member until the test stops it, and counts them. Errors with an unknown
// outcome are not failures.
func write(t *testing.T, m *member, prefix string) (stop func() (acknowledged int)) {
	ctx, cancel := context.WithCancel(t.Context())
	count := 0
	var running sync.WaitGroup
	running.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			time.Sleep(writePause)
			_, err := put(ctx, m, fmt.Sprintf("%s%d", prefix, i))
			switch {
			case err == nil:
				count++
			case ctx.Err() == nil && !errors.Is(err, raftnode.ErrLeaderChanged) && !errors.Is(err, raftnode.ErrTimeout) && !errors.Is(err, raftnode.ErrNoLeader):
				t.Errorf("put at member %d: %v", m.id, err)
				return
			}
		}
	})
	return func() int {
		cancel()
		running.Wait()
		return count
	}
}

// A removed member may be switched off after the acknowledgement. A restart must not need its vote.
func TestChangeIsDurableWhenAcknowledged(t *testing.T) {
	withNetwork(t, 1, func(t *testing.T, n *network) {
		m := n.leader()
		flush := make(chan struct{})
		m.machine.mu.Lock()
		m.machine.flushing = func() { <-flush }
		m.machine.mu.Unlock()
		done := make(chan error, 2)
		for range 2 { // the second request is rejected, because the member exists
			go func() {
				_, err := m.node.ProposeConfChange(t.Context(), addMember(2, true))
				done <- err
			}()
		}
		time.Sleep(time.Minute)
		if len(done) > 0 {
			t.Error("a change was acknowledged before the store had it on disk")
		}
		close(flush)
		if first, second := <-done, <-done; first != nil && second != nil {
			t.Errorf("both requests failed after the flush: %v, %v", first, second)
		}
	})
}

// TestMemberComesAndGoes: a member is added as a learner and promoted, and another one is removed.
// Followers get the requests while others write.
func TestMemberComesAndGoes(t *testing.T) {
	withNetwork(t, 3, func(t *testing.T, n *network) {
		leader := n.leader()
		follower, other := n.members[leader.id%3+1], n.members[(leader.id+1)%3+1]
		stop := write(t, leader, "w")
		defer stop()
		awaitWrite()
		mustChange(t, follower, addMember(4, true))
		joined := n.join(4)
		if err := retry(t, func() error { return joined.node.ReadIndex(t.Context()) }); err != nil {
			t.Fatal(err)
		}
		if !joined.node.Status().Learner {
			t.Error("the new member is not a learner")
		}
		awaitWrite()
		mustChange(t, follower, &pb.MemberPromoteRequest{ID: 4})
		awaitConf(t, joined, 1, 2, 3, 4)
		if joined.node.Status().Learner {
			t.Error("the promoted member is still a learner")
		}
		awaitWrite()
		mustChange(t, follower, &pb.MemberRemoveRequest{ID: other.id})
		n.stop(other)
		if count := stop(); count == 0 {
			t.Error("no put succeeded during the membership changes")
		}
		want := leader.machine.state().keys
		for _, m := range []*member{leader, follower, joined} {
			if err := m.node.ReadIndex(t.Context()); err != nil {
				t.Fatal(err)
			}
			// The interrupted put may be applied later.
			if got := m.machine.state().keys; len(got) < len(want) || !slices.Equal(got[:len(want)], want) {
				t.Errorf("member %d has %d keys, the leader had %d", m.id, len(got), len(want))
			}
		}
	})
}

// Many members request changes at once. Raft drops most of them while one is in progress, but each
// one must succeed once.
func TestChangesAtOnce(t *testing.T) {
	withNetwork(t, 3, func(t *testing.T, n *network) {
		n.leader()
		var asking sync.WaitGroup
		for id := uint64(10); id < 16; id++ {
			for _, m := range n.members {
				asking.Go(func() {
					_, err := m.node.ProposeConfChange(t.Context(), addMember(id, true))
					if err != nil && !errors.Is(err, errRefused) {
						t.Errorf("add %d at member %d: %v", id, m.id, err)
					}
				})
			}
		}
		asking.Wait()
		for _, m := range n.members {
			if err := m.node.ReadIndex(t.Context()); err != nil {
				t.Fatal(err)
			}
			if got := m.machine.ConfState().GetLearners(); len(got) != 6 {
				t.Errorf("member %d has learners %v, want six", m.id, got)
			}
		}
	})
}

func TestRefusedChangeHasNoEffect(t *testing.T) {
	withNetwork(t, 1, func(t *testing.T, n *network) {
		m := n.leader()
		if _, err := m.node.ProposeConfChange(t.Context(), &pb.MemberRemoveRequest{ID: 1}); !errors.Is(err, errRefused) {
			t.Errorf("removing the last voter: %v, want the error of the state machine", err)
		}
		if _, err := m.node.ProposeConfChange(t.Context(), &pb.PutRequest{}); err == nil {
			t.Error("ProposeConfChange accepts a put")
		}
		mustPut(t, m, "after")
	})
}

// A leader removes itself: the others elect a new leader and lose no data.
func TestLeaderRemovesItself(t *testing.T) {
	withNetwork(t, 3, func(t *testing.T, n *network) {
		old := n.leader()
		mustPut(t, old, "before")
		mustChange(t, old, &pb.MemberRemoveRequest{ID: old.id})
		next := n.leader(old.id)
		n.stop(old)
		mustPut(t, next, "after")
		if keys := next.machine.state().keys; !slices.Equal(keys, []string{"before", "after"}) {
			t.Errorf("the new leader has keys %q, want before and after", keys)
		}
		if voters := next.machine.ConfState().GetVoters(); slices.Contains(voters, old.id) || len(voters) != 2 {
			t.Errorf("voters %v, want two without %d", voters, old.id)
		}
	})
}

// A member was disconnected while it was removed. After it reconnects, it does not disturb the
// others, and can neither read nor write.
func TestMemberRemovedWhileCutOff(t *testing.T) {
	withNetwork(t, 3, func(t *testing.T, n *network) {
		leader := n.leader()
		gone := n.members[leader.id%3+1]
		n.setCut(gone.id, true)
		mustChange(t, leader, &pb.MemberRemoveRequest{ID: gone.id})
		term := leader.node.Status().Term
		n.setCut(gone.id, false)
		if _, err := put(t.Context(), gone, "never"); err == nil {
			t.Error("a put at a removed member succeeded")
		}
		if now := leader.node.Status(); now.Term != term || !now.IsLeader() {
			t.Errorf("term %d and leader %d after the removed member reconnected, want %d and %d", now.Term, now.Leader, term, leader.id)
		}
	})
}

// A membership change survives a crash together with the entries before it.
func TestChangesAreReplayed(t *testing.T) {
	withNetwork(t, 1, func(t *testing.T, n *network) {
		m := n.leader()
		for round := range uint64(4) {
			mustPut(t, m, fmt.Sprint(round))
			mustChange(t, m, addMember(10+round, true))
			n.stop(m)
			m.machine.crash()
			m.fs.Crash(round)
			n.start(m)
			if err := m.node.ReadIndex(t.Context()); err != nil {
				t.Fatal(err)
			}
			if got := m.machine.ConfState().GetLearners(); len(got) != int(round)+1 {
				t.Fatalf("learners %v after %d were added", got, round+1)
			}
		}
	})
}

func TestLeadershipMoves(t *testing.T) {
	withNetwork(t, 3, func(t *testing.T, n *network) {
		for range 5 {
			old := n.leader()
			to := n.members[old.id%3+1]
			asked := n.members[(old.id+1)%3+1] // neither the old nor the new leader
			stop := write(t, old, fmt.Sprint(old.node.Status().Term, "/"))
			awaitWrite()
			if err := asked.node.TransferLeader(t.Context(), to.id); err != nil {
				t.Fatal(err)
			}
			if now := n.leader(); now != to {
				t.Fatalf("member %d leads after the transfer, want %d", now.id, to.id)
			}
			stop()
		}
		leader := n.leader()
		if err := leader.node.TransferLeader(t.Context(), leader.id); err != nil {
			t.Errorf("moving leadership to the leader: %v", err)
		}
		n.setCut(leader.id%3+1, true)
		if err := leader.node.TransferLeader(t.Context(), leader.id%3+1); !errors.Is(err, raftnode.ErrTransferFailed) {
			t.Errorf("moving leadership to a disconnected member: %v, want ErrTransferFailed", err)
		}
		mustPut(t, leader, "after")
	})
}

func TestOnlyTheLeaderHasProgress(t *testing.T) {
	withNetwork(t, 3, func(t *testing.T, n *network) {
		leader := n.leader()
		mustPut(t, leader, "k")
		all, err := leader.node.Progress(t.Context())
		if err != nil || len(all) != 3 || all[leader.id].Match < 3 {
			t.Errorf("progress %v, %v: want three members and the leader at its last entry", all, err)
		}
		if _, err := n.members[leader.id%3+1].node.Progress(t.Context()); !errors.Is(err, raftnode.ErrNotLeader) {
			t.Errorf("progress at a follower: %v, want ErrNotLeader", err)
		}
	})
}

// A snapshot brings its configuration at once. An older change that is applied after it could turn
// a voter into a learner, and give a quorum to too few voters.
func TestChangeOlderThanASnapshotHasNoEffect(t *testing.T) {
	for name, at := range map[string]func(m *machine, snapshot func()){
		"before the applier checks it": func(_ *machine, snapshot func()) { snapshot() },
		"while the applier checks it":  func(m *machine, snapshot func()) { m.checking = snapshot },
	} {
		t.Run(name, func(t *testing.T) {
			m := newMember(t, 1, newMachine(1, 2, 3), wal.Position{Index: 1, Term: 1})
			node, _, out := lone(t, m.fs, m.machine)
			say := func(m *raftpb.Message) {
				m.From, m.To = new(uint64(2)), new(uint64(1))
				if err := node.Step(t.Context(), m); err != nil {
					t.Fatal(err)
				}
				node.Loop()
			}
			say(&raftpb.Message{
				Type: raftpb.MsgApp.Enum(), Term: new(uint64(2)), Index: new(uint64(1)), LogTerm: new(uint64(1)), Commit: new(uint64(2)),
				Entries: []*raftpb.Entry{learnerAdded(t, 2, 4)},
			})
			node.WriteLog()
			node.Loop()
			at(m.machine, func() {
				snapshot := snapshotOf(2, 100, 2, 1)
				snapshot.Snapshot.Metadata.ConfState.Voters = []uint64{1, 2, 3, 4}
				node.BeginSnapshot(snapshot)
				node.Loop()
			})
			for node.Due().Loop || node.Due().Log || node.Due().Apply {
				node.Apply()
				node.Loop()
				node.WriteLog()
			}
			for range 25 { // an election timeout is less than 20
				if node.Status().Term == 2 {
					node.Tick()
					node.WriteLog()
				}
			}
			say(&raftpb.Message{Type: raftpb.MsgVoteResp.Enum(), Term: new(uint64(3))})
			if asked := out.count(raftpb.MsgVote); asked != 3 || node.Status().IsLeader() {
				t.Errorf("one of four voters sent %d vote requests, want 3; it leads with two votes: %v", asked, node.Status().IsLeader())
			}
		})
	}
}

// learnerAdded is an entry of term 2.
func learnerAdded(t *testing.T, index, learner uint64) *raftpb.Entry {
	t.Helper()
	context, err := coordpb.AppendBatch(nil, 7, 1, []proto.Message{addMember(learner, true)})
	if err != nil {
		t.Fatal(err)
	}
	data, err := proto.Marshal(&raftpb.ConfChange{Type: raftpb.ConfChangeAddLearnerNode.Enum(), NodeId: &learner, Context: context})
	if err != nil {
		t.Fatal(err)
	}
	return &raftpb.Entry{Type: raftpb.EntryConfChange.Enum(), Index: &index, Term: new(uint64(2)), Data: data}
}
