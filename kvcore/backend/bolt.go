package backend

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"
)

// fillPercent is how full bbolt leaves a page that it splits. Few inserts follow there.
const fillPercent = 0.95

// listedPages bounds the free pages that a commit lists in the file, 8 bytes each. Without a
// list, the next open finds them by a walk through all used pages.
const listedPages = 4096

// bolt is a store in a bbolt file.
type bolt struct {
	readers
	path      string
	headroom  int64                            // see headroom
	freeBytes func(dir string) (uint64, error) // tests replace it

	// readers.commit guards what follows. Each step of a defragmentation holds it too.
	digest  digest           // of all records
	file    *boltFile        // the current one
	copying *defragmentation // nil unless one runs
	failed  error            // why further commits are refused
}

// OpenBolt opens the store in the file at path. It creates a missing file, with its
// buckets. It reads the whole file, and fails with ErrDamaged if the structure is invalid
// or a record differs from what was committed. It fails with ErrInUse while another
// backend, in this process or another one, has the file open.
//
// Two processes must not create the same store at the same time; a member prevents this
// with the lock on its data directory.
func OpenBolt(path string) (Backend, error) { return openOrCreate(path, headroom()) }

func openOrCreate(path string, headroom int64) (*bolt, error) {
	if err := createBolt(path); err != nil {
		return nil, fmt.Errorf("backend: create %s: %w", path, err)
	}
	return openVerified(path, headroom, verifyResult.compareStrictly)
}

// AdoptBolt is OpenBolt for a file that etcd or its tools may have created, or changed
// last: it accepts their records without a digest, and writes one for the next OpenBolt.
func AdoptBolt(path string) (Backend, error) {
	return openVerified(path, headroom(), verifyResult.compare)
}

// OpenBoltReadOnly opens the store in the file at path and never changes the file. Buckets
// may be missing, and data may follow the last page, such as the checksum of a backup.
// Every Commit fails. Others may read the file at the same time. OpenBoltReadOnly fails
// with ErrInUse while the file is open for writing, and with ErrDamaged as AdoptBolt does.
func OpenBoltReadOnly(path string) (Backend, error) {
	return openVerified(path, 0, verifyResult.compare)
}

// openVerified opens a file that check accepts, for reading only if headroom is 0.
func openVerified(path string, headroom int64, check func(verifyResult) error) (b *bolt, err error) {
	defer describe(&err, "open", path)
	found, err := verifyFile(path, check)
	if err != nil {
		return nil, err
	}
	b = &bolt{path: path, headroom: headroom, freeBytes: freeBytes, digest: found.digest}
	options := bbolt.Options{ReadOnly: true, PreLoadFreelist: true} // Size needs the number of free pages
	if headroom > 0 {
		options = writable(b.mapFor(found.fileBytes))
	}
	if b.file, err = openFile(path, options); err != nil {
		return nil, err
	}
	if headroom > 0 {
		err = b.prepare(found)
		b.file.limit()
	}
	if err == nil {
		err = b.publish() // last: db.Close would wait for the reader
	}
	if err != nil {
		return nil, errors.Join(err, b.file.db.Close())
	}
	return b, nil
}

// prepare syncs the last commit, deletes an unfinished copy, and adds missing buckets.
func (b *bolt) prepare(found verifyResult) error {
	if err := syncLastCommit(b.path, b.file.db.Info().PageSize); err != nil {
		return err
	}
	if err := removeStale(b.path + defragSuffix); err != nil {
		return err
	}
	if found.writtenByCoordd() {
		return nil
	}
	return b.file.db.Update(b.digest.begin)
}

// writable returns the options to create a file, or to write one with a verified structure.
func writable(mapBytes int64) bbolt.Options {
	return bbolt.Options{
		NoFreelistSync:  true, // see listedPages
		FreelistType:    bbolt.FreelistMapType,
		InitialMmapSize: int(min(mapBytes, math.MaxInt)),
	}
}

// openFile opens a file with bbolt. It returns ErrDamaged where bbolt panics.
func openFile(path string, options bbolt.Options) (_ *boltFile, err error) {
	if runtime.GOOS == "windows" && !options.ReadOnly { // bbolt would make the file as large as its map
		return nil, errors.New("on Windows, a store can only be read: run this command on Linux or macOS")
	}
	f := &boltFile{mapBytes: int64(options.InitialMmapSize), states: map[int]int{}, ended: make(chan struct{}, 1)}
	defer func() {
		if p := recover(); p != nil {
			// bbolt has mapped the file, so closing it does not release the lock.
			unlock(f.file)
			_ = f.file.Close() // nothing was written
			err = fmt.Errorf("%w: %v", ErrDamaged, p)
		}
	}()
	options.Timeout = time.Nanosecond // one attempt at the lock
	open := options.OpenFile
	if open == nil {
		open = os.OpenFile
	}
	options.OpenFile = func(name string, flag int, mode os.FileMode) (_ *os.File, err error) {
		f.file, err = open(name, flag, mode)
		return f.file, err
	}
	switch f.db, err = bbolt.Open(path, 0o600, &options); {
	case errors.Is(err, berrors.ErrTimeout):
		return nil, ErrInUse
	case errors.Is(err, syscall.ENOMEM):
		return nil, fmt.Errorf("%w: the store needs more address space: raise LimitAS= or ulimit -v", err)
	case err != nil:
		return nil, err
	}
	return f, nil
}

// createBolt creates an empty store if there is no file at path. It is atomic: after a
// crash, path has either the whole store or no file.
func createBolt(path string) error {
	if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	partial := path + ".partial"
	const mapBytes = 1 << 20 // enough for the empty buckets
	f, err := openEmpty(partial, mapBytes)
	if err != nil {
		return err
	}
	if err := f.db.Close(); err != nil {
		return err
	}
	if err := os.Rename(partial, path); err != nil {
		return err
	}
	return syncDir(filepath.Dir(path))
}

// openEmpty creates a store. It replaces a file that an earlier process may have left.
func openEmpty(path string, mapBytes int64) (*boltFile, error) {
	if err := removeStale(path); err != nil {
		return nil, err
	}
	f, err := openFile(path, writable(mapBytes))
	if err != nil {
		return nil, err
	}
	if err := f.db.Update(digest{}.begin); err != nil {
		return nil, errors.Join(err, f.db.Close())
	}
	return f, nil
}

// syncLastCommit makes the last commit in a file durable. If an earlier process was killed,
// or its sync failed, the meta page may be only in the kernel's page cache. After a failed
// sync the kernel treats the page as clean, so syncLastCommit writes it again. The other
// pages are durable: bbolt syncs them before it writes the meta page.
func syncLastCommit(path string, pageBytes int) (err error) {
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	metas := make([]byte, 2*pageBytes)
	if _, err := file.ReadAt(metas, 0); err != nil {
		return err
	}
	if _, err := file.WriteAt(metas, 0); err != nil {
		return err
	}
	if err := file.Sync(); err != nil {
		return err
	}
	return syncDir(filepath.Dir(path))
}

func removeStale(name string) error {
	if err := os.Remove(name); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

func syncDir(name string) error {
	dir, err := os.Open(name)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// usable returns why nothing may be written. The caller holds commit.
func (b *bolt) usable() error {
	if b.newest.Load() == nil {
		return ErrClosed
	}
	return b.failed
}

func (b *bolt) Commit(batch *Batch) (err error) {
	defer describe(&err, "commit to", b.path)
	b.commit.Lock()
	defer b.commit.Unlock()
	changes, err := batch.all()
	if err != nil {
		return err
	}
	if err := b.usable(); err != nil {
		return err
	}
	var next digest
	err = b.update(func(tx *bbolt.Tx) error {
		next = b.digest
		return errors.Join(write(tx, changes, &next), next.save(tx))
	})
	if err != nil {
		return err
	}
	b.digest = next
	if b.copying != nil {
		b.copying.follow(changes)
	}
	return b.publish()
}

// write applies the changes in a transaction, and to the digest unless d is nil.
func write(tx *bbolt.Tx, changes []Change, d *digest) error {
	var open [Buckets]struct {
		*bbolt.Bucket
		seed uint64
		last []byte // no key is above it; nil if the bucket was empty
	}
	for _, c := range changes {
		b := &open[c.Bucket]
		if b.Bucket == nil {
			name := []byte(c.Bucket.String())
			b.Bucket, b.seed = tx.Bucket(name), seedOf(name)
			if c.Bucket == Key {
				b.FillPercent = fillPercent
			}
			last, _ := b.Cursor().Last()
			b.last = bytes.Clone(last)
		}
		var old []byte
		if bytes.Compare(c.Key, b.last) > 0 { // a new revision needs no lookup
			b.last = c.Key
		} else {
			old = b.Get(c.Key)
		}
		if d != nil {
			d.change(b.seed, c.Key, old, c.Value)
		}
		var err error
		if c.Value == nil {
			err = b.Delete(c.Key)
		} else {
			err = b.Put(c.Key, c.Value)
		}
		if err != nil {
			return fmt.Errorf("bucket %v: %w", c.Bucket, err)
		}
	}
	return nil
}

func (b *bolt) Close() (err error) {
	defer describe(&err, "close", b.path)
	if err := b.readers.Close(); err != nil {
		return err
	}
	return b.file.err
}

// publish shows the last committed state to new readers.
func (b *bolt) publish() error {
	s, err := b.file.begin()
	if err != nil {
		return err
	}
	for bucket, name := range Names {
		if open := s.tx.Bucket([]byte(name)); open != nil {
			s.cursors[bucket].New = func() any { return open.Cursor() }
		}
	}
	if last := b.newest.Load(); last != nil { // nil at open: the caller then reads the whole store anyway
		populate(b.file.db, last.total, s.Size())
	}
	free := b.file.db.Stats()
	b.show(s, s.Size(), s.Size()-int64(free.FreePageN+free.PendingPageN)*int64(b.file.db.Info().PageSize))
	return nil
}

// boltState is a read transaction that all readers of one commit share. Lookups may run
// concurrently: they only read the mapped file and count cursors atomically. Buckets are
// opened once, because that allocates.
type boltState struct {
	file    *boltFile
	tx      *bbolt.Tx
	cursors [Buckets]sync.Pool // of *bbolt.Cursor: a new one grows its stack at each use
}

func (s *boltState) Get(bucket Bucket, key []byte) []byte {
	c, ok := s.cursors[bucket].Get().(*bbolt.Cursor)
	if !ok { // a read-only file may lack the bucket
		return nil
	}
	k, v := c.Next() // keys are often read in the order in which they were written
	if !bytes.Equal(k, key) {
		k, v = c.Seek(key)
	}
	s.cursors[bucket].Put(c)
	if k == nil || !bytes.Equal(k, key) {
		return nil
	}
	return v
}

func (s *boltState) Ascend(bucket Bucket, from, to []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(k, v []byte) bool) {
		c, ok := s.cursors[bucket].Get().(*bbolt.Cursor)
		if !ok {
			return
		}
		defer s.cursors[bucket].Put(c)
		for k, v := c.Seek(from); k != nil; k, v = c.Next() {
			if to != nil && bytes.Compare(k, to) >= 0 || !yield(k, v) {
				return
			}
		}
	}
}

func (s *boltState) Size() int64 { return s.tx.Size() }

func (s *boltState) WriteTo(w io.Writer) (_ int64, err error) {
	defer describe(&err, "write store", s.file.db.Path())
	return s.tx.WriteTo(w)
}

func (s *boltState) end() {
	transaction := s.tx.ID()
	if err := s.tx.Rollback(); err != nil {
		panic(fmt.Sprintf("backend: read transaction of %s ended before its last release: %v", s.file.db.Path(), err))
	}
	s.file.release(transaction)
}
