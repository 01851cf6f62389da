package replica

import (
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/coordd/internal/cluster/identity"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/kvcore"
)

// A member with --join keeps its record in line with its address. Package storage has checked that it may vote there.

// Origin returns what this member tells those that it calls.
func (p *Presence) Origin() peer.Origin {
	if !p.Joins() {
		return peer.Origin{URLs: p.RecordedURLs()}
	}
	o := peer.Origin{URLs: p.PeerURLs, Exact: true}
	if p.recorded.Load() {
		o.Applied, _ = p.Store.Applied()
	}
	return o
}

// IsRecordedHere reports whether the record of this member has its present address.
func (p *Presence) IsRecordedHere() bool { return member.ShareURL(p.RecordedURLs(), p.PeerURLs) }

// RecordAddress tries once to give the record of this member its present address. It reports whether the record has that.
func (p *Presence) RecordAddress(ctx context.Context) bool {
	if p.IsRecordedHere() {
		p.recorded.Store(true)
		return true
	}
	_, err := p.links.Propose(ctx, &pb.MemberUpdateRequest{ID: p.MemberID, PeerURLs: p.PeerURLs})
	if !errors.Is(err, kvcore.ErrPeerURLExists) {
		p.recorded.Store(err == nil)
		return err == nil
	}
	if !p.saidTaken {
		p.saidTaken = true
		p.Logger.Info("the record of another member still has the address of this one; this one votes, and updates its record later")
	}
	if parked := identity.Parked(p.MemberID); !slices.Equal(p.RecordedURLs(), parked) {
		_, _ = p.links.Propose(ctx, &pb.MemberUpdateRequest{ID: p.MemberID, PeerURLs: parked}) // the next round repeats it
	}
	return false
}

// CheckRecord ends this member if its record has moved away from it.
func (p *Presence) CheckRecord() {
	urls := p.RecordedURLs()
	if p.recorded.Load() && len(urls) > 0 && !member.ShareAddress(urls, p.PeerURLs) && !identity.IsOnlyVoter(p.Store.Members(), p.MemberID) {
		p.Displaced()
	}
}

// Displaced ends this member, because a copy of it may vote at the address of its record.
func (p *Presence) Displaced() {
	p.displacing.Do(func() {
		p.Logger.Warn("the cluster has recorded this member at another address; it stops voting here")
		p.fail(p.Displace())
	})
}
