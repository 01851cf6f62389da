package raftnode_test

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Each follower answers a write once. The leader still learns of an entry whose answer was lost: it needs that to hand over.
func TestCommitIndexAloneGetsNoAnswer(t *testing.T) {
	c := newClockwork(t, 3, true)
	id, _ := c.lead()
	leader, follower := c.nodes[id-1], c.nodes[id%3]
	write := func() {
		if _, err := leader.BeginPropose(t.Context(), &pb.PutRequest{Key: []byte("k")}); err != nil {
			t.Fatal(err)
		}
	}
	c.tick()
	c.acks = 0
	write()
	if c.settle(); c.acks != 2 || follower.Status().Applied != leader.Status().Applied {
		t.Errorf("a write got %d answers, want 2; the follower has %+v, the leader %+v", c.acks, follower.Status(), leader.Status())
	}

	write()
	leader.Loop()
	c.deaf = id
	follower.Loop()
	follower.WriteLog()
	c.deaf = 0
	c.settle()
	c.tick()
	leader.BeginTransfer(follower.Status().ID)
	if c.settle(); !follower.Status().IsLeader() {
		t.Error("a follower whose answer was lost cannot become the leader")
	}
}
