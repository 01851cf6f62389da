package backend

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"go.etcd.io/bbolt"
)

// A bbolt file never shrinks, and data that was written into gaps is scattered. A
// defragmentation writes an ordered copy beside the file, in small steps. Readers continue,
// and commits wait for one step at most. Each commit also changes the part that is copied
// already. So the copy is complete when it reaches the last key. The same step then renames
// it over the file, and new readers and commits use it.
//
// After a crash, either the old file or the new one is in place, complete and with all
// commits. Readers of the old file keep it until their release.
const (
	defragSuffix = ".defrag"

	// copyBytes is the size of a step: small, so that a sync of the WAL does not wait long.
	copyBytes = 256 << 10
	// A copy leaves half of the disk's free space, or maxReserveBytes if that is less: a member
	// fails if a commit or the WAL finds the disk full. The WAL allocates up to 64 MiB ahead.
	maxReserveBytes = 128 << 20
)

// errCopyIsLarger ends a defragmentation that has nothing to give back. Each step writes the last leaf anew, so a copy of
// few large values has more free pages than a file that got them at once.
var errCopyIsLarger = errors.New("the copy is larger than the store")

// defragmentation is the state of a running Defragment. bolt.commit guards it.
type defragmentation struct {
	*bolt
	copy    *boltFile // it has no readers, so bbolt may extend its map
	bucket  Bucket    // the copy has all buckets before this one
	next    []byte    // and the keys of this one that are below next
	reserve uint64    // bytes of the disk that must stay free
	done    int64     // bytes
	err     error     // why the copy lacks a commit
}

func (b *bolt) Defragment(ctx context.Context, progress func(done, total int64)) (err error) {
	defer describe(&err, "defragment", b.path)
	d, err := b.beginCopy()
	if err != nil {
		return err
	}
	_, total := b.Size()
	for stepBytes := copyBytes; ; {
		complete, err := d.step(stepBytes)
		if complete {
			return err
		}
		if errors.Is(err, errCopyIsLarger) {
			return d.abandon()
		}
		if err == nil {
			progress(d.done, max(d.done, total))
			err = ctx.Err()
		}
		if err != nil {
			return errors.Join(err, d.abandon())
		}
		if d.done > total { // commits are as fast as the copy, which must reach their end
			stepBytes *= 2
		}
	}
}

func (b *bolt) beginCopy() (*defragmentation, error) {
	b.commit.Lock()
	defer b.commit.Unlock()
	if err := b.usable(); err != nil {
		return nil, err
	}
	if b.copying != nil {
		return nil, ErrBusy
	}
	free, err := b.freeBytes(filepath.Dir(b.path))
	if err != nil {
		return nil, fmt.Errorf("free space: %w", err)
	}
	if free < copyBytes { // even the empty copy may not fit
		return nil, fmt.Errorf("%w: %d bytes are free", ErrNoRoom, free)
	}
	_, inUse := b.Size()
	f, err := openEmpty(b.path+defragSuffix, b.mapFor(inUse))
	if err != nil {
		return nil, errors.Join(err, removeStale(b.path+defragSuffix))
	}
	b.copying = &defragmentation{bolt: b, copy: f, reserve: min(free/2, maxReserveBytes)}
	return b.copying, nil
}

func (d *defragmentation) abandon() error {
	d.commit.Lock()
	defer d.commit.Unlock()
	d.copying = nil
	return errors.Join(d.copy.db.Close(), removeStale(d.path+defragSuffix))
}

// step copies the next records, stepBytes or a little more. complete reports whether the copy
// has replaced the file, even if a later operation failed.
func (d *defragmentation) step(stepBytes int) (complete bool, err error) {
	d.commit.Lock()
	defer d.commit.Unlock()
	newest := d.newest.Load()
	if newest == nil {
		return false, ErrClosed
	}
	var records []Change
	bytes := 0
	for ; d.bucket < Buckets; d.bucket, d.next = d.bucket+1, nil {
		for k, v := range newest.Ascend(d.bucket, d.next, nil) {
			if bytes >= stepBytes {
				d.next = slices.Clone(k)
				return false, d.write(records, bytes)
			}
			records = append(records, Change{d.bucket, k, v})
			bytes += len(k) + len(v)
		}
	}
	if err := d.write(records, bytes); err != nil {
		return false, err
	}
	return d.replace()
}

// follow changes the copied part as a commit did.
func (d *defragmentation) follow(changes []Change) {
	changes = slices.DeleteFunc(slices.Clone(changes), func(c Change) bool {
		return c.Bucket > d.bucket || c.Bucket == d.bucket && bytes.Compare(c.Key, d.next) >= 0
	})
	if len(changes) > 0 {
		d.err = d.write(changes, 0)
	}
}

// write changes the copy, unless that would use space that must stay free.
func (d *defragmentation) write(changes []Change, bytes int) error {
	if d.err != nil {
		return d.err
	}
	free, err := d.freeBytes(filepath.Dir(d.path))
	if err != nil {
		return fmt.Errorf("free space: %w", err)
	}
	if free < d.reserve+uint64(bytes) {
		return fmt.Errorf("%w: %d bytes are free, and %d must stay free", ErrNoRoom, free, d.reserve)
	}
	d.done += int64(bytes)
	// bbolt syncs twice, so that a crash cannot tear a commit. A crash discards the copy, so one sync is enough.
	db := d.copy.db
	db.NoSync = true
	defer func() { db.NoSync = false }()
	err = db.Update(func(tx *bbolt.Tx) error {
		// The digest covers the committed records, so the next open finds copied damage.
		return errors.Join(write(tx, changes, nil), d.digest.save(tx))
	})
	if err != nil {
		return err
	}
	return db.Sync()
}

// replace renames the copy over the file, unless that would enlarge the store.
func (d *defragmentation) replace() (complete bool, err error) {
	err = d.copy.db.View(func(tx *bbolt.Tx) error {
		if total, _ := d.Size(); tx.Size() > total {
			return errCopyIsLarger
		}
		return nil
	})
	if err != nil {
		return false, err
	}
	if err := os.Rename(d.path+defragSuffix, d.path); err != nil {
		return false, err
	}
	d.copy.limit()
	d.file, d.copying = d.copy, nil
	// If the rename is not durable, a crash brings back the old file, without any later
	// commit. So later commits must fail.
	d.failed = errors.Join(syncDir(filepath.Dir(d.path)), d.publish())
	return true, d.failed
}
