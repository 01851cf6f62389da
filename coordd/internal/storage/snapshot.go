package storage

import (
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/storage/snap"
)

// CheckReceived fails if a received full snapshot contains damaged records, or if merging a delta would fill the disk.
func (s *Storage) CheckReceived(meta *raftpb.SnapshotMetadata) error {
	p := snap.PositionOf(meta)
	kind, err := s.Snaps.Pending(p)
	if kind == snap.Delta {
		total, inUse := s.Store.Size()
		return s.Snaps.CheckRoom(s.FS.Allocated(s.Snaps.Received(p, kind)) - (total - inUse))
	}
	if kind != snap.Whole {
		return err
	}
	if err := snap.Verify(s.Snaps.Received(p, snap.Whole)); err != nil {
		return fmt.Errorf("coordd: the other member sent a damaged store: %w", err)
	}
	return nil
}

// Install replaces the store's contents with those of a received snapshot.
func (s *Storage) Install(meta *raftpb.SnapshotMetadata) error {
	defer s.defragmenter.hold()()
	return s.installer().Install(s.Store, snap.PositionOf(meta))
}
