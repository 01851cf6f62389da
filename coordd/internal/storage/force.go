package storage

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/identity"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/proto/coordpb"
)

// force makes this member a cluster of its own with its existing data, for a cluster whose
// majority cannot be recovered.
//
// It applies all entries of the log, although some may never have been committed: the commit index
// is not always written, so a cut at the last known one could lose acknowledged writes. Membership
// changes among these entries have no effect.
func (s *Storage) force() error {
	urls, err := member.Normalize(s.PeerURLs)
	if err != nil {
		return fmt.Errorf("%w: --initial-advertise-peer-urls: %w", ErrConfig, err)
	}
	others, self := s.Store.Members(), &coordpb.Member{Id: s.MemberID}
	if at := slices.IndexFunc(others, func(m *coordpb.Member) bool { return m.Id == s.MemberID }); at >= 0 {
		self = proto.CloneOf(others[at])
		others = slices.Delete(others, at, at+1)
	}
	if err := s.checkAllGone(others); err != nil {
		return err
	}
	self.Name, self.PeerUrls = s.Name, urls
	if err := s.Store.Force(self, s.Recovered.LastIndex()); err != nil {
		return fmt.Errorf("coordd: force a new cluster: %w", err)
	}
	if s.Joins() {
		if err := s.saveAddress(datadir.Address{Proven: s.PeerURLs}); err != nil {
			return err
		}
		if err := s.Dir.MarkForced(s.FS); err != nil {
			return err
		}
	}
	s.Logger.Warn("started a new cluster of only this member; remove --force-new-cluster from the command line, and add other members with 'member add' unless they run with --join")
	return nil
}

// forceCopy is force for the open copy of an observer.
func (s *Storage) forceCopy() error {
	if err := s.checkAllGone(s.Store.Members()); err != nil {
		return err
	}
	index, term := s.Store.Applied()
	if index == 0 {
		return fmt.Errorf("coordd: %s has no complete copy of the cluster to continue with", s.Dir.Data)
	}
	if err := s.release(); err != nil {
		return err
	}
	if err := s.becomeMember(s.MemberID, wal.Position{Index: index, Term: term}); err != nil {
		return err
	}
	return s.openMember()
}

// checkAllGone fails if another member still runs: otherwise there would be two clusters with the
// same identity.
func (s *Storage) checkAllGone(others []*coordpb.Member) error {
	self := &coordpb.Machine{Process: s.process, ClusterId: s.ClusterID}
	probed := identity.Search(context.Background(), s.Network, self, others, s.OthersListed(), nil)
	if s.HasSecret && probed.TLSErr != nil {
		return fmt.Errorf("coordd: --force-new-cluster removes all other members, but one may be running at %w. Stop it first", probed.TLSErr)
	}
	for _, a := range probed.Responses {
		other := a.GetMachine()
		if a.GetClusterId() != s.ClusterID || other.GetWaits() {
			continue
		}
		if other.GetHasLeader() || other.GetLogId() != 0 || other == nil && member.ShareURL(member.PeerURLs(others), []string{a.URL}) {
			return fmt.Errorf("coordd: --force-new-cluster removes all other members, but at least one of %s is running: stop them first. If the new cluster exists already, remove the flag",
				member.Describe(a.GetMembers()))
		}
	}
	return s.checkNotLeftOver(others)
}

// checkNotLeftOver refuses a flag that is left from an earlier forced start. After a power loss, the machine would force itself
// again, and the others would follow it and give up their newer data.
func (s *Storage) checkNotLeftOver(others []*coordpb.Member) error {
	forced, err := s.Dir.Forced(s.FS)
	if forced && len(others) > 0 {
		return fmt.Errorf("%w: --force-new-cluster is left from an earlier start, and other members have joined since: remove the flag. "+
			"To force this machine again, first start it once without it", ErrConfig)
	}
	return err
}
