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

// LastUndo returns the revision after the last request that was marked as an undo, or 0.
func (s *Store) LastUndo() int64 { return s.view.Load().lastUndo }

// noteUndo follows each applied request.
func (s *Store) noteUndo(req proto.Message) {
	var isUndo bool
	switch r := req.(type) {
	case *coordpb.Decoded:
		isUndo = r.Undo
	case *coordpb.UserRequest:
		isUndo = r.Undo
	}

	if isUndo {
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
