package replica

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/identity"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/proto/coordpb"
)

const (
	// observerRounds is how much more rarely an observer with a leader calls: a fleet has many.
	observerRounds = 15
	// roundsBeforeFollowing keeps an observer from leaving its cluster during an election.
	roundsBeforeFollowing = 3
)

// noCopy is why a machine waits that has joined a cluster just before that was lost.
const noCopy = "this machine has no data, and its cluster has no leader to send them. " +
	"If no machine has them anymore, restore a backup, or empty all data directories to begin again"

// Presence tells the other machines where a running one is, and finds out where they are. It has no goroutine and no
// connection of its own, so a simulation can run it.
type Presence struct {
	*storage.Storage
	links Links
	fail  func(error) // see Config.Fail

	told       atomic.Pointer[[]string] // see KnownURLs
	others     atomic.Pointer[[]string] // see OtherClusters
	recorded   atomic.Bool              // the record of this member with --join has had its present address
	newest     newestObserver
	displacing sync.Once
	saidTaken  bool // owned by RecordAddress

	// Announce owns these.
	round, lonely int  // lonely counts the rounds since this machine had a leader
	stranded      int  // rounds in which this machine had no data, and no other one a leader
	suspected     int  // the round after the last one in which this member found another cluster
	left          bool // this process ends: the directory has a new cluster, machine or sighting
}

// Links is what a Presence needs of Raft and of the connections.
type Links interface {
	HasLeader() bool
	Propose(context.Context, proto.Message) (proto.Message, error)
	ActiveSince(member uint64) time.Time
	// Called makes this member dial another one where that is now.
	Called(member uint64, o peer.Origin)
	// AskIfRemoved ends this machine if one of the others knows that the cluster has removed its ID.
	AskIfRemoved(ctx context.Context, urls []string)
}

// NewPresence must be called before the store applies an entry.
func NewPresence(data *storage.Storage, links Links, fail func(error)) *Presence {
	p := &Presence{Storage: data, links: links, fail: fail}
	p.recorded.Store(p.Joins() && !p.Observes() && p.IsRecordedHere())
	return p
}

// AnswerMembers answers the call Members.
func (p *Presence) AnswerMembers(r *coordpb.MembersRequest) *coordpb.MembersResponse {
	if urls := r.GetPeerUrls(); len(urls) > 0 {
		p.told.Store(&urls)
	}
	if caller := r.GetCaller(); caller.GetClusterId() == p.ClusterID && caller.GetLogId() == 0 {
		p.newest.note(time.Now(), caller)
	}
	return p.Answer(r, p.links.HasLeader())
}

// OtherClusters returns a sentence for each address of --join at which another cluster serves.
func (p *Presence) OtherClusters() []string {
	if others := p.others.Load(); others != nil {
		return *others
	}
	return nil
}

// Announce asks the listed addresses once. That connects machines that have lost sight of each other, keeps those without data from
// bootstrapping a cluster, and finds other clusters.
func (p *Presence) Announce(ctx context.Context) {
	p.round, p.lonely = p.round+1, p.lonely+1
	if p.links.HasLeader() {
		p.lonely = 0
	}
	switch {
	case p.left:
	case p.lonely > 0:
		p.search(ctx, p.lonely >= roundsBeforeFollowing)
	case p.Observes() && p.hasTwin(ctx):
		p.Logger.Warn("a member runs on a copy of this machine's data, or this machine on a copy of its data; this one gets another ID")
		p.left = true
		p.fail(p.BecomeNewMachine())
	case !p.Observes() || p.round%observerRounds == 1 || len(p.OtherClusters()) > 0:
		self := p.Describe(true)
		probed := identity.Ask(ctx, p.Network, self, p.Store.Members(), p.dueURLs(), nil)
		p.reportIfRepeated(probed.OtherClusters(self))
		p.yieldToStronger(self, probed)
	}
	if p.left {
		return
	}
	if err := p.RemoveQuarantinedLogs(); err != nil {
		p.Logger.Warn("cannot delete a log that is not needed anymore", "error", err)
	}
}

// yieldToStronger ends the only voter of a second cluster, so that it waits for an operator. It may be a restored or forced
// machine that reached nobody at its start.
func (p *Presence) yieldToStronger(self *coordpb.Machine, probed identity.ProbeResults) {
	if len(p.OtherClusters()) == 0 || p.Observes() || !identity.IsOnlyVoter(p.Store.Members(), p.MemberID) {
		return
	}
	if saw := probed.Stronger(self, len(p.OthersListed())); saw != nil {
		p.yield(saw, "another cluster serves at the addresses of --join; this member stops serving, and keeps its data")
	}
}

func (p *Presence) yield(saw identity.Sightings, why string) {
	p.displacing.Do(func() {
		p.Logger.Error(why)
		p.left = true
		p.fail(p.Yield(saw))
	})
}

func (p *Presence) lastEntry() time.Time { return time.UnixMilli(p.Store.LastTime()) }

// IsWitness reports whether the word of another member may remove this one while it has no leader.
func (p *Presence) IsWitness(ctx context.Context, id uint64) bool {
	self, members := p.Describe(false), p.Store.Members()
	urls := member.ByID(members, id).GetPeerUrls()
	witnesses, _ := identity.Ask(ctx, p.Network, self, members, nil, urls).Witnesses(self, p.lastEntry())
	return len(witnesses) > 0 || len(urls) == 0
}

// hasTwin reports whether a member runs elsewhere with an ID of this machine. A bar of either would hit both.
func (p *Presence) hasTwin(ctx context.Context) bool {
	self, members := p.Describe(true), p.Store.Members()
	twins := slices.DeleteFunc(slices.Clone(members), func(m *coordpb.Member) bool {
		return m.GetId() == self.GetId() || member.MachineOf(m.GetId()) != member.MachineOf(self.GetId())
	})
	return len(identity.Ask(ctx, p.Network, self, members, nil, member.PeerURLs(twins)).Running(self, twins)) > 0
}

// dueURLs returns the listed URLs that a machine with a leader calls in this round. An observer calls all of them at its start
// and while it knows another cluster. Otherwise it takes them in turn, so that a long list costs no more than a short one.
func (p *Presence) dueURLs() []string {
	listed := p.listedNonMembers()
	if !p.Observes() || p.round == 1 || len(p.OtherClusters()) > 0 || len(listed) == 0 {
		return listed
	}
	return []string{listed[p.round/observerRounds%len(listed)]}
}

// listedNonMembers returns the listed URLs at which no member is connected.
func (p *Presence) listedNonMembers() []string {
	listed := p.OthersListed()
	for _, m := range p.Store.Members() {
		if !p.Observes() && !p.links.ActiveSince(m.GetId()).IsZero() {
			listed = slices.DeleteFunc(listed, func(url string) bool { return slices.Contains(m.GetPeerUrls(), url) })
		}
	}
	return listed
}

// search looks for the members: they may have moved, or have other IDs by now. An observer that may follow takes a restored
// cluster instead of its own.
func (p *Presence) search(ctx context.Context, mayFollow bool) {
	self, members, lastEntry := p.Describe(false), p.Store.Members(), p.lastEntry()
	probed := identity.Search(ctx, p.Network, self, members, p.OthersListed(), p.KnownURLs())
	if cluster := probed.Successor(self, lastEntry); cluster != 0 && mayFollow && p.Observes() && !p.links.HasLeader() {
		p.Logger.Warn("the cluster of this observer is gone; it follows the one that serves at the addresses of --join", "cluster", fmt.Sprintf("%x", cluster))
		p.left = true
		p.fail(p.Follow(cluster))
		return
	}
	if saw := probed.Replacement(self, lastEntry); saw != nil && !p.Observes() {
		p.yield(saw, "a cluster that was restored meanwhile serves at an address of --join; this member keeps its data, and waits")
		return
	}
	p.warnWithoutCopy(self.GetApplied() == 0 && !probed.Serves(self.GetClusterId()))
	witnesses, rivals := probed.Witnesses(self, lastEntry)
	p.report(slices.Compact(append(probed.OtherClusters(self), rivals...)))
	for _, m := range probed.Running(self, members) {
		if !p.Observes() && p.links.ActiveSince(m.GetId()).IsZero() && !member.ShareURL(member.ByID(members, m.GetId()).GetPeerUrls(), m.GetPeerUrls()) {
			p.links.Called(m.GetId(), peer.Origin{URLs: m.GetPeerUrls(), Exact: true})
		}
	}
	p.links.AskIfRemoved(ctx, witnesses)
}

// warnWithoutCopy logs noCopy once it has been true for some rounds. This machine knows no leader while its first copy
// arrives, so only the answers of others count.
func (p *Presence) warnWithoutCopy(isStranded bool) {
	if !isStranded {
		p.stranded = 0
		return
	}
	if p.stranded++; p.stranded == roundsBeforeFollowing {
		p.Logger.Warn(noCopy)
	}
}

// reportIfRepeated is report, but a member must find other clusters in two rounds in a row. One that was frozen and
// replaced still believes in its leader, so its own cluster looks like another. It knows better a round later.
func (p *Presence) reportIfRepeated(others []string) {
	if len(others) == 0 || p.Observes() || p.suspected == p.round {
		p.report(others)
	}
	if len(others) > 0 {
		p.suspected = p.round + 1
	}
}

// report sets what OtherClusters returns, and logs a change.
func (p *Presence) report(others []string) {
	switch {
	case slices.Equal(others, p.OtherClusters()):
		return
	case len(others) == 0:
		p.Logger.Info("no other cluster serves at the addresses of --join anymore")
	default:
		p.Logger.Error("another cluster serves at an address of --join, so a lock can have a holder in each. Stop the machines of one cluster and move their data away, or correct --join",
			"found", strings.Join(others, "; "))
	}
	p.others.Store(&others)
}

// KnownURLs returns the peer URLs of other machines: the members in the store, those that somebody has last announced, and
// those of --join.
func (p *Presence) KnownURLs() []string {
	urls := slices.Concat(p.OthersListed(), p.Callers())
	if told := p.told.Load(); told != nil {
		urls = append(urls, *told...)
	}
	for _, m := range p.Store.Members() {
		urls = append(urls, m.GetPeerUrls()...)
	}
	slices.Sort(urls)
	return slices.DeleteFunc(slices.Compact(urls), func(url string) bool {
		return p.Joins() && slices.Contains(p.PeerURLs, url)
	})
}
