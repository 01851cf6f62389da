package raftnode

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"
)

// TransferLeader transfers leadership to a voter and returns when this member sees the new leader.
// Any member may call it. Raft gives up a transfer after one election timeout; TransferLeader fails
// with ErrTransferFailed after two. It also fails with ErrNoLeader, ErrStopped or the context's
// error. During a transfer the leader accepts no proposals; they wait for the next leader.
func (n *Node) TransferLeader(ctx context.Context, to uint64) error {
	bound := 2 * time.Duration(n.cfg.ElectionTicks) * n.cfg.Tick
	ctx, cancel := context.WithTimeoutCause(ctx, bound, ErrTransferFailed)
	defer cancel()
	changed := n.Changed()
	from := n.Status().Leader
	if from == raft.None {
		return ErrNoLeader
	}
	if from == to {
		return nil
	}
	n.cfg.Logger.Info("transferring leadership", "from", hex(from), "to", hex(to))
	n.do(func() { n.raw.TransferLeader(to) })
	for {
		if _, err := await(ctx, n, changed); err != nil {
			if cause := context.Cause(ctx); cause != nil {
				return cause
			}
			return err
		}
		changed = n.Changed()
		switch n.Status().Leader {
		case to:
			return nil
		case raft.None, from: // still in progress
		default:
			return errors.Join(ErrTransferFailed, ErrLeaderChanged)
		}
	}
}

// Progress is the leader's knowledge about a member's log.
type Progress struct {
	Match   uint64 // last entry that is known to be durable on the member
	Learner bool
}

// Progress returns the progress of all members, including this one. It fails with ErrNotLeader on a
// follower, with ErrStopped or the context's error.
func (n *Node) Progress(ctx context.Context) (map[uint64]Progress, error) {
	answer := make(chan map[uint64]Progress, 1)
	n.do(func() {
		all := map[uint64]Progress{}
		if n.raw.BasicStatus().RaftState == raft.StateLeader {
			n.raw.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
				all[id] = Progress{Match: p.Match, Learner: p.IsLearner}
			})
		}
		answer <- all
	})
	all, err := await(ctx, n, answer)
	if err == nil && len(all) == 0 {
		return nil, ErrNotLeader
	}
	return all, err
}

// Successor returns the voter that is to take over from a leader: of those that mayLead, the one with the longest log. It
// asks mayLead in that order, and returns 0 if there is none.
func Successor(all map[uint64]Progress, leader uint64, mayLead func(id uint64) bool) uint64 {
	byProgress := func(a, b uint64) int { return cmp.Or(cmp.Compare(all[b].Match, all[a].Match), cmp.Compare(a, b)) }
	for _, id := range slices.SortedFunc(maps.Keys(all), byProgress) {
		if id != leader && !all[id].Learner && mayLead(id) {
			return id
		}
	}
	return 0
}
