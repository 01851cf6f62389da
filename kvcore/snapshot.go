package kvcore

import (
	"errors"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/kvcore/backend"
)

// Snapshot is the whole store as of a flush. It keeps the backend open until Close.
type Snapshot struct {
	Index, Term uint64
	ConfState   *raftpb.ConfState

	*backend.Reader // its WriteTo writes a file that the backend opens
}

// Snapshot returns the store as of the last Flush. It waits for a running Flush or Merge.
func (s *Store) Snapshot() (Snapshot, error) {
	s.flushing.Lock()
	defer s.flushing.Unlock()
	reader := s.view.Load().backend.Reader()
	if reader == nil {
		return Snapshot{}, ErrClosed
	}
	st, err := loadSome(reader, loadConfState)
	if err != nil {
		reader.Release()
		return Snapshot{}, err
	}
	return Snapshot{st.applied.index, st.applied.term, st.cluster.confState, reader}, nil
}

// Close releases the backend.
func (s Snapshot) Close() { s.Release() }

// Restore replaces the whole store with the one in b, which another member has written at
// a later log position. Cursors stay valid and continue from their revisions. The old
// backend is closed after its last reader. The store owns b unless Restore fails.
func (s *Store) Restore(b backend.Backend) error {
	if err := s.keepJournal(b); err != nil {
		return err
	}
	st, err := load(b)
	if err != nil {
		return err
	}
	s.flushing.Lock()
	defer s.flushing.Unlock()
	return s.replace(st, b)
}

// replace makes the loaded state current, with backend b.
func (s *Store) replace(st *loaded, b backend.Backend) error {
	s.mu.Lock()
	before := s.current
	if s.closed {
		s.mu.Unlock()
		return ErrClosed
	}
	if st.applied.index < before.applied.index || st.revision < before.revision {
		s.mu.Unlock()
		return errors.New("kvcore: restore: the other store is older")
	}
	s.adopt(st, b)
	s.mu.Unlock()
	if b != before.backend {
		before.backend.Retire()
	}
	for _, c := range s.watchers.wakeAll(before.revision + 1) {
		c.ready()
	}
	s.notified.Store(st.revision)
	return nil
}
