package backend

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
)

const testHeadroom = 1 << 20

func openSmallMap(t *testing.T) (b *bolt, path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "db")
	b, err := openOrCreate(path, testHeadroom)
	if err != nil {
		t.Fatal(err)
	}
	return b, path
}

// grow replaces one record, so that pages become free, and adds another one.
func grow(b Backend, index uint64, size int) error {
	batch := b.Begin(index, 1)
	batch.Put(Lease, []byte("replaced"), bytes.Repeat([]byte{byte(index)}, 16<<10))
	batch.Put(Key, fmt.Appendf(nil, "%03d", index), make([]byte, size))
	return b.Commit(batch)
}

func mustGrow(t *testing.T, b Backend, from, to uint64, size int) {
	t.Helper()
	for index := from; index <= to; index++ {
		if err := grow(b, index, size); err != nil {
			t.Fatal(err)
		}
	}
}

func checkUnchanged(t *testing.T, r *Reader) {
	t.Helper()
	if index, _ := r.Applied(); !bytes.Equal(r.Get(Lease, []byte("replaced")), bytes.Repeat([]byte{byte(index)}, 16<<10)) {
		t.Errorf("the reader of commit %d sees other data", index)
	}
}

// TestMapGrowsBesideReaders: a store outgrows its map many times, also in one commit, while readers come and go. It stays
// locked and intact, and maps no more than it needs.
func TestMapGrowsBesideReaders(t *testing.T) {
	b, path := openSmallMap(t)
	mustGrow(t, b, 1, 1, 1)
	var reading sync.WaitGroup
	for range 2 {
		reading.Go(func() {
			for r := b.Reader(); r != nil; r = b.Reader() {
				checkUnchanged(t, r)
				r.Release()
			}
		})
	}
	mustGrow(t, b, 2, 20, 256<<10)
	mustGrow(t, b, 21, 21, 20<<20)
	if total, _ := b.Size(); b.file.mapBytes > 3*total {
		t.Errorf("%d bytes are mapped for a store of %d", b.file.mapBytes, total)
	}
	if err := VerifyBolt(path); !errors.Is(err, ErrInUse) {
		t.Errorf("VerifyBolt of the open store = %v, want %v", err, ErrInUse)
	}
	mustClose(t, b)
	reading.Wait()
	if err := VerifyBolt(path); err != nil {
		t.Error(err)
	}
}

// TestReaderOutlivesItsMap: a map grows before it is full, without waiting for a reader of the newest state. Later commits
// leave its pages alone.
func TestReaderOutlivesItsMap(t *testing.T) {
	b, _ := openSmallMap(t)
	defer mustClose(t, b)
	mustGrow(t, b, 1, 3, 1)
	b.headroom *= 64 // the map is due to grow, and then large enough
	r, before := b.Reader(), b.file
	defer r.Release()
	mustGrow(t, b, 4, 4, 1)
	if b.file == before {
		t.Fatal("the map has not grown")
	}
	mustGrow(t, b, 5, 10, 1)
	checkUnchanged(t, r)
}

// TestOneLargeCommitBesideReader: the map grows several times for one commit, which does not wait for the reader that its
// caller holds.
func TestOneLargeCommitBesideReader(t *testing.T) {
	b, _ := openSmallMap(t)
	defer mustClose(t, b)
	mustGrow(t, b, 1, 1, 1)
	r := b.Reader()
	defer r.Release()
	mustGrow(t, b, 2, 2, 8*testHeadroom)
	checkUnchanged(t, r)
}

// TestFullMapWaitsForOldReader: the commit waits and does not fail. Other readers continue meanwhile.
func TestFullMapWaitsForOldReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, _ := openSmallMap(t)
		defer mustClose(t, b)
		mustGrow(t, b, 1, 1, 1)
		old := b.Reader()
		mustGrow(t, b, 2, 3, 1)
		committed := make(chan error, 1)
		go func() { committed <- grow(b, 4, 2*testHeadroom) }()
		synctest.Wait()
		if len(committed) > 0 {
			t.Error("the commit has not waited for the reader")
		}
		newest := b.Reader()
		defer newest.Release()
		checkUnchanged(t, old)
		old.Release()
		if err := <-committed; err != nil {
			t.Error(err)
		}
		checkUnchanged(t, newest)
	})
}

// TestMapGrowsAfterRename: a member renames a received snapshot over its store, which may still commit.
func TestMapGrowsAfterRename(t *testing.T) {
	b, path := openSmallMap(t)
	received, from := openSmallMap(t)
	mustGrow(t, received, 7, 7, 1)
	mustClose(t, received)
	if err := os.Rename(from, path); err != nil {
		t.Fatal(err)
	}
	mustGrow(t, b, 1, 2, testHeadroom)
	mustClose(t, b)
	again := mustOpen(t, path)
	defer mustClose(t, again)
	if index, _ := again.Applied(); index != 7 {
		t.Errorf("the received store is at entry %d, want 7", index)
	}
}

// TestMapGrowsDuringDefragmentation: both files outgrow their maps.
func TestMapGrowsDuringDefragmentation(t *testing.T) {
	b, path := openSmallMap(t)
	mustGrow(t, b, 1, 4, copyBytes)
	var once sync.Once
	if err := b.Defragment(t.Context(), func(_, _ int64) { once.Do(func() { mustGrow(t, b, 5, 8, testHeadroom) }) }); err != nil {
		t.Fatal(err)
	}
	mustGrow(t, b, 9, 9, testHeadroom)
	mustClose(t, b)
	if err := VerifyBolt(path); err != nil {
		t.Error(err)
	}
}
