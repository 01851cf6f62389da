package kvcore

import (
	"encoding/binary"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

// lastUndoKey, in bucket meta, holds the fields of undos, each 8 bytes big-endian. The store needs no later format for it: a
// release that ignores it does not compact early.
var lastUndoKey = []byte("coorddLastUndo")

// undo is what the store remembers of the requests with the mark of an undo. Nothing tells when one is finished.
type undo struct {
	written int64 // the last revision that it has written
	source  int64 // the revision from which it reads
}

// undos has the last undo, and the one before that with an older source. Both may be running.
type undos struct{ last, earlier undo }

// LastUndo returns the last revision that a request with the mark of an undo has written, or 0.
func (s *Store) LastUndo() int64 { return s.view.Load().undos.last.written }

// RecentUndoSource returns the oldest revision that unfinished undos would need, or 0. An undo counts until its source is
// compacted, or puts have written this many bytes after it. It reads the index of all history.
func (s *Store) RecentUndoSource(bytes int64) (source int64) {
	v := s.view.Load()
	for _, u := range []undo{v.undos.last, v.undos.earlier} {
		isOlder := source == 0 || u.source < source
		if isOlder && v.isRecent(u, bytes) {
			source = u.source
		}
	}
	return source
}

func (v *view) isRecent(u undo, bytes int64) bool {
	if u.source < max(v.compact, 1) {
		return false
	}

	for version := range v.index.Versions(u.written) {
		if !version.Deleted && version.Written > u.written {
			bytes -= version.Bytes
		}
	}
	return bytes > 0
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

	u := &s.current.undos
	if u.last.source < source {
		u.earlier = u.last
	}
	u.last = undo{written: s.current.revision, source: source}
	s.queue(backend.Meta, lastUndoKey, words(u.last.written, u.last.source, u.earlier.written, u.earlier.source))
}

func loadLastUndo(st *loaded, r *backend.Reader) error {
	value := r.Get(backend.Meta, lastUndoKey)
	if value == nil {
		return nil
	}
	if len(value) != 4*8 {
		return fmt.Errorf("%w: %s has %d bytes", backend.ErrDamaged, lastUndoKey, len(value))
	}

	word := func(i int) int64 { return int64(binary.BigEndian.Uint64(value[8*i:])) }
	st.undos = undos{last: undo{word(0), word(1)}, earlier: undo{word(2), word(3)}}
	return nil
}
