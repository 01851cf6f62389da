package storage

import (
	"errors"
	"fmt"
	"io"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/peer"
	"github.com/coordd/coordd/coordd/snap"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
)

// TransferTimeout limits how long a member that receives a store may take per chunk, or to report what it already holds.
const TransferTimeout = 30 * time.Second

// ErrSuspect stops this member from sending its store while the store may be damaged. It would
// replace the sound store of a lagging follower, and the sound stores could then be the minority in
// the next comparison.
var ErrSuspect = errors.New("coordd: this member does not send its store, because the alarm CORRUPT is raised for it")

// OpenSnapshot opens the newest durable state, to send it to a follower.
func (s *Storage) OpenSnapshot() (peer.Snapshot, error) {
	if s.Store.Corrupt(s.MemberID) {
		return peer.Snapshot{}, ErrSuspect
	}
	snapshot, err := s.Store.Snapshot()
	if err != nil {
		return peer.Snapshot{}, err
	}
	return peer.Snapshot{
		Index:     snapshot.Index,
		Term:      snapshot.Term,
		ConfState: snapshot.ConfState,
		Bytes:     snapshot.Size(),
		WriteTo:   snapshot.WriteTo,
		Delta: func(h kvcore.Held) io.WriterTo {
			if delta, ok := snapshot.Delta(h); ok {
				return delta
			}
			return nil
		},
		WriteRecords: snapshot.All().WriteTo,
		Close:        snapshot.Close,
	}, nil
}

// CheckReceived fails if a received whole store contains damaged records. The checksum of the
// transfer cannot show damage on the sender's disk.
func (s *Storage) CheckReceived(meta *raftpb.SnapshotMetadata) error {
	p := snap.PositionOf(meta)
	kind, err := s.Snaps.Pending(p)
	if err != nil || kind != snap.Whole {
		return err
	}
	if err := backend.VerifyBolt(s.Snaps.Received(p)); err != nil {
		return fmt.Errorf("coordd: the other member sent a damaged store: %w", err)
	}
	return nil
}

// Install replaces the store's contents with those of a received snapshot.
func (s *Storage) Install(meta *raftpb.SnapshotMetadata) error {
	defer s.defragmenter.hold()()
	return s.installer().Install(s.Store, snap.PositionOf(meta))
}
