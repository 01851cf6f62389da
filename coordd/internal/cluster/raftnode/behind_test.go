package raftnode_test

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// A member that has caught up must report it at once. Otherwise, it would reject clients until
// the next tick.
func TestMemberThatCaughtUpIsNotBehind(t *testing.T) {
	c := newClockwork(t, 1, true)
	c.lead()
	c.settle()
	n := c.nodes[0]
	if _, err := n.BeginPropose(t.Context(), &pb.PutRequest{Key: []byte("k")}); err != nil {
		t.Fatal(err)
	}
	for range 5 { // ticks in which nothing is applied
		c.now = c.now.Add(time.Second)
		n.Tick()
		n.WriteLog()
	}
	if !n.Lag().Behind {
		t.Fatal("a member that applies nothing is not reported as behind")
	}
	n.Apply()
	n.Loop()
	if n.Lag().Behind {
		t.Error("a member that has applied everything is reported as behind")
	}
}
