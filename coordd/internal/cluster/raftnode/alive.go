package raftnode

import (
	"context"
	"fmt"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// HungWrite is how long a write to the log runs before the disk counts as hanging. Clients have given up by then.
const HungWrite = 5 * time.Second

// DiskHangs reports whether a write to the log has run for HungWrite. If most disks hang, nothing is committed, so no member
// lags, and reads still succeed.
func (n *Node) DiskHangs() bool {
	began := n.writeBegan.Load()
	return began != nil && n.cfg.Now().Sub(*began) >= HungWrite
}

// Alive checks that this member makes progress; it does not check other members. It returns after
// the loop has run, the log writer has synced all earlier appends, and the loop has received the
// response. While a received snapshot is being installed, which can take long for a large store, a
// run of the loop is enough. Alive fails if ctx ends first, or with [ErrStopped].
func (n *Node) Alive(ctx context.Context) error {
	done := make(chan struct{})
	n.do(func() {
		if n.applied.Load() < n.installing.Load() {
			close(done)
			return
		}
		n.probes = append(n.probes, done)
		// An append without entries. The loop recognizes the response by its context.
		n.appends.enqueue(&raftpb.Message{Type: raftpb.MsgStorageAppend.Enum(), Responses: []*raftpb.Message{{
			Type: raftpb.MsgStorageAppendResp.Enum(), To: &n.cfg.ID, Context: []byte("alive"),
		}}})
	})
	if _, err := await(ctx, n, done); err != nil {
		return fmt.Errorf("raftnode: the log writer has not answered: %w", err)
	}
	return nil
}
