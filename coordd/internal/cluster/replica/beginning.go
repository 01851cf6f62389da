package replica

import (
	"context"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/proto/coordpb"
)

// A restored member and one that has begun empty neither elect nor follow each other: the entries of one would be applied to the
// store of the other. So the kind that has the majority leads, and a member of the other kind ends with its data unchanged.

// step passes a message of another member to raft, unless admits drops it.
func (r *Replica) step(ctx context.Context, m *raftpb.Message) error {
	if isAdmitted, err := r.admits(ctx, m); err != nil || !isAdmitted {
		return err
	}
	return r.Node.Step(ctx, m)
}

// admits reports whether raft may see a message. A member at its beginning first asks a candidate or a leader about its data.
func (r *Replica) admits(ctx context.Context, m *raftpb.Message) (bool, error) {
	if !r.IsAtBeginning() || r.sameBeginning.Load() == m.GetFrom() {
		return true, nil
	}

	leads := slices.Contains([]raftpb.MessageType{raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap}, m.GetType())
	campaigns := m.GetType() == raftpb.MsgPreVote || m.GetType() == raftpb.MsgVote
	urls := member.ByID(r.Store.Members(), m.GetFrom()).GetPeerUrls() // none for a member that has joined later
	if (!leads && !campaigns) || len(urls) == 0 {
		return true, nil
	}

	// Without an answer, only a backup is worth the wait: a new cluster must also form on links that are too slow for the question.
	other := r.askAt(ctx, urls)
	if other == nil && r.Store.EpochDue() {
		return false, fmt.Errorf("cannot ask member %x whether it was restored", m.GetFrom())
	}

	if err := r.CheckSameBeginning(other.GetMachine()); err != nil {
		if leads {
			r.Fail(err)
		} else if r.otherBeginning.Swap(m.GetFrom()) != m.GetFrom() {
			r.Logger.Warn("refused a vote, because one of the two members was restored and the other has begun empty. "+
				"Restore each member: see docs/guides/restore.md#restore-with-etcds-flags", "candidate", urls)
		}
		return false, nil
	}

	r.sameBeginning.Store(m.GetFrom())
	return true, nil
}

// askAt returns the first answer of a member at one of its URLs, or nil.
func (r *Replica) askAt(ctx context.Context, urls []string) *coordpb.MembersResponse {
	// A call on a new connection takes four round trips, and each may take almost an election timeout in a cluster that works.
	const roundTrips = 4
	ctx, cancel := context.WithTimeout(ctx, max(storage.AskTimeout, roundTrips*r.ElectionTimeout))
	defer cancel()

	acceptAny := func(*coordpb.MembersResponse) error { return nil }
	answer, _ := peer.Members(ctx, r.TLS, member.At(urls), acceptAny) // nil after an error
	return answer
}
