package snap

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io/fs"
	"path"

	"github.com/coordd/coordd/coordd/disk"
)

// syncEveryBytes bounds the dirty bytes of a store being received: one large flush at the
// end would delay the WAL's syncs on the same disk.
const syncEveryBytes = 8 << 20

var (
	// ErrChecksum says that the received bytes differ from the sent ones.
	ErrChecksum = errors.New("snap: checksum mismatch")
	// ErrEmpty says that a snapshot without a byte was received.
	ErrEmpty = errors.New("snap: empty snapshot")
)

// Receiver receives one store, in order. Only one goroutine may use it. The caller must end
// it with Commit or Abort; after an error of Write, only Abort is useful.
type Receiver struct {
	dir    *Dir
	draft  *disk.Draft
	hash   hash.Hash
	synced int64 // bytes
}

// Receive starts a new temporary file.
func (d *Dir) Receive() (*Receiver, error) {
	for {
		draft, err := disk.NewDraft(d.fs, path.Join(d.dir, partialName(d.received.Add(1))))
		if !errors.Is(err, fs.ErrExist) { // else an earlier run has left it, and Clean has not removed it yet
			return &Receiver{dir: d, draft: draft, hash: sha256.New()}, wrap(err)
		}
	}
}

// Write appends to the store.
func (r *Receiver) Write(data []byte) (int, error) {
	n, err := r.draft.Write(data)
	r.hash.Write(data[:n])
	if err == nil && r.Size()-r.synced >= syncEveryBytes {
		r.synced, err = r.Size(), r.draft.Sync()
	}
	return n, wrap(err)
}

// Size returns the bytes written so far.
func (r *Receiver) Size() int64 { return r.draft.Written() }

// Commit compares the SHA-256 of all written bytes with sum, and makes the bytes durable.
// Then it gives the file the name of p and kind, replacing an older file of that name.
// After an error the file is removed, except that it may remain if the sync of the
// directory fails. Commit fails with [ErrChecksum] for a wrong sum, and with [ErrEmpty]
// without any bytes.
func (r *Receiver) Commit(p Position, kind Kind, sum []byte) error {
	switch got := r.hash.Sum(nil); {
	case r.Size() == 0:
		return errors.Join(ErrEmpty, r.Abort())
	case !bytes.Equal(got, sum):
		return errors.Join(fmt.Errorf("%w: %d bytes of %s: got %x, sent %x", ErrChecksum, r.Size(), p, got, sum), r.Abort())
	}
	return wrap(r.draft.Commit(path.Join(r.dir.dir, receivedName(p, kind))))
}

// Abort removes the received data. After Commit it does nothing, so that it can be
// deferred.
func (r *Receiver) Abort() error { return wrap(r.draft.Abort()) }
