package storage

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/recipes/input"
)

// checkOwner refuses the data of another member: two processes must never vote as one, and a copied
// directory would allow that. A member may return with another name or with other peer URLs, because
// both can change while it is down. If both differ, the flags are another member's.
func (s *Storage) checkOwner() error {
	if err := s.checkNotRemoved(); err != nil {
		return err
	}
	if s.Store.Removed(s.MemberID) {
		return nil // the others may still need its vote: see package replica
	}
	members := s.Store.Members()
	stored := member.ByID(members, s.MemberID)
	if stored == nil {
		return s.explain(fmt.Errorf("coordd: the store in %s does not contain its own member %x", s.Dir.Snap(), s.MemberID))
	}
	if s.Joins() {
		return s.checkAddress(stored)
	}
	if err := s.checkSightingsWithoutJoin(); err != nil {
		return err
	}
	if err := s.forgetSightings(); err != nil {
		return err
	}

	if s.isFreshlyRestored() && len(members) == 1 && s.ListsMembers && !s.Force {
		return s.checkRestoredAlone(stored)
	}
	return s.checkFlagsAreOf(stored)
}

// checkFlagsAreOf fails unless the flags have the name or a peer URL of the stored member, and are not those of another one.
func (s *Storage) checkFlagsAreOf(stored *coordpb.Member) error {
	if stored.Name == "" || s.isAt(stored) || stored.Name == s.Name && !slices.ContainsFunc(s.Store.Members(), s.isExactly) {
		return nil
	}
	if s.isFreshlyRestored() {
		return s.restoredForOtherFlagsError(stored)
	}
	return s.otherOwnerError(stored)
}

func (s *Storage) otherOwnerError(stored *coordpb.Member) error {
	urls := strings.Join(s.PeerURLs, ",")
	err := fmt.Errorf("coordd: the data in %s belongs to member %s at %s, but the flags say %s at %s: use the flags of that member, with --join if it had that, or another --data-dir. If that member itself has a new name and new URLs, start it with --name %s, run 'coordctl member update %x --peer-urls=%s', and then restart it with the new name",
		s.Dir.Data, stored.Name, strings.Join(stored.PeerUrls, ","), s.Name, urls, input.ShellWord(stored.Name), stored.Id, input.ShellWord(urls))
	if s.isUnnamed() {
		return fmt.Errorf("%w. If the data was restored, and you need no write since then, %s", err, s.adviseRestoreAgain())
	}
	return err
}

// isAt reports whether the flags have a peer URL of m. No two members of a cluster share one.
func (c *Config) isAt(m *coordpb.Member) bool {
	return member.ShareAddress(m.PeerUrls, c.PeerURLs) || member.ShareAddress(m.PeerUrls, c.ListenPeerURLs)
}

// isExactly reports whether the flags have both the name and a peer URL of m.
func (c *Config) isExactly(m *coordpb.Member) bool { return m.Name == c.Name && c.isAt(m) }

// StopRemoved records that another member has reported the removal of this one, so that every later Open fails. After a forced start,
// the removed members may be a majority of the old cluster, and would serve again whenever the forced one is down. It returns the
// reason for which this member must end.
func (s *Storage) StopRemoved() error {
	if s.Observes() {
		return s.RemovedError(s.MemberID)
	}
	return errors.Join(s.notedRemovalError(), s.Dir.SetNote(s.FS, datadir.Removed(s.MemberID)))
}

// checkNotRemoved refuses the data after StopRemoved.
func (s *Storage) checkNotRemoved() error {
	removed, err := s.Dir.HasNote(s.FS, datadir.Removed(s.MemberID))
	if err != nil || !removed {
		return err
	}
	return s.notedRemovalError()
}

func (s *Storage) notedRemovalError() error {
	if s.Store.Removed(s.MemberID) { // its own cluster has decided that
		return s.RemovedError(s.MemberID)
	}
	return fmt.Errorf("%w. Only if another member was forced by mistake, and you give up what was written there since: "+
		"stop all members of the forced cluster for good, and delete the file %s",
		s.RemovedError(s.MemberID), s.Dir.NotePath(datadir.Removed(s.MemberID)))
}

// RemovedError tells the user why a removed member ends and what to do.
func (s *Storage) RemovedError(id uint64) error {
	return fmt.Errorf("coordd: member %x was removed from the cluster and cannot rejoin. "+
		"Keep its data: after a forced start of another member, they may have writes that the cluster lacks. "+
		"To use %s again, stop its service, run 'member add', and give it the settings that this prints, "+
		"including --initial-cluster-state existing. Only then move the data aside, and start it: `%s`",
		id, s.Name, s.moveAside(time.Now()))
}
