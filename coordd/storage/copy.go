package storage

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"github.com/coordd/coordd/coordd/disk"
	"github.com/coordd/coordd/coordd/member"
	"github.com/coordd/coordd/coordd/snap"
	"github.com/coordd/coordd/proto/coordpb"
)

// An observer has a copy of the store but is not a member of the cluster. It has no log: its source, a member or another
// observer, sends every committed entry after the last one in the copy.
//
//	<data-dir>/observer/lock
//	<data-dir>/observer/<cluster-id>/  the copy, in the files of package snap
//
// Without --data-dir, the copy is in memory. A machine of --join has its copy where a member has its store.

// ErrNoSource says that no source of an observer answers.
var ErrNoSource = errors.New("coordd: no source of --observe answers")

// openCopy opens the observer's copy of the cluster that its sources belong to.
func (s *Storage) openCopy() error {
	cluster, err := s.askMembers(context.Background(), member.At(s.Observe), func(*coordpb.MembersResponse) error { return nil })
	if err != nil {
		return fmt.Errorf("%w; give the peer URLs of members, not their client URLs: %w", ErrNoSource, err)
	}
	s.ClusterID, s.MemberID = cluster.ClusterId, member.RandomID()
	if s.InMemory {
		s.FS = disk.NewVolatile()
	}
	root := filepath.Join(s.Dir.Data, "observer")
	if err := s.lockDir(root, filepath.Join(root, "lock")); err != nil {
		return err
	}
	if s.Snaps, err = snap.Open(s.FS, filepath.Join(root, strconv.FormatUint(s.ClusterID, 16))); err != nil {
		return err
	}
	s.Store, err = s.installer().OpenCopy(cluster.Members, s.Logger)
	return err
}

// openJoinedCopy opens the copy of an observer that may become a member.
func (s *Storage) openJoinedCopy() (err error) {
	s.MemberID = member.RandomID()
	if s.Store, err = s.installer().OpenCopy(nil, s.Logger); err != nil { // a new copy gets the members from its source
		return err
	}
	if s.Force {
		return s.forceCopy()
	}
	if s.Observe = s.OthersListed(); len(s.Observe) == 0 {
		s.Observe = s.Join // its copy and the calls of the members name other sources
	}
	return nil
}

// DropCopy makes the next start of an observer get a new copy.
func (s *Storage) DropCopy() error {
	if s.InMemory {
		return nil
	}
	return os.Remove(s.Snaps.Store())
}
