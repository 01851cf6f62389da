package replica

import (
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/coordd/internal/identity"
	"github.com/coordd/coordd/coordd/member"
	"github.com/coordd/coordd/coordd/peer"
	"github.com/coordd/coordd/coordd/retry"
	"github.com/coordd/coordd/kvcore"
)

// A member with --join keeps its record in line with its address. Package storage has checked that it may vote there.

// origin returns what this member tells those that it calls.
func (r *Replica) origin() peer.Origin {
	if !r.Joins() {
		return peer.Origin{URLs: r.RecordedURLs()}
	}
	o := peer.Origin{URLs: r.PeerURLs, Exact: true}
	if r.recorded.Load() {
		o.Applied, _ = r.Store.Applied()
	}
	return o
}

func (r *Replica) isRecordedHere() bool { return member.ShareURL(r.RecordedURLs(), r.PeerURLs) }

// recordAddress updates the record of this member until it has the present address.
func (r *Replica) recordAddress(ctx context.Context) {
	said := ""
	done := retry.Until(ctx, r.ElectionTimeout/2, func() bool {
		if r.isRecordedHere() {
			return true
		}
		_, err := r.Node.Propose(ctx, &pb.MemberUpdateRequest{ID: r.MemberID, PeerURLs: r.PeerURLs})
		if !errors.Is(err, kvcore.ErrPeerURLExists) {
			return err == nil
		}
		if said == "" {
			said = "the record of another member still has the address of this one; this one votes, and updates its record later"
			r.Logger.Info(said)
		}
		if parked := identity.Parked(r.MemberID); !slices.Equal(r.RecordedURLs(), parked) {
			_, _ = r.Node.Propose(ctx, &pb.MemberUpdateRequest{ID: r.MemberID, PeerURLs: parked}) // the next round repeats it
		}
		return false
	})
	r.recorded.Store(done)
}

// checkRecord ends this member if its record has moved away from it.
func (r *Replica) checkRecord() {
	if r.recorded.Load() && len(r.RecordedURLs()) > 0 && !r.isRecordedHere() && !identity.IsOnlyVoter(r.Store.Members(), r.MemberID) {
		r.displaced()
	}
}

// displaced ends this member, because a copy of it may vote at the address of its record.
func (r *Replica) displaced() {
	r.displacing.Do(func() {
		r.Logger.Warn("the cluster has recorded this member at another address; it stops voting here")
		r.Fail(r.Displace())
	})
}
