//go:build long

package disks_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/coordd/coordd/e2e/internal/disks"
	"github.com/coordd/coordd/kvcore/backend"
	"go.etcd.io/bbolt"
)

// TestBoltSeesWhatItWrites checks that bbolt reads by mmap what it has written by pwrite, also while its file grows.
// After a power cut, it must have the last commit.
func TestBoltSeesWhatItWrites(t *testing.T) {
	need(t)
	t.Parallel()
	d := lossy(t, filepath.Join(t.TempDir(), "disk"))
	db, err := bbolt.Open(filepath.Join(d.Path(), "b"), 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	value := func(n int) []byte { return bytes.Repeat([]byte{byte(n)}, 3000) }
	check := func(db *bbolt.DB) {
		t.Helper()
		err := db.View(func(tx *bbolt.Tx) error {
			for n := range 300 {
				if got := tx.Bucket([]byte("k")).Get(fmt.Append(nil, n)); !bytes.Equal(got, value(n)) {
					return fmt.Errorf("key %d has a wrong value of %d bytes", n, len(got))
				}
			}
			for err := range tx.Check() {
				return err
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for n := range 300 {
		err := db.Update(func(tx *bbolt.Tx) error {
			b, err := tx.CreateBucketIfNotExists([]byte("k"))
			if err != nil {
				return err
			}
			return b.Put(fmt.Append(nil, n), value(n))
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	check(db)
	dir, err := os.Open(d.Path())
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(dir.Sync(), dir.Close()); err != nil {
		t.Fatal(err)
	}
	cutAndRestore(t, d, db.Close)
	if db, err = bbolt.Open(filepath.Join(d.Path(), "b"), 0o600, nil); err != nil {
		t.Fatal(err)
	}
	check(db)
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
}

// TestStoreIsDurableOnceOpen lets the sync of a commit's meta page fail, so that the commit is only in the cache, and a
// power cut loses it. A store that opens with this commit must first make it durable.
func TestStoreIsDurableOnceOpen(t *testing.T) {
	need(t)
	t.Parallel()
	for opens, want := range map[bool]uint64{false: 1, true: 2} {
		d := lossy(t, filepath.Join(t.TempDir(), "disk"))
		open := func(want uint64) backend.Backend {
			t.Helper()
			b, err := backend.OpenBolt(filepath.Join(d.Path(), "db"))
			if err != nil {
				t.Fatal(err)
			}
			if got, _ := b.Applied(); got != want {
				t.Errorf("opened before the power cut: %t; the store ends at entry %d, want %d", opens, got, want)
			}
			return b
		}
		b := open(0)
		if err := b.Commit(b.Begin(1, 1)); err != nil {
			t.Fatal(err)
		}
		inject(t, d, disks.Fault{Op: "sync", Nth: 2, Times: 1, Error: "EIO"})
		if err := b.Commit(b.Begin(2, 1)); err == nil {
			t.Fatal("a commit succeeds although its sync fails")
		}
		if opens {
			if err := b.Close(); err != nil {
				t.Fatal(err)
			}
			b = open(2)
		}
		cutAndRestore(t, d, b.Close)
		open(want).Close()
	}
}

// cutAndRestore cuts the power, calls end and ignores its error, and restores the power.
func cutAndRestore(t testing.TB, d *disks.Lossy, end func() error) {
	t.Helper()
	if err := d.Cut(disks.KeepNone, 0); err != nil {
		t.Fatal(err)
	}
	_ = end()
	if err := d.Restore(); err != nil {
		t.Fatal(err)
	}
}
