package raftnode

import (
	"math"
	"runtime"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// maxGathering bounds how often the loop yields to other goroutines before its turn. With very many
// runnable goroutines, one yield can take milliseconds and delays heartbeats.
const maxGathering = 2

// do queues f to run on the loop.
func (n *Node) do(f func()) {
	n.inbox.putCall(f)
	notify(n.wake)
}

func (n *Node) loop() {
	defer n.failRequests()
	ticker := time.NewTicker(n.cfg.Tick)
	defer ticker.Stop()
	for {
		select {
		case <-n.ctx.Done():
			return
		case <-ticker.C:
			n.tick()
		case <-n.wake:
			n.gather()
		}
		n.turn()
	}
}

// gather yields to other goroutines while that brings more requests. Under load, requests then share an
// entry, a log write and a view of the store. Without load, gather returns at once.
func (n *Node) gather() {
	before := 1
	for range maxGathering {
		runtime.Gosched()
		waiting := n.proposals.count() + n.reads.count()
		if waiting <= before {
			return
		}
		before = waiting
	}
}

// tick advances the time of the RawNode and of the waiting requests.
func (n *Node) tick() {
	n.stepInbox() // a heartbeat in the inbox must count before this tick
	now := n.cfg.Now()
	if last := n.metrics.lastTick; n.status.Load().IsLeader() && !last.IsZero() && now.Sub(last) > 2*n.cfg.Tick {
		n.metrics.heartbeatsLate.Inc()
	}
	n.metrics.lastTick = now
	n.raw.Tick()
	n.countUnanswered()
	n.succeed()
	n.reads.age++
	n.proposeChange()
	n.expireRequests(now)
}

// turn passes waiting input to the RawNode and handles its output.
func (n *Node) turn() {
	n.stepInbox()
	n.startReads()
	n.proposeWaiting()
	n.handleReadies()
}

func (n *Node) handleReadies() {
	for n.raw.HasReady() {
		n.handleReady(n.raw.Ready())
	}
}

func (n *Node) stepInbox() {
	msgs, calls := n.inbox.drain()
	for _, f := range calls {
		f()
	}
	for _, m := range msgs {
		if m.GetType() == raftpb.MsgStorageAppendResp && m.Context != nil {
			close(n.probes[0]) // the log writer answers in order
			n.probes = n.probes[1:]
			continue
		}
		if !raft.IsLocalMsgTarget(m.GetFrom()) && m.GetFrom() != n.cfg.ID {
			n.metrics.received(m, n.cfg.Now())
			ok, err := n.admit(m)
			if err != nil {
				n.fail(err)
				return
			}
			if !ok {
				continue
			}
		}
		n.stamp(m)
		// Step fails only for messages that are out of date: a response from a removed member, or a
		// proposal without a leader.
		_ = n.raw.Step(m)
		if m.GetType() == raftpb.MsgStorageApplyResp {
			n.reported.Store(n.raw.BasicStatus().Applied)
			if n.lag.behind.Load() { // do not reject clients until the next tick
				n.noteLag(n.cfg.Now())
			}
		}
	}
}

func (n *Node) handleReady(rd raft.Ready) {
	if (rd.SoftState != nil || !raft.IsEmptyHardState(rd.HardState)) && n.publishStatus() {
		n.reads.age = retryReadTicks // the old leader may have dropped the request
		n.startReads()
	}
	for _, rs := range rd.ReadStates {
		n.finishRead(rs)
	}
	var remote []*raftpb.Message
	for _, m := range delayVotes(rd.Messages) {
		switch m.GetTo() {
		case raft.LocalAppendThread:
			if snapshot := m.GetSnapshot().GetMetadata(); snapshot.GetIndex() > 0 {
				n.installing.Store(max(n.installing.Load(), snapshot.GetIndex()))
				n.noteVoters(snapshot.GetConfState())
				n.proposals.abandon(math.MaxUint64) // this store may contain them, so no entry would bring their outcome
			}
			n.conflicts.noteAppend(m)
			m.Responses = slices.DeleteFunc(m.Responses, n.repeatsAnswer)
			if len(m.Responses) == 0 { // only a new commit index: it goes with the next write
				n.appends.add(m)
				continue
			}
			n.appends.enqueue(m)
		case raft.LocalApplyThread:
			n.applies.enqueue(m)
		default:
			if n.withholds(m) || n.conflicts.ignores(m.GetTo()) {
				continue
			}
			if m.GetType() == raftpb.MsgHeartbeat && n.metrics.heartbeats[m.GetTo()].IsZero() { // else an earlier one is unanswered
				n.metrics.heartbeats[m.GetTo()] = n.cfg.Now()
			}
			remote = append(remote, m)
		}
	}
	n.send(remote)
}

// publishStatus publishes the RawNode's state and signals a new leader or term.
func (n *Node) publishStatus() (changed bool) {
	basic := n.raw.BasicStatus()
	before := n.status.Load() // only this function changes it
	now := &Status{
		ID:            n.cfg.ID,
		Leader:        basic.Lead,
		Term:          basic.HardState.GetTerm(),
		Committed:     basic.HardState.GetCommit(),
		LeaderChanges: before.LeaderChanges,
	}
	if now.Leader != raft.None && before.Leader != now.Leader {
		now.LeaderChanges++
	}
	n.status.Store(now)
	if before.Leader == now.Leader && before.Term == now.Term {
		return false
	}
	clear(n.metrics.heartbeats) // these heartbeats will get no answer
	n.cfg.Logger.Info("raft state", "state", basic.RaftState.String(), "term", now.Term, "leader", hex(now.Leader))
	n.leadership.Swap(newLeadership()).end()
	return true
}

// deliver sends the responses of a finished storage message to this node's loop or to other members.
func (n *Node) deliver(responses []*raftpb.Message) {
	var remote []*raftpb.Message
	for _, m := range responses {
		if m.GetTo() == n.cfg.ID {
			n.inbox.putLocal(m)
		} else {
			remote = append(remote, m)
		}
	}
	n.send(remote)
	if len(remote) < len(responses) {
		notify(n.wake)
	}
}
