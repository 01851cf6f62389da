package storage

import (
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/storage/snap"
)

// CheckReceived fails if the received file of a store contains damaged records.
func (s *Storage) CheckReceived(meta *raftpb.SnapshotMetadata) error {
	p := snap.PositionOf(meta)
	kind, err := s.Snaps.Pending(p)
	if kind != snap.Whole {
		return err
	}
	name := s.Snaps.Received(p, snap.Whole)
	if records, err := s.Snaps.HasRecords(name); err != nil || records && s.Observes() {
		return err
	}
	if err := snap.Verify(name); err != nil {
		return fmt.Errorf("coordd: the other member sent a damaged store: %w", err)
	}
	return nil
}

// Install replaces the store's contents with those of a received snapshot.
func (s *Storage) Install(meta *raftpb.SnapshotMetadata) error {
	defer s.defragmenter.hold()()
	return s.installer().Install(s.Store, snap.PositionOf(meta))
}
