package storage

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"

	"github.com/coordd/coordd/coordd/internal/cluster/identity"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

// A member with Config.Join starts at once only where it last voted. Elsewhere it waits: Open sets Waits, and Reconsider asks
// the other machines until package identity knows what to do.

// checkAddress is checkOwner for a member with Config.Join.
func (s *Storage) checkAddress(stored *coordpb.Member) error {
	if len(s.Sightings()) > 0 {
		s.Waits = true
		return nil
	}
	if !identity.IsOnlyVoter(s.Store.Members(), s.MemberID) {
		s.Waits = s.address.Displaced || !s.isWhereItVoted(stored)
		return nil
	}
	if len(s.OthersListed()) == 0 && s.isWhereItVoted(stored) {
		if s.address.Alone || len(s.Store.Members()) > 1 {
			return nil
		}
		return s.saveAddress(datadir.Address{Proven: s.PeerURLs, Alone: true})
	}
	if s.soleVoterCause() == identity.RanAlone && len(s.OthersListed()) > 0 {
		if dropped, err := s.dropIfNeverUsed(); dropped || err != nil {
			return err
		}
	}
	s.Waits = s.soleVoterCause() != identity.Joined || !s.isWhereItVoted(stored)
	return nil
}

func (s *Storage) saveAddress(a datadir.Address) error {
	a.Member = s.MemberID
	return s.Dir.SaveAddress(s.FS, a)
}

// isWhereItVoted reports whether the others find this machine at the URLs of its record, or at those that it has proved.
func (s *Storage) isWhereItVoted(stored *coordpb.Member) bool {
	if s.isAt(stored) || member.ShareAddress(s.address.Proven, s.PeerURLs) {
		return true
	}
	here := s.endpoints(s.PeerURLs)
	return slices.ContainsFunc(s.endpoints(stored.GetPeerUrls()), func(e string) bool { return slices.Contains(here, e) })
}

// endpoints returns the hosts and ports for which URLs stand, without their schemes. A name does not stand for a loopback address:
// on Debian, the name of every machine does.
func (s *Storage) endpoints(urls []string) (all []string) {
	for _, text := range urls {
		u, err := url.Parse(text)
		if err != nil || u.Port() == "" {
			continue
		}
		all = append(all, u.Host)
		if _, err := netip.ParseAddr(u.Hostname()); err == nil {
			continue
		}
		for _, ip := range s.list().Addresses(u.Hostname()) {
			if !ip.IsLoopback() {
				all = append(all, net.JoinHostPort(ip.Unmap().String(), u.Port()))
			}
		}
	}
	return all
}

// soleVoterCause returns how this member came to be the only voter.
func (s *Storage) soleVoterCause() identity.SoleVoterCause {
	switch {
	case s.address.Alone:
		return identity.RanAlone
	case s.address.Member != 0:
		return identity.Joined
	case s.Store.EpochDue():
		return identity.Restored
	case s.Store.VoterPolicy() == nil:
		return identity.RanAlone
	}
	return identity.Joined
}

// IsRestored reports whether this member is the only voter of restored data, and has not run yet.
func (s *Storage) IsRestored() bool {
	return identity.IsOnlyVoter(s.Store.Members(), s.MemberID) && s.soleVoterCause() == identity.Restored
}

// dropIfNeverUsed makes a machine that was started once, but never got a write, one without data.
func (s *Storage) dropIfNeverUsed() (dropped bool, err error) {
	if applied, _ := s.Store.Applied(); applied != s.Recovered.LastIndex() || s.Store.HasHadKeys() || len(s.Store.Members()) > 1 {
		return false, nil
	}
	if err := s.release(); err != nil {
		return false, err
	}
	used, err := s.storeIs(hasRecords)
	if err != nil {
		return false, err
	}
	if used {
		return false, s.recover()
	}
	s.Logger.Info("this machine has run alone, but nothing was written to it; it looks for the cluster of --join")
	if err := s.Dir.QuarantineLog(s.FS, datadir.QuarantinedLog{Member: s.MemberID}); err != nil {
		return false, err
	}
	s.Store, s.Log, s.Recovered, s.ClusterID, s.MemberID = nil, nil, nil, 0, 0
	return true, s.checkNoStore()
}

// Reconsider asks the other machines once. It returns why this member must go on waiting, which is "" for a short wait.
// Its error is [ErrRestart] if the next Open can continue.
func (s *Storage) Reconsider(ctx context.Context) (why string, err error) {
	under, err := s.Dir.Rebuild(s.FS)
	if err != nil {
		return "", err
	}
	self, members, listed := s.Describe(false), s.Store.Members(), s.OthersListed()
	d := identity.Decide(identity.Member{
		Self: self, Members: members, LastIndex: s.Recovered.LastIndex(), SoleVoterCause: s.soleVoterCause(),
		Proven: s.address.Proven, Displaced: s.address.Displaced, HasNotMoved: s.isWhereItVoted(member.ByID(members, s.MemberID)),
		Replacing: under != nil && under.Replaced && under.Lost == s.MemberID,
		Confirmed: s.hasMovedToFlag() && !s.sightings.StaleMovedTo,
		Seen:      s.Sightings(), Unopposed: s.unopposed, Unverified: s.unverified,
	}, identity.Search(ctx, s.Network, self, members, listed, slices.Concat(s.Callers(), s.Sightings().Unlisted(listed))))
	if err := s.Remember(d.Saw); err != nil { // a process that ended might forget what it has seen
		if d.Do == identity.Wait {
			return fmt.Sprintf("%s. Also, %v", s.explainWait(d), err), nil
		}
		return err.Error(), nil
	}
	if ctx.Err() != nil { // the probe is incomplete
		return "", context.Cause(ctx)
	}
	return s.act(ctx, d)
}

// act carries out a decision. Its results are those of Reconsider.
func (s *Storage) act(ctx context.Context, d identity.Decision) (why string, err error) {
	switch d.Do {
	case identity.Wait:
		s.unopposed, s.unverified = 0, 0
		return s.explainWait(d), nil
	case identity.AskAgain:
		s.unopposed, s.unverified = s.unopposed+1, 0
		return "", nil
	case identity.Verify:
		s.unopposed, s.unverified = 0, s.unverified+1
		return "", nil
	case identity.Replace:
		return s.replaceMoved(ctx, d)
	case identity.Vote:
		if err := s.forgetSightings(); err != nil {
			return "", err
		}
		s.Logger.Warn("this member continues at its present address", "urls", s.PeerURLs, "reason", d.Why)
		err = s.saveAddress(datadir.Address{Proven: s.PeerURLs})
	case identity.Leave:
		s.Logger.Info("this machine puts its log aside and becomes an observer", "reason", d.Why)
		err = s.becomeObserver(0)
	case identity.Split:
		s.Logger.Warn("this data is a copy; this machine puts its log aside and becomes an observer", "reason", d.Why)
		err = s.becomeObserver(member.RandomID())
	}
	if err != nil {
		return "", err
	}
	return "", ErrRestart
}

// replaceMoved lets the cluster replace this member with a learner at its present address. The next Open is an observer with the
// ID of that learner, so the store is kept. The record of a rebuild makes the learner ask for the vote.
func (s *Storage) replaceMoved(ctx context.Context, d identity.Decision) (why string, err error) {
	voter := !member.ByID(s.Store.Members(), s.MemberID).GetIsLearner()
	if err := s.Dir.SaveRebuild(s.FS, &datadir.Rebuild{Lost: s.MemberID, Replaced: true, Voter: voter, Why: "it has moved"}); err != nil {
		return "", err
	}
	request := &coordpb.MemberReplaceRequest{ClusterId: s.ClusterID, Id: s.MemberID, PeerUrls: d.PeerURLs, Moved: true}
	answer, err := s.Network.Replace(ctx, d.Ask, request)
	if err != nil {
		return "this machine has a new address, and the cluster has not recorded that yet: " + err.Error(), nil
	}
	s.Logger.Info("the cluster has recorded the new address of this machine, under a new member ID",
		"urls", s.PeerURLs, "was", fmt.Sprintf("%x", s.MemberID), "is", fmt.Sprintf("%x", answer.GetId()))
	if err := s.becomeObserver(answer.GetId()); err != nil {
		return "", err
	}
	return "", ErrRestart
}

// Displace records that the cluster expects this member at another address, so that the next Open waits. It returns the reason
// for which the member must end.
func (s *Storage) Displace() error {
	s.sightings.StaleMovedTo = s.hasMovedToFlag()
	if err := s.saveSightings(); err != nil {
		return err
	}
	if err := s.saveAddress(datadir.Address{Displaced: true}); err != nil {
		return err
	}
	return fmt.Errorf("%w: the cluster has recorded this member at another address", ErrRestart)
}

// storeIs opens the closed store for a question.
func (s *Storage) storeIs(holds func(backend.Backend) bool) (bool, error) {
	store, err := s.installer().Open(s.Snaps.Store())
	if err != nil {
		return false, err
	}
	answer := holds(store)
	if err := store.Close(); err != nil {
		return false, fmt.Errorf("coordd: close the store: %w", err)
	}
	return answer, nil
}
