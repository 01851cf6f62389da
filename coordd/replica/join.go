package replica

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/coordd/coordd/coordd/internal/identity"
	"github.com/coordd/coordd/coordd/member"
	"github.com/coordd/coordd/coordd/peer"
	"github.com/coordd/coordd/coordd/retry"
	"github.com/coordd/coordd/coordd/storage"
)

const (
	// AnnounceEvery is how many election timeouts pass between two calls of members to the listed addresses.
	AnnounceEvery = 2
	// enoughVoters keep what they acknowledge when a machine is lost.
	enoughVoters = 3
	// observerRounds is how much more rarely an observer with a leader calls: a fleet has many.
	observerRounds = 15
	// roundsBeforeFollowing keeps an observer from leaving its cluster during an election.
	roundsBeforeFollowing = 3
)

// mayVote reports whether the cluster may make this machine a member.
func (r *Replica) mayVote() bool {
	return r.Joins() && (!r.VoteOnlyIfListed || member.ShareURL(r.Join, r.PeerURLs) || r.inSharedName.Load())
}

// OtherClusters returns a sentence for each address of --join at which another cluster serves.
func (r *Replica) OtherClusters() []string {
	if others := r.others.Load(); others != nil {
		return *others
	}
	return nil
}

func (r *Replica) hasLeader() bool {
	return r.Node.Status().Leader != 0 && (r.source == nil || !r.source.ActiveSince(0).IsZero())
}

// keepInTouch keeps asking the listed addresses, until Stop. That connects machines that have lost sight of each other, keeps those
// without data from founding a cluster, and finds other clusters.
func (r *Replica) keepInTouch(ctx context.Context) {
	var round, lonely int // lonely counts the rounds since this machine had a leader
	retry.Until(ctx, AnnounceEvery*r.ElectionTimeout, func() bool {
		r.inSharedName.Store(r.VoteOnlyIfListed && r.Listed().InShared)
		round, lonely = round+1, lonely+1
		if r.hasLeader() {
			lonely = 0
		}
		switch {
		case lonely > 0:
			r.search(ctx, lonely >= roundsBeforeFollowing)
		case !r.Observes() || round%observerRounds == 1 || len(r.OtherClusters()) > 0:
			self := r.Describe(true)
			r.report(identity.Ask(ctx, r.Network, self, r.Store.Members(), r.listedStrangers(), nil).OtherClusters(self))
		}
		if err := r.RemoveAsideLogs(); err != nil {
			r.Logger.Warn("cannot delete a log that is not needed anymore", "error", err)
		}
		return false
	})
}

// listedStrangers returns the listed URLs at which no member is connected.
func (r *Replica) listedStrangers() []string {
	listed := r.OthersListed()
	for _, m := range r.Store.Members() {
		if !r.Observes() && !r.Transport.ActiveSince(m.GetId()).IsZero() {
			listed = slices.DeleteFunc(listed, func(url string) bool { return slices.Contains(m.GetPeerUrls(), url) })
		}
	}
	return listed
}

// search looks for the members: they may have moved, or have other IDs by now. An observer that may follow takes a restored
// cluster instead of its own.
func (r *Replica) search(ctx context.Context, mayFollow bool) {
	self, members := r.Describe(false), r.Store.Members()
	survey := identity.Search(ctx, r.Network, self, members, r.OthersListed(), r.knownURLs())
	if cluster := survey.Successor(self); cluster != 0 && mayFollow && r.Observes() && !r.hasLeader() {
		r.Logger.Warn("the cluster of this observer is gone; it follows the one that serves at the addresses of --join", "cluster", fmt.Sprintf("%x", cluster))
		r.Fail(r.Follow(cluster))
		<-ctx.Done() // the directory is that of another cluster now
		return
	}
	r.report(survey.OtherClusters(self))
	for _, m := range survey.Running(self, members) {
		if !r.Observes() && r.Transport.ActiveSince(m.GetId()).IsZero() && !member.ShareURL(member.ByID(members, m.GetId()).GetPeerUrls(), m.GetPeerUrls()) {
			r.calledBy(m.GetId(), peer.Origin{URLs: m.GetPeerUrls(), Exact: true})
		}
	}
	r.askIfRemoved(ctx, member.At(r.knownURLs()), storage.AskTimeout)
}

// report sets what OtherClusters returns, and logs a change.
func (r *Replica) report(others []string) {
	switch {
	case slices.Equal(others, r.OtherClusters()):
		return
	case len(others) == 0:
		r.Logger.Info("no other cluster serves at the addresses of --join anymore")
	default:
		r.Logger.Error("another cluster serves at an address of --join, so a lock can have a holder in each. Stop the machines of one cluster and move their data away, or correct --join",
			"found", strings.Join(others, "; "))
	}
	r.others.Store(&others)
}

// knownURLs returns the peer URLs of other machines: the members in the store, those that somebody has last announced, and
// those of --join.
func (r *Replica) knownURLs() []string {
	urls := slices.Concat(r.OthersListed(), r.Callers())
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
