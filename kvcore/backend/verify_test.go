package backend

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"math"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/bbolt"
)

// sealMetas changes fields of a file's two meta pages and corrects their checksums.
func sealMetas(data []byte, change func(i int, meta []byte)) {
	for i := range 2 {
		meta := data[i*os.Getpagesize()+headerBytes:]
		change(i, meta)
		sum := fnv.New64a()
		sum.Write(meta[:metaBytes-8])
		binary.NativeEndian.PutUint64(meta[metaBytes-8:], sum.Sum64())
	}
}

func sampleFile(t *testing.T) []byte {
	t.Helper()
	path := filepath.Join(t.TempDir(), "db")
	b, err := openOrCreate(path, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	for i := range uint64(20) {
		batch := b.Begin(i+1, 1)
		batch.Put(Key, fmt.Append(nil, i), make([]byte, 3000))
		if err := b.Commit(batch); err != nil {
			t.Fatal(err)
		}
	}
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// TestInvalidMetasAreRefused: the meta pages have correct checksums but invalid content.
func TestInvalidMetasAreRefused(t *testing.T) {
	put32, put64 := binary.NativeEndian.PutUint32, binary.NativeEndian.PutUint64
	for name, change := range map[string]func(i int, meta []byte){
		"page size 0":      func(_ int, m []byte) { put32(m[8:], 0) },
		"page size 48":     func(_ int, m []byte) { put32(m[8:], 48) },
		"page size 3000":   func(_ int, m []byte) { put32(m[8:], 3000) },
		"page size 8192":   func(_ int, m []byte) { put32(m[8:], 8192) },
		"page size 2^31":   func(_ int, m []byte) { put32(m[8:], 1<<31) },
		"page size 2^32-1": func(_ int, m []byte) { put32(m[8:], math.MaxUint32) },
		"2^52 pages more":  func(_ int, m []byte) { put64(m[40:], binary.NativeEndian.Uint64(m[40:])+1<<52) },
		"2^63 pages":       func(_ int, m []byte) { put64(m[40:], 1<<63) },
		"no pages":         func(_ int, m []byte) { put64(m[40:], 0) },
		"root beyond":      func(_ int, m []byte) { put64(m[16:], 1<<40) },
		"root is a meta":   func(_ int, m []byte) { put64(m[16:], 0) },
		"freelist beyond":  func(_ int, m []byte) { put64(m[32:], 1<<40) },
		"freelist is root": func(_ int, m []byte) { copy(m[32:40], m[16:24]) },
		"newest meta invalid and in the wrong place": func(i int, m []byte) {
			put64(m[48:], uint64(1001-i))
			if i == 0 {
				put64(m[16:], 1<<40)
			}
		},
		"largest transaction number": func(i int, m []byte) { put64(m[48:], math.MaxUint64-uint64(i)) },
	} {
		t.Run(name, func(t *testing.T) {
			data := sampleFile(t)
			sealMetas(data, change)
			path := filepath.Join(t.TempDir(), "db")
			if err := os.WriteFile(path, data, 0o600); err != nil {
				t.Fatal(err)
			}
			expectDamaged(t, path)
		})
	}
}

// TestMisplacedEntriesAreRefused: a record beside the buckets, or a bucket within a bucket,
// is damage.
func TestMisplacedEntriesAreRefused(t *testing.T) {
	for name, place := range map[string]func(tx *bbolt.Tx) error{
		"beside the buckets": func(tx *bbolt.Tx) error { return tx.Cursor().Bucket().Put([]byte("stray"), []byte("x")) },
		"bucket in a bucket": func(tx *bbolt.Tx) error {
			_, err := tx.Bucket([]byte("meta")).CreateBucket([]byte("inner"))
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "db")
			b, err := openOrCreate(path, 1<<20)
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(b.file.db.Update(place), b.Close()); err != nil {
				t.Fatal(err)
			}
			expectDamaged(t, path)
		})
	}
}

func expectDamaged(t *testing.T, path string) {
	t.Helper()
	if _, err := OpenBoltReadOnly(path); !errors.Is(err, ErrDamaged) {
		t.Errorf("OpenBoltReadOnly = %v, want %v", err, ErrDamaged)
	}
	if _, err := openOrCreate(path, 1<<20); !errors.Is(err, ErrDamaged) {
		t.Errorf("openOrCreate = %v, want %v", err, ErrDamaged)
	}
}

// TestPartsOfALargeFile verifies a file that is so large that several CPUs verify it
// in parts. The digest covers all parts, and damage in any part is found.
func TestPartsOfALargeFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "db")
	b, err := openOrCreate(path, 1<<26)
	if err != nil {
		t.Fatal(err)
	}
	const records = 16_000
	name := func(i int) []byte { return fmt.Appendf(nil, "record %05d ", i) }
	batch := b.Begin(1, 1)
	for i := range records {
		batch.Put(Key, revisionKey(nil, uint64(i)), bytes.Repeat(name(i), 30))
	}
	batch.Put(Key, revisionKey(nil, records), make([]byte, 100_000))
	mustCommit(t, b, batch)
	want := b.digest
	mustClose(t, b)
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if pages := len(data) / os.Getpagesize(); pages < sharedPages {
		t.Fatalf("the file has only %d pages: one CPU verifies it", pages)
	}
	if found, err := verifyFile(path, verifyResult.compare); err != nil || found.digest != want {
		t.Errorf("verifyFile = %+v, %v; want %+v", found, err, want)
	}
	for i := 0; i < records; i += records / 20 {
		at := bytes.Index(data, name(i))
		data[at]++
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		expectDamaged(t, path)
		data[at]--
	}
}

// TestFreePagesAreListed: an open finds as many free pages as there were before. The file
// lists them only if they are few.
func TestFreePagesAreListed(t *testing.T) {
	path := filepath.Join(t.TempDir(), "db")
	b, err := openOrCreate(path, 1<<26)
	if err != nil {
		t.Fatal(err)
	}
	page := make([]byte, os.Getpagesize())
	for _, free := range []int{listedPages / 2, 2 * listedPages} {
		for _, value := range [][]byte{page, nil} {
			batch := b.Begin(1, 1)
			for i := range free {
				if key := revisionKey(nil, uint64(i)); value != nil {
					batch.Put(Key, key, value)
				} else {
					batch.Delete(Key, key)
				}
			}
			mustCommit(t, b, batch)
		}
		mustCommit(t, b, b.Begin(1, 1))
		_, inUse := b.Size()
		mustClose(t, b)
		file, err := os.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		m, err := newestMeta(file, math.MaxInt64)
		if err := errors.Join(err, file.Close()); err != nil {
			t.Fatal(err)
		}
		if listed := m.Freelist != noFreelist; listed != (free < listedPages) {
			t.Errorf("%d free pages: the file has a freelist: %v", free, listed)
		}
		if b, err = openOrCreate(path, 1<<26); err != nil {
			t.Fatal(err)
		}
		if _, now := b.Size(); now > inUse {
			t.Errorf("%d free pages: %d bytes in use after the open, %d before", free, now, inUse)
		}
	}
	mustClose(t, b)
}

// BenchmarkVerifyLargeValues shows the memory of a start: a few pages per CPU, not the file.
func BenchmarkVerifyLargeValues(b *testing.B) {
	path := filepath.Join(b.TempDir(), "db")
	store, err := OpenBolt(path)
	if err != nil {
		b.Fatal(err)
	}
	batch := store.Begin(1, 1)
	for i := range uint64(100) {
		batch.Put(Key, revisionKey(nil, i), make([]byte, 1<<20))
	}
	if err := errors.Join(store.Commit(batch), store.Close()); err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	for b.Loop() {
		if _, err := verifyFile(path, verifyResult.compare); err != nil {
			b.Fatal(err)
		}
	}
}
