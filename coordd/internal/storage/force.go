package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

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
	if err := s.forgetSightings(); err != nil {
		return err
	}
	if s.Joins() {
		if err := s.saveAddress(datadir.Address{Proven: s.PeerURLs}); err != nil {
			return err
		}
	}
	if err := s.Dir.ClearNote(s.FS, datadir.Removed(s.MemberID)); err != nil {
		return err
	}
	if err := s.noteForced(); err != nil {
		return err
	}
	s.Logger.Warn("started a new cluster of only this member; remove --force-new-cluster from the command line, and add other members with 'member add' unless they run with --join")
	return nil
}

// noteForced records a forced start. Only a new flag is a decision for these data: one that was left in the settings must not
// exempt an erased member from [Storage.StopErased].
func (s *Storage) noteForced() error {
	isLeftOver, err := s.Dir.HasNote(s.FS, datadir.Forced)
	if err != nil || isLeftOver {
		return err
	}
	if err := s.Dir.ClearNote(s.FS, datadir.BeganEmpty); err != nil {
		return err
	}
	return s.Dir.SetNote(s.FS, datadir.Forced)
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

// checkAllGone fails if another member still runs: otherwise there would be two clusters with the same data.
func (s *Storage) checkAllGone(others []*coordpb.Member) error {
	if s.sightings.RefusedForce != nil {
		return s.refusedForceError()
	}
	restored := len(others) == 0 && s.soleVoterCause() == identity.Restored
	self, listed := &coordpb.Machine{Process: s.process, ClusterId: s.ClusterID, Waits: restored}, s.OthersListed()
	probed := identity.Search(context.Background(), s.Network, self, others, listed, s.Sightings().Unlisted(listed))
	if saw := s.livingCluster(probed, restored); len(saw) > 0 && (s.Joins() || restored) {
		return s.refuseForce(saw, restored)
	}
	if err := s.checkNotLeftOver(others); err != nil { // before any advice to stop the others
		return err
	}
	if s.HasSecret && len(probed.TLSFailures) > 0 {
		failure := probed.TLSFailures[0]
		return fmt.Errorf("coordd: --force-new-cluster removes all other members, but one may be running at %s: %s. Stop it first", failure.Where, failure.Detail)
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
	return nil
}

// livingCluster returns the signs that the cluster from which these data come may still have a majority.
func (s *Storage) livingCluster(probed identity.ProbeResults, restored bool) (saw identity.Sightings) {
	for _, a := range probed.Responses {
		isRunningMember := a.GetMachine().GetLogId() != 0 && !a.GetMachine().GetWaits()
		hasServed := func(seen identity.Sighting) bool {
			return seen.Kind == identity.Serving && seen.Cluster == a.GetClusterId()
		}
		isRelated := a.GetClusterId() == s.ClusterID || restored || slices.ContainsFunc(s.Sightings(), hasServed)
		if kind := a.ConflictWithNewCluster(); kind != "" && isRunningMember && isRelated {
			saw = append(saw, a.Sighting(kind, time.Now()))
		}
	}
	if s.HasSecret || restored {
		saw = append(saw, probed.TLSFailures...)
	}
	return saw
}

// refuseForce stores the refusal of a forced start, and returns it. A service manager repeats the start, which would otherwise
// succeed as soon as the other members restart.
func (s *Storage) refuseForce(saw identity.Sightings, restored bool) error {
	s.sightings.RefusedForce = &saw[0]
	if !restored { // without the flag, this machine is a part of that cluster
		saw = nil
	}
	if err := s.Remember(saw); err != nil {
		return errors.Join(s.refusedForceError(), err)
	}
	return s.refusedForceError()
}

func (s *Storage) refusedForceError() error {
	return fmt.Errorf("coordd: --force-new-cluster removes all other members, but %v. %s. "+
		"If you still need a new cluster then, stop all other members, and give the flag again",
		s.sightings.RefusedForce, adviseStaleFlag("The flag", "COORDD_FORCE_NEW_CLUSTER"))
}

// checkNotLeftOver refuses a flag that is left from an earlier forced start. After a power loss, the machine would force itself
// again, and the others would follow it and give up their newer data.
func (s *Storage) checkNotLeftOver(others []*coordpb.Member) error {
	forced, err := s.Dir.HasNote(s.FS, datadir.Forced)
	if forced && len(others) > 0 {
		return fmt.Errorf("%w: --force-new-cluster is left from an earlier start, and other members have joined since: remove the flag. "+
			"Force this machine again only if the others are lost for good, because that drops the writes that only they have: "+
			"first start it once without the flag, or delete the file %s",
			ErrConfig, s.Dir.NotePath(datadir.Forced))
	}
	return err
}
