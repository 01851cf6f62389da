package raftnode

import (
	"context"

	"go.etcd.io/raft/v3"
)

// leadership lasts for as long as a member knows the same leader, or none, in the same term.
type leadership struct {
	ctx context.Context
	end context.CancelFunc
}

func newLeadership() *leadership {
	ctx, end := context.WithCancel(context.Background())
	return &leadership{ctx, end}
}

// Changed returns a channel that is closed at the next change of leader or term. Call Changed before Status
// to miss no change.
func (n *Node) Changed() <-chan struct{} { return n.leadership.Load().ctx.Done() }

// UntilChanged returns a context that ends with ctx, or with the cause ErrLeaderChanged at the next change of leader or
// term. It is for requests that only the leader answers: a deposed one may be frozen or wait for its disk. Call
// UntilChanged before Status to miss no change.
func (n *Node) UntilChanged(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(n.leadership.Load().ctx, func() { cancel(ErrLeaderChanged) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

// ReachesLeader reports whether this member leads, or knows a leader and has a connection to it.
func (n *Node) ReachesLeader() bool { return n.reaches(n.status.Load().Leader) }

func (n *Node) reaches(leader uint64) bool {
	return leader == n.cfg.ID || leader != raft.None && !n.cfg.Transport.ActiveSince(leader).IsZero()
}
