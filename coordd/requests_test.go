package coordd

import (
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/proto/coordpb"
)

// TestRequestsOfMembers asks the leader what a follower may ask it.
func TestRequestsOfMembers(t *testing.T) {
	leader, others := leaderOf(t, startTrio(t).servers[:])
	follower, ctx := others[0], t.Context()
	to, id := follower.replica.Transport.Member(leader.storage.MemberID), leader.storage.MemberID
	// A follower can apply an entry before the leader does. A linearizable read waits until the leader has caught up.
	at := follower.storage.Store.LastLink()
	if _, err := connectTo(t, leader).Get(ctx, "any"); err != nil {
		t.Fatal(err)
	}
	if members, err := to.Members(ctx, &coordpb.MembersRequest{}); len(members.GetMembers()) != 3 || members.GetClusterId() != leader.storage.ClusterID {
		t.Errorf("Members: %v, %v; want three members and the cluster ID", members, err)
	}
	if has, err := to.HasRun(ctx, &coordpb.HasRunRequest{}); !has.GetHasRun() {
		t.Errorf("HasRun is false for a ready member: %v", err)
	}
	if link, err := to.Link(ctx, &coordpb.LinkRequest{Index: at.Index}); link.GetChain() != at.Chain || err != nil {
		t.Errorf("chain %+v, %v; want %+v", link, err, at)
	}
	local, err := follower.storage.Store.HashKV(1)
	if hash, failed := to.HashKV(ctx, &coordpb.HashKVRequest{Revision: 1}); err != nil || failed != nil || hash.GetHash() != local.Hash {
		t.Errorf("hash %v, %v; want %v, %v", hash, failed, local, err)
	}
	if lease, err := to.LeaseTimeToLive(ctx, &coordpb.LeaseTimeToLiveRequest{Id: 7}); lease.GetRemainingTtlSeconds() != -1 {
		t.Errorf("LeaseTimeToLive of an unknown lease: %v, %v", lease, err)
	}
	if lease, err := to.LeaseRenew(ctx, &coordpb.LeaseRenewRequest{Id: 7}); lease.GetTtlSeconds() != 0 || err != nil {
		t.Errorf("LeaseRenew of an unknown lease: %v, %v", lease, err)
	}
	if _, err := to.MemberPromote(ctx, &coordpb.MemberPromoteRequest{Id: id}); status.Code(err) != codes.FailedPrecondition {
		t.Errorf("MemberPromote of a voter: %v, want FailedPrecondition", err)
	}
	if state, err := to.State(ctx, &coordpb.StateRequest{}); state.GetStatus().GetLeader() != id {
		t.Errorf("the leader's state does not name the leader: %v, %v", state, err)
	}
	if _, err := to.Defragment(ctx, &coordpb.DefragmentRequest{}); err != nil {
		t.Error(err)
	}
	target := follower.storage.MemberID
	if _, err := to.MoveLeader(ctx, &coordpb.MoveLeaderRequest{TargetId: target}); err != nil || leader.replica.Node.Status().Leader != target {
		t.Errorf("MoveLeader: %v; member %x leads, want %x", err, leader.replica.Node.Status().Leader, target)
	}
}
