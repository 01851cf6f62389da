package kvcore

import (
	"encoding/binary"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

// lastUndoKey, in bucket meta, holds the fields of an undo, each 8 bytes big-endian. The store needs no later format for it: a
// release that ignores it does not compact early.
var lastUndoKey = []byte("coorddLastUndo")

// undo is what the store remembers of the requests with the mark of an undo. Nothing tells when one is finished.
type undo struct {
	written int64 // the last revision that one has written
	source  int64 // the oldest revision from which one has read, and that was not compacted then
}

// LastUndo returns the last revision that a request with the mark of an undo has written, or 0.
func (s *Store) LastUndo() int64 { return s.view.Load().lastUndo.written }

// RecentUndoSource returns the revision that an unfinished undo would need. It returns 0 if that is compacted, or if puts have
// written this many bytes since the last undo. It reads the index of all history.
func (s *Store) RecentUndoSource(bytes int64) int64 {
	v := s.view.Load()
	last := v.lastUndo
	if last.source < max(v.compact, 1) {
		return 0
	}

	for version := range v.index.Versions(last.written) {
		if !version.Deleted && version.Written > last.written {
			bytes -= version.Bytes
		}
	}
	if bytes <= 0 {
		return 0
	}
	return last.source
}

// noteUndo follows each applied request.
func (s *Store) noteUndo(req proto.Message) {
	var source int64
	switch r := req.(type) {
	case *coordpb.Decoded:
		source = r.UndoSource
	case *coordpb.UserRequest:
		source = r.UndoSource
	}

	hasWritten := s.current.revision == s.txn.Main
	if source == 0 || !hasWritten {
		return
	}

	if earlier := s.current.lastUndo.source; earlier >= max(s.current.compact, 1) { // two may run at the same time
		source = min(source, earlier)
	}
	s.current.lastUndo = undo{written: s.current.revision, source: source}
	s.queue(backend.Meta, lastUndoKey, words(s.current.revision, source))
}

func loadLastUndo(st *loaded, r *backend.Reader) error {
	value := r.Get(backend.Meta, lastUndoKey)
	if value == nil {
		return nil
	}
	if len(value) != 16 {
		return fmt.Errorf("%w: %s has %d bytes", backend.ErrDamaged, lastUndoKey, len(value))
	}
	st.lastUndo = undo{written: int64(binary.BigEndian.Uint64(value)), source: int64(binary.BigEndian.Uint64(value[8:]))}
	return nil
}
