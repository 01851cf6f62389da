package replica

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/identity"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/recipes/retry"
)

// A sole voter without --join calls nobody, and no majority can refuse it. If it serves in the place of a member of a larger cluster,
// it learns that only from the members of that cluster, which call it many times a second.

const (
	// claimMemory is how long a claim stands after the last call.
	claimMemory = 5 * time.Second
	// askBackInterval is the least time between two requests for the members of a caller.
	askBackInterval = 500 * time.Millisecond
)

// claims is what a member knows of other clusters that count it as theirs.
type claims struct {
	last      atomic.Pointer[claim]
	askedBack atomic.Pointer[time.Time]
	isErased  atomic.Bool // the member ends
}

type claim struct {
	peerURL string
	at      time.Time
}

// ClaimedBy returns the peer URL of a running member of another cluster that counts this member as its own, or nothing.
func (r *Replica) ClaimedBy() []string {
	if last := r.claims.last.Load(); last != nil && time.Since(last.at) < claimMemory {
		return []string{last.peerURL}
	}
	return nil
}

func (r *Replica) isClaimed() bool { return len(r.ClaimedBy()) > 0 }

// checkClaim ends a sole voter that was erased. It only reports the claim of a caller that could be anybody, and a claim on a cluster
// that an operator has restored, forced or enlarged.
func (r *Replica) checkClaim(ctx context.Context, c peer.Claim) {
	members := r.Store.Members()
	isSole := identity.IsOnlyVoter(members, r.MemberID)
	if r.Joins() || (!isSole && !r.beganEmpty) {
		return
	}
	// A store that lags may lack a new member, but that member knows this log.
	if member.ByID(members, c.From) != nil || r.Store.Removed(c.From) || c.Logs[r.MemberID] == r.Recovered.ID {
		return
	}
	if !r.isMeant(ctx, c) {
		return
	}
	if c.Authenticated && isSole && r.beganEmpty {
		if r.claims.isErased.CompareAndSwap(false, true) {
			r.Node.Retire() // a program that embeds the member may call Stop late
			r.Fail(r.StopErased(c.PeerURL, c.Cluster))
		}
		return
	}
	if !r.isClaimed() {
		r.Logger.Error("another cluster knows this member with other data, so a lock can have a holder in each. "+
			"Stop one of the two: see docs/guides/rebuild-member.md#the-first-member-has-lost-its-data",
			"caller", c.PeerURL, "cluster", fmt.Sprintf("%x", c.Cluster))
	}
	r.claims.last.Store(&claim{peerURL: c.PeerURL, at: time.Now()})
}

// isMeant reports whether a caller means the member with the flags of this one, and has not merely a wrong address.
//
// Equal flags yield equal IDs. But a conversion from etcd gives the cluster a new ID, and a rebuild gives the member one. After both,
// only the name and the address are left. Both may have been reused, but an operator can undo a stop, and not a second cluster.
func (r *Replica) isMeant(ctx context.Context, c peer.Claim) bool {
	if c.To == r.MemberID || c.Cluster == r.ClusterID {
		return true
	}
	if last := r.claims.askedBack.Load(); last != nil && time.Since(*last) < askBackInterval {
		return false
	}
	r.claims.askedBack.Store(new(time.Now()))
	answers, _ := r.Network.Members(ctx, []string{c.PeerURL}, &coordpb.MembersRequest{})
	return member.ByID(answers[0].GetMembers(), c.To).GetName() == r.Name
}

// awaitClaims lets the members of an earlier cluster call before a new sole voter serves its first client. It reports whether
// the member may go on.
func (r *Replica) awaitClaims(ctx context.Context) bool {
	if !r.beganEmpty || !r.VerifiesPeers || r.HasRun(r.MemberID) {
		return true
	}
	return retry.Sleep(ctx, r.ElectionTimeout) && !r.claims.isErased.Load()
}
