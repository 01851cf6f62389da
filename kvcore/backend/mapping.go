package backend

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"syscall"

	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"
)

// bbolt reads a file through a memory map. To extend the map, it waits until no reader is open, and stops new ones
// meanwhile. Here one is always open, and a snapshot may take hours. So bbolt may not extend the map. Instead, the file is
// opened again with a larger one, and commits continue through the new handle.
//
// Readers of the newest state stay with the old handle. A read transaction of the new one keeps their pages from being used
// again. It cannot do that for older states, so the change needs a moment without readers of those. Each commit looks for
// one, once half of the headroom is used. Only a commit that does not fit waits for one. Readers never wait.

// headroom returns how much to map beyond the end of a file, besides a quarter of its size. With a quota of up to 8 GiB, the
// most that etcd recommends, a commit never waits. A process may have three maps at once.
func headroom() int64 { return int64(min(9<<30, addressSpace()/8)) }

// mapFor returns how much to map for a file of a size.
func (b *bolt) mapFor(size int64) int64 { return size + size/4 + b.headroom }

// boltFile is a handle of a bbolt file. It is closed when its last state ends. The backend's newest reader keeps the current
// one open.
type boltFile struct {
	db       *bbolt.DB
	file     *os.File // that of db
	mapBytes int64    // at least so many are mapped
	err      error    // of closing the file

	mu     sync.Mutex
	states map[int]int   // how many are open, by the number of their transaction; guarded by mu
	ended  chan struct{} // capacity 1: a state has ended

	// bolt.commit guards the changes of what follows.
	successor *boltState // keeps the pages of this handle's last state, in the handle that has replaced it
	refused   bool       // the system has refused a larger map
}

// limit makes commits beyond the map fail with ErrMaxSizeReached. Call it before the first reader.
func (f *boltFile) limit() { f.db.MaxSize = int(f.mapBytes) - 1 } // bbolt extends a map that is exactly full

// begin opens the newest state.
func (f *boltFile) begin() (*boltState, error) {
	tx, err := f.db.Begin(false)
	if err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.states[tx.ID()]++
	return &boltState{file: f, tx: tx}, nil
}

// release notes the end of a state, and closes the handle after the last one.
func (f *boltFile) release(transaction int) {
	f.mu.Lock()
	if f.states[transaction]--; f.states[transaction] == 0 {
		delete(f.states, transaction)
	}
	last := len(f.states) == 0
	f.mu.Unlock()
	switch {
	case !last:
		select {
		case f.ended <- struct{}{}:
		default:
		}
	case f.successor == nil:
		f.err = f.db.Close()
	default:
		// Both handles share one lock, which bbolt would release. It cannot without the descriptor, but it removes the map.
		_, _ = f.file.Close(), f.db.Close() // all commits are synced
		f.successor.end()
	}
}

// hasOldReaders reports whether another state than the newest is open.
func (f *boltFile) hasOldReaders() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.states) > 1
}

// update runs a write transaction, and extends the map if necessary. The caller holds commit.
func (b *bolt) update(write func(*bbolt.Tx) error) error {
	if b.file.db.IsReadOnly() {
		return berrors.ErrDatabaseReadOnly
	}
	total, _ := b.Size()
	wanted := b.mapFor(total)
	if f := b.file; f.mapBytes-total < (wanted-total)/2 && !f.hasOldReaders() && !f.refused {
		f.refused = b.remap(wanted) != nil // the error matters only when the map is full
	}
	for b.failed == nil {
		f := b.file
		free := f.db.Stats()
		f.db.NoFreelistSync = free.FreePageN+free.PendingPageN > listedPages
		if err := f.db.Update(write); !errors.Is(err, berrors.ErrMaxSizeReached) {
			return withErrno(err)
		}
		for f.hasOldReaders() { // no more of them come: new readers get the newest state
			<-f.ended
		}
		if err := b.remap(b.mapFor(max(f.mapBytes, total))); err != nil {
			return err
		}
	}
	return b.failed
}

// withErrno restores the cause of an error from a full disk. When bbolt cannot grow its file, it keeps only the text of the cause.
func withErrno(err error) error {
	if err == nil {
		return nil
	}
	for _, errno := range []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT} {
		if text, ok := strings.CutSuffix(err.Error(), errno.Error()); ok && !errors.Is(err, errno) {
			return fmt.Errorf("%s%w", text, errno)
		}
	}
	return err
}

// remap replaces the handle with one that has a larger map. There must be no readers of older states than the newest.
func (b *bolt) remap(mapBytes int64) error {
	old, options := b.file, writable(mapBytes)
	// The path may have another file by now, such as a received snapshot.
	options.OpenFile = func(string, int, os.FileMode) (*os.File, error) { return duplicate(old.file) }
	next, err := openFile(b.path, options)
	if err != nil {
		return errors.Join(fmt.Errorf("extend the map: %w", err), lockExclusive(old.file)) // bbolt has released the lock
	}
	next.limit()
	if old.successor, err = next.begin(); err != nil {
		b.failed = errors.Join(err, next.db.Close())
		return b.failed
	}
	b.file = next
	b.failed = b.publish()
	return b.failed
}
