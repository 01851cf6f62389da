package backend

import (
	"encoding/binary"
	"path/filepath"
	"testing"

	"go.etcd.io/bbolt"
)

func revisionKey(dst []byte, main uint64) []byte {
	dst = binary.BigEndian.AppendUint64(dst[:0], main)
	dst = append(dst, '_')
	return binary.BigEndian.AppendUint64(dst, 0)
}

// filled returns a bolt store of 200,000 revisions of 200 bytes.
func filled(b *testing.B) Backend {
	b.Helper()
	store, err := OpenBolt(filepath.Join(b.TempDir(), "db"))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = store.Close() })
	for main := uint64(0); main < 200_000; {
		batch := store.Begin(main+1, 1)
		for range 20_000 {
			main++
			batch.Put(Key, revisionKey(nil, main), make([]byte, 200))
		}
		if err := store.Commit(batch); err != nil {
			b.Fatal(err)
		}
	}
	return store
}

func BenchmarkBoltReader(b *testing.B) {
	store := filled(b)
	b.ReportAllocs()
	b.ResetTimer()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			store.Reader().Release()
		}
	})
}

func BenchmarkBoltGet(b *testing.B) {
	store := filled(b)
	r := store.Reader()
	defer r.Release()
	var key []byte
	main := uint64(0)
	b.ReportAllocs()
	for b.Loop() {
		main = (main + 7919) % 200_000
		key = revisionKey(key, main+1)
		if r.Get(Key, key) == nil {
			b.Fatal("Get did not find a record")
		}
	}
}

func BenchmarkBoltAscend(b *testing.B) {
	store := filled(b)
	r := store.Reader()
	defer r.Release()
	b.ReportAllocs()
	for b.Loop() {
		for range r.Ascend(Key, nil, nil) {
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/200_000, "ns/pair")
}

func BenchmarkBoltCommit(b *testing.B) {
	store := filled(b)
	main := uint64(200_000)
	b.ReportAllocs()
	for b.Loop() {
		batch := store.Begin(main, 1)
		for range 1000 {
			main++
			batch.Put(Key, revisionKey(nil, main), make([]byte, 200))
		}
		if err := store.Commit(batch); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkBoltOpen(b *testing.B) {
	store := filled(b).(*bolt)
	if err := store.Close(); err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		again, err := OpenBolt(store.path)
		if err != nil {
			b.Fatal(err)
		}
		if err := again.Close(); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkDigest measures the digest's cost per record, at commit and at open.
func BenchmarkDigest(b *testing.B) {
	var d digest
	key, value := revisionKey(nil, 200_000), make([]byte, 200)
	seed := seedOf([]byte(Key.String()))
	b.ReportAllocs()
	for b.Loop() {
		d.change(seed, key, nil, value)
	}
}

// BenchmarkCompaction measures a compaction that removes 200,000 revisions, with and
// without updates of the digest. It does not wait for the disk, so the actual share of the
// digest is smaller.
func BenchmarkCompaction(b *testing.B) {
	for _, kept := range []bool{true, false} {
		name := "digest"
		if !kept {
			name = "none"
		}
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				store := filled(b).(*bolt)
				store.file.db.NoSync = true
				b.StartTimer()
				compactAll(b, store, kept)
				b.StopTimer()
				if err := store.Close(); err != nil {
					b.Fatal(err)
				}
				b.StartTimer()
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/200_000, "ns/revision")
		})
	}
}

// compactAll removes all revisions of a filled store, in an order as random as the index's,
// in batches as large as a flush may be.
func compactAll(b *testing.B, store *bolt, digested bool) {
	d := &store.digest
	if !digested {
		d = nil
	}
	main := uint64(0)
	for range 10 {
		batch := store.Begin(0, 0)
		for range 20_000 {
			main = (main + 7919) % 200_000
			batch.Delete(Key, revisionKey(nil, main+1))
		}
		changes, err := batch.all()
		if err == nil {
			err = store.file.db.Update(func(tx *bbolt.Tx) error { return write(tx, changes, d) })
		}
		if err != nil {
			b.Fatal(err)
		}
	}
}
