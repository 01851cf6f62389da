package raftnode_test

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
)

// soleLeader returns a cluster of one whose leader has committed no entry.
func soleLeader(t *testing.T) (*clockwork, *raftnode.Stepped) {
	c := newClockwork(t, 1, true)
	n := c.nodes[0]
	for n.Loop(); !n.Status().IsLeader() && n.Due().Log; n.Loop() {
		n.WriteLog()
	}
	if !n.Status().IsLeader() {
		t.Fatal("the only member does not lead")
	}
	return c, n
}

func reads(t *testing.T, n *raftnode.Stepped) (atOnce bool) {
	t.Helper()
	begun, err := n.BeginRead()
	if err != nil {
		t.Fatal(err)
	}
	return len(begun) > 0
}

// The only voter need not ask others after it has applied the entries of earlier terms. An earlier
// process may have acknowledged those.
func TestSoleVoterReadsWhatWasAcknowledged(t *testing.T) {
	c, n := soleLeader(t)
	if reads(t, n) {
		t.Error("the only voter reads before it has applied its log")
	}
	c.settle()
	if !reads(t, n) {
		t.Error("a read of the only voter waits")
	}
	n.Stop()
	if _, err := n.BeginRead(); err == nil {
		t.Error("a stopped member accepts a read")
	}
}

// Raft hands out a limited number of bytes until it learns that they are applied. That report must
// not wait for a tick.
func TestManyBytesAreAppliedWithoutATick(t *testing.T) {
	c, n := soleLeader(t)
	c.settle()
	var last raftnode.Pending
	for range 40 {
		var err error
		if last, err = n.BeginPropose(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 1<<20)}); err != nil {
			t.Fatal(err)
		}
	}
	c.settle()
	if len(last) == 0 {
		t.Error("the last entry was not applied without a tick")
	}
}

// Other members may have applied and acknowledged all committed entries: for example a learner that
// forwarded a request.
func TestSoleVoterReadsWhatALearnerAcknowledged(t *testing.T) {
	c, n := soleLeader(t)
	c.settle()
	if _, err := n.BeginPropose(t.Context(), &pb.PutRequest{Key: []byte("k")}); err != nil {
		t.Fatal(err)
	}
	for n.Due().Loop || n.Due().Log {
		n.Loop()
		n.WriteLog()
	}
	if reads(t, n) {
		t.Error("the only voter reads before it has applied all committed entries")
	}
	c.settle()
	if !reads(t, n) {
		t.Error("a read of the only voter waits")
	}
}

// A learner asks the leader for a read index. Raft would answer with the commit index of an earlier
// process, which may have acknowledged later entries.
func TestSoleVoterAnswersALearnerAfterACommit(t *testing.T) {
	c, n := soleLeader(t)
	answers := func() int {
		if err := n.Step(t.Context(), &raftpb.Message{
			Type: raftpb.MsgReadIndex.Enum(), From: new(uint64(2)), To: new(uint64(1)), Entries: []*raftpb.Entry{{Data: []byte("read")}},
		}); err != nil {
			t.Fatal(err)
		}
		n.Loop()
		return c.lost.count(raftpb.MsgReadIndexResp)
	}
	if answers() > 0 {
		t.Error("the leader answers a learner before its first commit")
	}
	c.settle()
	if answers() != 1 {
		t.Error("the leader does not answer a learner after its first commit")
	}
}

// If there is another voter, there may be another leader.
func TestVoterAsksAfterAnotherJoins(t *testing.T) {
	c, n := soleLeader(t)
	c.settle()
	if _, err := n.BeginConfChange(addMember(2, false)); err != nil {
		t.Fatal(err)
	}
	c.settle()
	if reads(t, n) {
		t.Error("one of two voters reads without a quorum")
	}
}
