package raftnode_test

import (
	"log/slog"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
)

const (
	electionTicks = 10
	// electionTimeout is how many ticks remain for a member that heard the leader and then ticked in the
	// same tick of the cluster.
	electionTimeout = electionTicks - 1
)

// clockwork is a cluster with a simulated clock: only the test advances time.
type clockwork struct {
	t     *testing.T
	now   time.Time
	nodes []*raftnode.Stepped // by id, from 1
	down  map[uint64]bool     // neither send nor receive nor tick
	deaf  uint64              // this member receives nothing
	lost  sent                // messages to members that have no node
	beats int                 // heartbeats that were sent
	acks  int                 // the same for MsgAppResp
}

func newClockwork(t *testing.T, size uint64, preVote bool) *clockwork {
	c := &clockwork{t: t, now: time.Unix(1_000_000, 0), down: map[uint64]bool{}}
	var voters []uint64
	for id := range size {
		voters = append(voters, id+1)
	}
	for _, id := range voters {
		m := newMember(t, id, newMachine(voters...), wal.Position{Index: 1, Term: 1})
		log, recovered, err := smallLog.Open(m.fs, "wal")
		if err != nil {
			t.Fatal(err)
		}
		node, err := raftnode.StartStepped(raftnode.Config{
			ID: id, Tick: time.Second, ElectionTicks: electionTicks, PreVote: preVote, RequestTimeout: time.Hour,
			CatchUpBytes: 1 << 20, CatchUpEntries: 10, CompactLimit: 1000, Now: func() time.Time { return c.now },
			Log: log, Recovered: recovered, StateMachine: m.machine, Transport: wire{c, id},
			Fatal: func(err error) { t.Error(err) }, Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { node.Stop(); log.Close() })
		c.nodes = append(c.nodes, node)
	}
	return c
}

type wire struct {
	*clockwork
	from uint64
}

func (w wire) Send(msgs []*raftpb.Message) {
	for _, m := range msgs {
		if m.GetType() == raftpb.MsgHeartbeat {
			w.beats++
		}
		if m.GetType() == raftpb.MsgAppResp {
			w.acks++
		}
		if int(m.GetTo()) > len(w.nodes) {
			w.lost = append(w.lost, m)
		} else if !w.down[w.from] && !w.down[m.GetTo()] && m.GetTo() != w.deaf {
			if err := w.nodes[m.GetTo()-1].Step(w.t.Context(), proto.CloneOf(m)); err != nil {
				w.t.Error(err)
			}
		}
	}
}

func (w wire) ActiveSince(uint64) time.Time { return time.Unix(0, 0) }

// tick advances the clock by one tick, for one member after the other.
func (c *clockwork) tick() {
	c.now = c.now.Add(time.Second)
	for i, n := range c.nodes {
		if !c.down[uint64(i+1)] {
			n.Tick()
			c.settle()
		}
	}
}

func (c *clockwork) settle() {
	for busy := true; busy; {
		busy = false
		for _, n := range c.nodes {
			if due := n.Due(); due.Loop || due.Log || due.Apply {
				n.Loop()
				n.WriteLog()
				n.Apply()
				busy = true
			}
		}
	}
}

// lead returns the leader of the newest term and the number of ticks until it led.
func (c *clockwork) lead() (leader uint64, ticks int) {
	c.t.Helper()
	for ; ticks < 10*electionTicks; ticks++ {
		for i, n := range c.nodes {
			if !c.down[uint64(i+1)] && n.Status().IsLeader() {
				return uint64(i + 1), ticks
			}
		}
		c.tick()
	}
	c.t.Fatalf("the cluster has no leader after %d ticks", ticks)
	return 0, 0
}

// fall stops a member. If its process has ended, fall also reports that to the others.
func (c *clockwork) fall(id uint64, ended bool) {
	c.down[id] = true
	for i, n := range c.nodes {
		if ended && !c.down[uint64(i+1)] {
			n.ReportGone(id)
		}
	}
	c.settle()
}

func TestLeaderWhoseProcessHasEndedIsReplacedAtOnce(t *testing.T) {
	for range 10 { // raft's own timeouts are random
		c := newClockwork(t, 3, true)
		leader, _ := c.lead()
		c.fall(leader, true)
		if _, ticks := c.lead(); ticks != 0 {
			t.Fatalf("a new leader after %d ticks, want 0", ticks)
		}
	}
}

func TestSilentLeaderIsReplacedAfterOneElectionTimeout(t *testing.T) {
	for range 10 {
		c := newClockwork(t, 3, true)
		leader, _ := c.lead()
		c.fall(leader, false)
		if _, ticks := c.lead(); ticks < electionTimeout || ticks > electionTicks+1 {
			t.Fatalf("a new leader after %d ticks, want %d to %d", ticks, electionTimeout, electionTicks+1)
		}
	}
}

// The fault may begin at any time between two of raft's own checks for a quorum.
func TestLeaderThatCannotReceiveIsReplacedAfterTwoElectionTimeouts(t *testing.T) {
	for offset := range electionTicks {
		c := newClockwork(t, 3, true)
		leader, _ := c.lead()
		for range electionTicks + offset {
			c.tick()
		}
		c.deaf = leader
		for range 2*electionTicks + 2 {
			if _, err := c.nodes[leader-1].BeginPropose(t.Context(), &pb.PutRequest{Key: []byte("k")}); err != nil {
				t.Fatal(err)
			}
			c.tick()
		}
		if now := c.nodes[leader%3].Status().Leader; now == leader || now == 0 {
			t.Errorf("offset %d: the others follow member %d, want the successor of %d", offset, now, leader)
		}
	}
}

// A quorum is enough for a leader, and so are responses that are lost for less than an election timeout.
func TestLeaderThatAQuorumAnswersStays(t *testing.T) {
	c := newClockwork(t, 5, true)
	leader, _ := c.lead()
	term := c.nodes[leader-1].Status().Term
	c.down[leader%5+1], c.down[(leader+1)%5+1] = true, true
	for tick := range 10 * electionTicks {
		if c.deaf = leader; tick%(electionTicks-1) == 0 {
			c.deaf = 0
		}
		before := c.beats
		if c.tick(); c.beats == before {
			t.Fatalf("tick %d: the leader sent no heartbeat", tick)
		}
	}
	if s := c.nodes[leader-1].Status(); !s.IsLeader() || s.Term != term {
		t.Errorf("member %d leads term %d, want member %d and term %d", s.Leader, s.Term, leader, term)
	}
}

// The voter with the first turn may fail together with the leader. Then the second turn must succeed.
func TestSecondTurnSucceeds(t *testing.T) {
	for range 10 {
		c := newClockwork(t, 5, true)
		leader, _ := c.lead()
		c.down[leader%5+1] = true
		c.fall(leader, true)
		if _, ticks := c.lead(); ticks != 3 {
			t.Fatalf("a new leader after %d ticks, want 3", ticks)
		}
	}
}

// The voter with the first turn may notice the leader's end before the others, which ignore its first request.
func TestSuccessorRepeatsItsPreVote(t *testing.T) {
	for _, size := range []uint64{3, 5} {
		c := newClockwork(t, size, true)
		leader, _ := c.lead()
		successor := c.nodes[leader%size]
		c.down[leader] = true
		successor.ReportGone(leader)
		c.settle()
		c.fall(leader, true)
		if successor.Status().IsLeader() {
			t.Fatalf("%d voters: members that had a leader have answered a pre-vote", size)
		}
		successor.RepeatPreVote()
		c.settle()
		if !successor.Status().IsLeader() {
			t.Errorf("%d voters: the successor does not lead before its next tick", size)
		}
	}
}

// Between distant members, or with slow disks, the repetitions come in the middle of the election.
func TestRepeatedPreVoteDisturbsNoElection(t *testing.T) {
	for _, size := range []uint64{3, 5} {
		c := newClockwork(t, size, true)
		leader, _ := c.lead()
		term, successor := c.nodes[leader-1].Status().Term, leader%size+1
		c.down[leader] = true
		others := slices.Delete(slices.Clone(c.nodes), int(leader-1), int(leader))
		for _, n := range others {
			n.ReportGone(leader)
		}
		for range 10 {
			for _, n := range others {
				n.RepeatPreVote()
				n.Loop()
				n.WriteLog()
			}
		}
		c.settle()
		for _, n := range others {
			if s := n.Status(); s.Term != term+1 || s.Leader != successor {
				t.Errorf("%d voters: member %d is in term %d with leader %d, want %d and %d", size, s.ID, s.Term, s.Leader, term+1, successor)
			}
		}
	}
}

// If a minority wrongly believes that the leader's process has ended, the leader stays leader.
func TestFalseReportDoesNotDeposeTheLeader(t *testing.T) {
	for _, test := range []struct {
		size     uint64
		mistaken []uint64 // by their turns, from 0
	}{{3, []uint64{0}}, {3, []uint64{1}}, {5, []uint64{0}}, {5, []uint64{0, 1}}, {5, []uint64{2, 3}}} {
		c := newClockwork(t, test.size, true)
		leader, _ := c.lead()
		term := c.nodes[leader-1].Status().Term
		for range 3 * electionTicks {
			for _, turn := range test.mistaken {
				c.nodes[(leader+turn)%test.size].ReportGone(leader)
			}
			c.settle()
			for _, n := range c.nodes {
				n.RepeatPreVote()
			}
			c.settle()
			c.tick()
		}
		for _, n := range c.nodes {
			if s := n.Status(); s.Term != term || s.Leader != leader {
				t.Errorf("%+v: member %d is in term %d with leader %d, want %d and %d", test, s.ID, s.Term, s.Leader, term, leader)
			}
		}
	}
}

// Without pre-votes, a campaign disturbs the other members.
func TestNoEarlyElectionWithoutPreVotes(t *testing.T) {
	c := newClockwork(t, 3, false)
	leader, _ := c.lead()
	c.fall(leader, true)
	if _, ticks := c.lead(); ticks < electionTimeout {
		t.Errorf("a new leader after %d ticks, before the election timeout of %d", ticks, electionTimeout)
	}
}

// A learner never campaigns, so it must give up a silent leader itself. Its requests then wait for the next one.
func TestLearnerForgetsSilentLeader(t *testing.T) {
	m := newMember(t, 1, newMachine(2, 3), wal.Position{Index: 1, Term: 1})
	m.machine.now.conf.Learners = []uint64{1}
	node, log, _ := lone(t, m.fs, m.machine)
	defer log.Close()
	if err := node.Step(t.Context(), &raftpb.Message{
		Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(2)), To: new(uint64(1)), Term: new(uint64(2)),
	}); err != nil {
		t.Fatal(err)
	}
	node.Loop()
	if leader := node.Status().Leader; leader != 2 {
		t.Fatalf("the learner follows member %d, want 2", leader)
	}
	for range electionTicks {
		node.Tick()
	}
	if leader := node.Status().Leader; leader != 0 {
		t.Errorf("the learner still follows the silent member %d", leader)
	}
}

// With three voters, the leader answers a follower without asking the third one. With five it asks.
func TestFollowerThatReadsConfirmsTheLeader(t *testing.T) {
	for size, asks := range map[uint64]bool{2: false, 3: false, 5: true} {
		c := newClockwork(t, size, true)
		leader, _ := c.lead()
		c.settle()
		follower := leader%size + 1
		before := c.beats
		begun, err := c.nodes[follower-1].BeginRead()
		if err != nil {
			t.Fatal(err)
		}
		c.settle()
		if len(begun) == 0 {
			t.Errorf("%d voters: the follower got no answer", size)
		}
		if asked := c.beats > before; asked != asks {
			t.Errorf("%d voters: the leader asked others before it answered: %v", size, asked)
		}
	}
}
