package replica

import (
	"context"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/proto/coordpb"
)

// A freshly restored member neither elects nor follows a member that has begun empty. Its entries would be applied to the backup,
// and its snapshot would replace it. Such a member then leads only if most members have begun empty, and the restored one ends.

// step passes a message of another member to raft, unless admits drops it.
func (r *Replica) step(ctx context.Context, m *raftpb.Message) error {
	if isAdmitted, err := r.admits(ctx, m); err != nil || !isAdmitted {
		return err
	}
	return r.Node.Step(ctx, m)
}

// admits reports whether raft may see a message. A freshly restored member first asks a candidate or a leader about its data.
func (r *Replica) admits(ctx context.Context, m *raftpb.Message) (bool, error) {
	if !r.IsFreshlyRestored() || r.sameRestore.Load() == m.GetFrom() {
		return true, nil
	}

	leads := slices.Contains([]raftpb.MessageType{raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap}, m.GetType())
	campaigns := m.GetType() == raftpb.MsgPreVote || m.GetType() == raftpb.MsgVote
	urls := member.ByID(r.Store.Members(), m.GetFrom()).GetPeerUrls() // none for a member that has joined since the restore
	if (!leads && !campaigns) || len(urls) == 0 {
		return true, nil
	}

	answers, _ := r.Network.Members(ctx, urls, &coordpb.MembersRequest{})
	at := slices.IndexFunc(answers, func(answer *coordpb.MembersResponse) bool { return answer != nil })
	if at < 0 {
		return false, fmt.Errorf("cannot ask member %x whether it was restored too", m.GetFrom())
	}

	if err := r.CheckSameRestore(answers[at].GetMachine()); err != nil {
		if leads {
			r.Fail(err)
		}
		return false, nil
	}

	r.sameRestore.Store(m.GetFrom())
	return true, nil
}
