package replica

import (
	"context"
	"slices"

	"github.com/coordd/coordd/coordd/member"
	"github.com/coordd/coordd/coordd/peer"
	"github.com/coordd/coordd/coordd/retry"
	"github.com/coordd/coordd/coordd/storage"
	"github.com/coordd/coordd/proto/coordpb"
)

const (
	// AnnounceEvery is how many election timeouts pass between two calls of members to the listed addresses.
	AnnounceEvery = 2
	// enoughVoters keep what they acknowledge when a machine is lost.
	enoughVoters = 3
)

// mayVote reports whether the cluster may make this machine a member.
func (r *Replica) mayVote() bool {
	return r.Joins() && (!r.VoteOnlyIfListed || member.ShareURL(r.Join, r.PeerURLs))
}

// OtherClusters returns a sentence for each address of --join at which another cluster serves.
func (r *Replica) OtherClusters() []string {
	if others := r.others.Load(); others != nil {
		return *others
	}
	return nil
}

// keepInTouch connects the machines that have lost sight of each other, until Stop.
func (r *Replica) keepInTouch(ctx context.Context) {
	retry.Until(ctx, AnnounceEvery*r.ElectionTimeout, func() bool {
		alone := r.Node.Status().Leader == 0
		if r.source != nil {
			alone = r.source.ActiveSince(0).IsZero()
		}
		if alone || r.source == nil { // a fleet has many observers
			r.announce(ctx)
		}
		if alone { // the members that it knows may be lost by now, or have other IDs
			r.askIfRemoved(ctx, member.At(r.knownURLs()), storage.AskTimeout)
		}
		return false
	})
}

// announce tells the machines at the listed addresses where the members are. Those without data could found another
// cluster, also at the address of a member. The others may know only members that have left.
func (r *Replica) announce(ctx context.Context) {
	var members []string
	listed := r.OthersListed()
	for _, m := range r.Store.Members() {
		members = append(members, m.GetPeerUrls()...)
		if r.source == nil && !r.Transport.ActiveSince(m.GetId()).IsZero() {
			listed = slices.DeleteFunc(listed, func(url string) bool { return slices.Contains(m.GetPeerUrls(), url) })
		}
	}
	ctx, cancel := context.WithTimeout(ctx, storage.AskTimeout)
	defer cancel()
	peer.Meet(ctx, r.TLS, member.At(listed), &coordpb.MembersRequest{PeerUrls: members})
}

// knownURLs returns the peer URLs of other machines: the members in the store, those that somebody has last announced, and
// those of --join.
func (r *Replica) knownURLs() []string {
	urls := slices.Clone(r.Join)
	if told := r.told.Load(); told != nil {
		urls = append(urls, *told...)
	}
	for _, m := range r.Store.Members() {
		urls = append(urls, m.GetPeerUrls()...)
	}
	slices.Sort(urls)
	return slices.DeleteFunc(slices.Compact(urls), func(url string) bool {
		return r.Joins() && slices.Contains(r.PeerURLs, url)
	})
}

// awaitFormed waits until a new cluster has enough voters to keep what it acknowledges when a machine is lost: three, if so
// many machines are listed.
func (r *Replica) awaitFormed(ctx context.Context) {
	if len(r.Join) < enoughVoters {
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
