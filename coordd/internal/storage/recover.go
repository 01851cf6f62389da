package storage

import (
	"errors"
	"fmt"
	"os"

	"github.com/coordd/coordd/coordd/internal/storage/damage"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/hugepages"
)

// recover opens the log and the store. It also finishes the installation of a received snapshot if a
// crash interrupted it.
func (s *Storage) recover() (err error) {
	if store, err := os.Stat(s.Snaps.Store()); err == nil { // the store's index takes less memory than its file
		defer hugepages.Expect(store.Size())()
	}
	options := s.logOptions()
	// Look for damage in the store before the torn end of the log is cut off: a check after that
	// would report the log as sound.
	options.Repairing = s.examine
	if s.Log, s.Recovered, err = options.Open(s.FS, s.Dir.Log()); err != nil {
		return err
	}
	id, err := datadir.DecodeIdentity(s.Recovered.Metadata)
	if err != nil {
		return fmt.Errorf("coordd: %w", err)
	}
	s.ClusterID, s.MemberID = id.Cluster, id.Member
	if s.Store, err = s.installer().OpenStore(s.Recovered.Snapshot); err != nil {
		return err
	}
	// A damaged last frame looks like a torn write that nobody acknowledged, but applied entries were acknowledged.
	if applied, _ := s.Store.Applied(); applied > s.Recovered.LastIndex() {
		return fmt.Errorf("coordd: the log ends at entry %d, but the store has applied entry %d", s.Recovered.LastIndex(), applied)
	}
	if torn := s.Recovered.TornBytes; torn > 0 {
		s.Logger.Warn("removed an unfinished write from the end of the log; it was never acknowledged", "bytes", torn)
	}
	return s.Snaps.Clean()
}

// explain returns the damage in the data, or err if there is none: err may have another cause. It
// closes the log and the store.
func (s *Storage) explain(err error) error {
	_ = s.release()       // they were only read
	if disk.IsFull(err) { // the next start finishes what this one has begun
		return err
	}
	if damaged := s.examine(); damaged != nil {
		return damaged
	}
	return err
}

// examine returns an error that describes the damage in the data, or nil if there is none.
func (s *Storage) examine() error {
	if s.OpenStore != nil { // package damage reads only real files
		return nil
	}
	report, err := damage.Examine(s.Dir)
	if err == nil {
		err = report.Err()
	}
	if err != nil {
		return fmt.Errorf("coordd: %w", err)
	}
	return nil
}

// VoidLog records durably that the log must not be used again, because of cause. It returns the error for the operator.
func (s *Storage) VoidLog(cause error) error {
	under, err := s.Dir.Rebuild(s.FS)
	if err == nil {
		// If a rebuild has added this member as a learner, it must still be promoted.
		voter := under != nil && under.Replaced && under.Voter
		err = s.Dir.SaveRebuild(s.FS, &datadir.Rebuild{Lost: s.MemberID, Replaced: true, LogVoid: true, Voter: voter, Why: cause.Error()})
	}
	if err != nil {
		return errors.Join(cause, err)
	}
	report := damage.Report{Log: damage.Part{State: damage.Damaged, File: s.Dir.Log(), Offset: -1, Problem: cause.Error()}}
	return fmt.Errorf("coordd: %w", report.Err())
}
