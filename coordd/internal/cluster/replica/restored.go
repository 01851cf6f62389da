package replica

import (
	"context"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/proto/coordpb"
)

// step passes a message of another member to raft.
func (r *Replica) step(ctx context.Context, m *raftpb.Message) error {
	if err := r.checkLeader(ctx, m); err != nil {
		return err
	}
	return r.Node.Step(ctx, m)
}

// checkLeader keeps a freshly restored member from following a leader that has begun empty. That leader's entries would be applied
// to the backup, and its snapshot would replace it. So the member asks each leader about its data before raft sees its first message.
func (r *Replica) checkLeader(ctx context.Context, m *raftpb.Message) error {
	if !r.IsFreshlyRestored() || r.checkedLeader.Load() == m.GetFrom() {
		return nil
	}
	if !slices.Contains([]raftpb.MessageType{raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap}, m.GetType()) {
		return nil
	}

	urls := member.ByID(r.Store.Members(), m.GetFrom()).GetPeerUrls()
	if len(urls) == 0 { // the leader has joined since, and its address is only in the entries that it sends
		return nil
	}

	answers, _ := r.Network.Members(ctx, urls, &coordpb.MembersRequest{})
	at := slices.IndexFunc(answers, func(answer *coordpb.MembersResponse) bool { return answer != nil })
	if at < 0 {
		return fmt.Errorf("cannot ask member %x whether it was restored too", m.GetFrom())
	}
	if err := r.CheckSameRestore(answers[at].GetMachine()); err != nil {
		r.Fail(err)
		return err
	}

	r.checkedLeader.Store(m.GetFrom())
	return nil
}
