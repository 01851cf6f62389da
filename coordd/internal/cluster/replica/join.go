package replica

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	// AnnounceEvery is how many election timeouts pass between two calls of members to the listed addresses.
	AnnounceEvery = 2
	// enoughVoters keep what they acknowledge when a machine is lost.
	enoughVoters = 3
)

// mayVote reports whether the cluster may make this machine a member.
func (r *Replica) mayVote() bool {
	return r.Joins() && (!r.VoteOnlyIfListed || member.ShareAddress(r.Join, r.PeerURLs) || r.inSharedName.Load())
}

// OtherClusters returns a sentence for each address of --join at which another cluster serves.
func (r *Replica) OtherClusters() []string { return r.presence.OtherClusters() }

func (r *Replica) hasLeader() bool {
	return r.Node.Status().Leader != 0 && (r.source == nil || !r.source.ActiveSince(0).IsZero())
}

// keepInTouch keeps asking the listed addresses, until Stop.
func (r *Replica) keepInTouch(ctx context.Context) {
	retry.Until(ctx, AnnounceEvery*r.ElectionTimeout, func() bool {
		r.inSharedName.Store(r.VoteOnlyIfListed && r.Listed().InShared)
		r.presence.Announce(ctx)
		return false
	})
}

// recordAddress updates the record of this member until it has the present address.
func (r *Replica) recordAddress(ctx context.Context) {
	retry.Until(ctx, r.ElectionTimeout/2, func() bool { return r.presence.RecordAddress(ctx) })
}

// links are the [Links] of a replica.
type links struct{ r *Replica }

func (l links) HasLeader() bool                 { return l.r.hasLeader() }
func (l links) ActiveSince(id uint64) time.Time { return l.r.Transport.ActiveSince(id) }
func (l links) Called(id uint64, o peer.Origin) { l.r.calledBy(id, o) }

func (l links) Propose(ctx context.Context, request proto.Message) (proto.Message, error) {
	return l.r.Node.Propose(ctx, request)
}

func (l links) AskIfRemoved(ctx context.Context, urls []string) {
	l.r.askIfRemoved(ctx, member.At(urls), storage.AskTimeout)
}

// awaitFormed waits until a new cluster has enough voters to keep what it acknowledges when a machine is lost: three, if so
// many machines are listed.
func (r *Replica) awaitFormed(ctx context.Context) {
	if r.Store.Revision() > 1 || r.Listed().Machines < enoughVoters {
		return
	}
	for logged := false; ; logged = true {
		changed := r.Store.Changed()
		voters := len(r.Store.ConfState().GetVoters())
		if voters >= min(enoughVoters, int(r.Store.VoterPolicy().GetVoters())) || r.Store.Revision() > 1 {
			return
		}
		if !logged {
			r.Logger.Info("the new cluster serves clients when three machines vote", "voters", voters)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}
