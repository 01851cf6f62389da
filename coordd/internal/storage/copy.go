package storage

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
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
	if why := peer.TLSFailure(err); why != "" && s.HasSecret {
		return fmt.Errorf("%w: %s", ErrNoSource, why)
	}
	if err != nil {
		return fmt.Errorf("%w; give the peer URLs of members, not their client URLs: %w", ErrNoSource, err)
	}
	s.ClusterID, s.MemberID = cluster.ClusterId, member.RandomID()
	if s.InMemory {
		s.FS = disk.NewVolatile()
	}
	root := s.Dir.Copies()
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
func (s *Storage) openJoinedCopy(o datadir.Observer) (err error) {
	if err := s.takeID(o); err != nil {
		return err
	}
	if s.Store, err = s.installer().OpenCopy(nil, s.Logger); err != nil { // a new copy gets the members from its source
		return err
	}
	if err := s.loadSightings(); err != nil {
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

// takeID gives this process an ID that no other one gets, also not with a copy of the directory.
func (s *Storage) takeID(o datadir.Observer) error {
	s.ClusterID, s.MemberID = o.Cluster, o.Next
	if o.Next == 0 {
		s.MemberID = member.NextID(o.Last)
		if err := s.Dir.EndRebuild(s.FS); err != nil { // the vote that it promises was for another ID
			return err
		}
	}
	if err := s.Dir.QuarantineLog(s.FS, datadir.QuarantinedLog{Member: o.Last, Epoch: o.Epoch}); err != nil { // a crash may have left one
		return err
	}
	return s.Dir.BecomeObserver(s.FS, datadir.Observer{Cluster: s.ClusterID, Last: s.MemberID})
}

// DropCopy makes the next start of an observer get a new copy. With Config.Join the old one is put aside: after a restore or a
// forced start, it may be the only one with the last writes.
func (s *Storage) DropCopy() error {
	switch applied, _ := s.Store.Applied(); {
	case s.InMemory:
		return nil
	case !s.Joins() || applied == 0:
		return s.Snaps.RemoveStore()
	}
	revision := s.Store.Revision()
	dir, err := s.Dir.QuarantineStore(s.FS, s.ClusterID, s.epoch())
	if err != nil {
		return fmt.Errorf("coordd: put the copy aside: %w", err)
	}
	s.Logger.Warn("put the old data of this machine aside; after a restore or a forced start, they may have acknowledged writes that the cluster lacks",
		"directory", dir, "revision", revision)
	return nil
}

// Follow makes the next start of an observer get a copy of another cluster. It returns the reason for which the observer must end.
func (s *Storage) Follow(cluster uint64) error {
	if err := s.DropCopy(); err != nil {
		return err
	}
	if err := s.Dir.BecomeObserver(s.FS, datadir.Observer{Cluster: cluster, Last: s.MemberID}); err != nil {
		return err
	}
	return fmt.Errorf("%w: this observer follows another cluster", ErrRestart)
}
