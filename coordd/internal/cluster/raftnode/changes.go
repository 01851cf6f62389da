package raftnode

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/confchange"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
)

const (
	// maxChanges bounds the configuration changes that wait on this member.
	maxChanges = 16
	// retryChangeTicks is the number of ticks after which an unapplied change is proposed again.
	retryChangeTicks = 2
)

var errNoChange = errors.New("raftnode: request does not change the configuration")

// ProposeConfChange replicates a request that adds, removes or promotes a member. It returns the response after this
// member has applied the change and has it on disk. Errors are those of Propose.
//
// Raft accepts one such change at a time and drops others silently, here or on the leader that received them. So this
// member proposes a change again until it is applied. If the log then has the change twice, the state machine rejects
// the second one: it adds, removes or promotes a member only once.
func (n *Node) ProposeConfChange(ctx context.Context, req proto.Message) (proto.Message, error) {
	c := n.newRequest(ctx, req)
	if err := n.enqueueChange(c); err != nil {
		return nil, err
	}
	r, err := await(ctx, n, c.result)
	if err != nil {
		return nil, err
	}
	if err := n.AwaitFlush(ctx); err != nil { // also if the change was rejected because it was made before
		return nil, err
	}
	return r.Response, r.Err
}

func (n *Node) enqueueChange(c *request) error {
	change, err := confChange(c.req)
	if err != nil {
		return err
	}
	if err := n.proposals.addChange(c, change); err != nil {
		return err
	}
	n.do(n.proposeChange)
	return nil
}

func confChange(req proto.Message) (*raftpb.ConfChange, error) {
	switch r := req.(type) {
	case *coordpb.MemberAddRequest:
		kind := raftpb.ConfChangeAddNode
		if r.GetMember().GetIsLearner() {
			kind = raftpb.ConfChangeAddLearnerNode
		}
		return &raftpb.ConfChange{Type: kind.Enum(), NodeId: new(r.GetMember().GetId())}, nil
	case *pb.MemberRemoveRequest:
		return &raftpb.ConfChange{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: new(r.ID)}, nil
	case *pb.MemberPromoteRequest:
		return &raftpb.ConfChange{Type: raftpb.ConfChangeAddNode.Enum(), NodeId: new(r.ID)}, nil
	default:
		return nil, fmt.Errorf("%w: %T", errNoChange, req)
	}
}

// addChange puts the request into its own batch, which becomes the context of the change.
func (p *proposals) addChange(c *request, change *raftpb.ConfChange) (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	waiting := 0
	for _, b := range p.proposed {
		if b.change != nil {
			waiting++
		}
	}
	switch {
	case p.closed != nil:
		return p.closed
	case waiting >= maxChanges:
		return ErrTooManyRequests
	}
	p.sequence++
	if change.Context, err = coordpb.AppendBatch(nil, p.origin, p.sequence, []proto.Message{c.req}); err != nil {
		return err
	}
	p.proposed[p.sequence] = &batch{sequence: p.sequence, requests: []*request{c}, change: change}
	return nil
}

// proposeChange proposes the oldest waiting change, unless it was proposed less than retryChangeTicks ago.
func (n *Node) proposeChange() {
	if n.raw.BasicStatus().Lead == raft.None {
		return
	}
	change := n.proposals.dueChange(n.cfg.Now(), retryChangeTicks*n.cfg.Tick)
	if change == nil {
		return
	}
	if err := n.raw.ProposeConfChange(change); err != nil && !errors.Is(err, raft.ErrProposalDropped) {
		panic(fmt.Sprintf("raftnode: propose a change: %v", err))
	} // a dropped change is proposed again
}

func (p *proposals) dueChange(now time.Time, retry time.Duration) *raftpb.ConfChange {
	p.mu.Lock()
	defer p.mu.Unlock()
	var oldest *batch
	for _, b := range p.proposed {
		if b.change != nil && (oldest == nil || b.sequence < oldest.sequence) {
			oldest = b
		}
	}
	if oldest == nil || now.Sub(oldest.proposed) < retry {
		return nil
	}
	oldest.proposed = now
	return oldest.change
}

// applyChange applies a configuration change to the state machine, unless that rejects it, and then to raft.
func (n *Node) applyChange(e *raftpb.Entry) error {
	change, header, result, err := applyChangeTo(n.cfg.StateMachine, e)
	if err != nil {
		return err
	}
	if result.Err == nil {
		cs := n.cfg.StateMachine.ConfState()
		n.cfg.Logger.Info("members changed", "change", change.GetType().String(), "member", hex(change.GetNodeId()),
			"voters", fmt.Sprintf("%x", cs.GetVoters()), "learners", fmt.Sprintf("%x", cs.GetLearners()))
		notify(n.flushNow) // a new member needs a snapshot whose configuration includes it
		n.do(func() {      // before raft learns that the entry is applied, and accepts the next change
			// Raft adopts a snapshot's configuration at once. Do not apply an older change after it: that could turn a
			// voter into a learner, on this member only.
			if e.GetIndex() > n.installing.Load() {
				n.noteVoters(n.raw.ApplyConfChange(change))
			}
		})
	}
	if b := n.proposals.remove(header); b != nil {
		n.responder.answer(b.requests, func(int) kvcore.Result { return result })
	}
	return nil
}

// applyChangeTo applies a configuration change to a state machine. It returns the change for raft and the header of its
// batch. The result has an error if the state machine rejects the change.
func applyChangeTo(sm StateMachine, e *raftpb.Entry) (change *raftpb.ConfChange, header coordpb.Header, result kvcore.Result, err error) {
	req, header, err := decodeChange(e)
	if err != nil {
		return nil, header, result, err
	}
	change, err = confChange(req)
	if err != nil {
		return nil, header, result, err
	}
	if result.Err = sm.CheckMembership(e.GetIndex(), req); result.Err != nil {
		sm.Apply(e.GetIndex(), e.GetTerm(), nil)
		return change, header, result, nil
	}
	cs, err := changed(sm.ConfState(), change)
	if err != nil {
		return change, header, result, err
	}
	result.Response = sm.ApplyMembership(e.GetIndex(), e.GetTerm(), req, cs)
	return change, header, result, nil
}

// decodeChange returns the request in the entry of a configuration change, and the header of its batch.
func decodeChange(e *raftpb.Entry) (req proto.Message, header coordpb.Header, err error) {
	var change raftpb.ConfChange
	if e.GetType() != raftpb.EntryConfChange {
		return nil, header, fmt.Errorf("%s is not used here", e.GetType())
	}
	if err := proto.Unmarshal(e.GetData(), &change); err != nil {
		return nil, header, err
	}
	reqs, err := coordpb.DecodeBatch(change.GetContext())
	if err != nil {
		return nil, header, err
	}
	if len(reqs) != 1 {
		return nil, header, fmt.Errorf("%w: %d requests", errNoChange, len(reqs))
	}
	header, err = coordpb.BatchHeader(change.GetContext())
	return reqs[0], header, err
}

// changed returns the configuration after a change, as raft does.
func changed(cs *raftpb.ConfState, change *raftpb.ConfChange) (*raftpb.ConfState, error) {
	members := tracker.MakeProgressTracker(1, 0)
	var err error
	if members.Config, members.Progress, err = confchange.Restore(confchange.Changer{Tracker: members}, cs); err != nil {
		return nil, err
	}
	members.Config, members.Progress, err = confchange.Changer{Tracker: members}.Simple(change.AsV2().Changes...)
	return members.ConfState(), err
}
