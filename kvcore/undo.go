package kvcore

import (
	"encoding/binary"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

// lastUndoKey, in bucket meta, holds the result of LastUndo, 8 bytes big-endian. The store needs no later format for it: a
// release that ignores it does not compact early.
var lastUndoKey = []byte("coorddLastUndo")

// LastUndo returns the last revision that a request with the mark of an undo has written, or 0.
func (s *Store) LastUndo() int64 { return s.view.Load().lastUndo }

// IsUndoRecent reports whether the history has an undo after which puts have written fewer than this many bytes. It reads the
// index of all history.
func (s *Store) IsUndoRecent(bytes int64) bool {
	v := s.view.Load()
	if v.lastUndo <= max(v.compact, 0) {
		return false
	}

	for version := range v.index.Versions(v.lastUndo) {
		if !version.Deleted && version.Written > v.lastUndo {
			bytes -= version.Bytes
		}
	}
	return bytes > 0
}

// noteUndo follows each applied request.
func (s *Store) noteUndo(req proto.Message) {
	var isUndo bool
	switch r := req.(type) {
	case *coordpb.Decoded:
		isUndo = r.Undo
	case *coordpb.UserRequest:
		isUndo = r.Undo
	}

	hasWritten := s.current.revision == s.txn.Main
	if isUndo && hasWritten {
		s.current.lastUndo = s.current.revision
		s.queue(backend.Meta, lastUndoKey, words(s.current.revision))
	}
}

func loadLastUndo(st *loaded, r *backend.Reader) error {
	value := r.Get(backend.Meta, lastUndoKey)
	if value == nil {
		return nil
	}
	if len(value) != 8 {
		return fmt.Errorf("%w: %s has %d bytes", backend.ErrDamaged, lastUndoKey, len(value))
	}
	st.lastUndo = int64(binary.BigEndian.Uint64(value))
	return nil
}
