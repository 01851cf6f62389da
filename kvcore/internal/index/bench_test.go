package index

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"
)

const million = 1_000_000

// benchKey returns a key of 40 bytes. The keys of i and i+1 are far apart in the tree.
func benchKey(dst []byte, i int) []byte {
	return fmt.Appendf(dst[:0], "/registry/pods/default/pod-%013d", uint64(i)*2654435761%(1<<40))
}

func million40() *Tree {
	var l Loader
	var key []byte
	for i := range million {
		key = benchKey(key, i)
		l.Add(key, 0, Revision{int64(i + 2), 0}, int64(i+2), 1, false)
	}
	return l.Tree()
}

// BenchmarkPutExisting takes a snapshot after each n-th put, as the store
// does after each batch it applies.
func BenchmarkPutExisting(b *testing.B) {
	for _, batch := range []int{1, 16, 256} {
		b.Run(fmt.Sprintf("batch=%d", batch), func(b *testing.B) {
			tree, rng := million40(), rand.New(rand.NewPCG(1, 1))
			rev := int64(million + 2)
			var key []byte
			b.ReportAllocs()
			for b.Loop() {
				rev++
				key = benchKey(key, rng.IntN(million))
				tree.Put(key, 0, Revision{rev, 0})
				if rev%int64(batch) == 0 {
					tree.Snapshot()
				}
			}
		})
	}
}

func BenchmarkPutNew(b *testing.B) {
	for _, batch := range []int{1, 256} {
		b.Run(fmt.Sprintf("batch=%d", batch), func(b *testing.B) {
			tree := million40()
			i := million
			var key []byte
			b.ReportAllocs()
			for b.Loop() {
				i++
				key = benchKey(key, i)
				tree.Put(key, 0, Revision{int64(i + 2), 0})
				if i%batch == 0 {
					tree.Snapshot()
				}
			}
		})
	}
}

func BenchmarkGet(b *testing.B) {
	tree, rng := million40(), rand.New(rand.NewPCG(1, 1))
	s := tree.Snapshot()
	var key []byte
	b.ReportAllocs()
	for b.Loop() {
		key = benchKey(key, rng.IntN(million))
		if _, ok := s.Get(key, million+2); !ok {
			b.Fatal("Get did not find a key")
		}
	}
}

func BenchmarkCountMillion(b *testing.B) {
	s := million40().Snapshot()
	b.ReportAllocs()
	for b.Loop() {
		if s.Count([]byte("/registry/pods/"), []byte("/registry/pods0"), million+2) != million {
			b.Fatal("Count returned a wrong number")
		}
	}
}

func BenchmarkCountHalf(b *testing.B) {
	s := million40().Snapshot()
	from := benchKey(nil, million/2)
	b.ReportAllocs()
	for b.Loop() {
		s.Count(from, []byte{0}, million+2)
	}
}

func BenchmarkExtreme(b *testing.B) {
	s := million40().Snapshot()
	from := benchKey(nil, million/2)
	b.ReportAllocs()
	for b.Loop() {
		s.Extreme(from, []byte{0}, ExtremeQuery{ByModify: true, Largest: true})
	}
}

func BenchmarkAscend(b *testing.B) {
	s := million40().Snapshot()
	b.ReportAllocs()
	for b.Loop() {
		for range s.Ascend(nil, []byte{0}, million+2) {
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/million, "ns/key")
}

func BenchmarkLoader(b *testing.B) {
	for b.Loop() {
		million40()
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/million, "ns/key")
}

// BenchmarkMemory reports the total memory per key of 40 bytes, including the key itself.
func BenchmarkMemory(b *testing.B) {
	put := func(add func(t *Tree, key []byte, rev Revision)) func() *Tree {
		return func() *Tree {
			tree := New()
			var key []byte
			for i := range million {
				key = benchKey(key, i)
				add(tree, key, Revision{int64(i + 2), 0})
			}
			return tree
		}
	}
	for name, build := range map[string]func() *Tree{
		"loaded": million40,
		"put":    put(func(t *Tree, key []byte, rev Revision) { t.Put(key, 0, rev) }),
		"put-sorted": put(func(t *Tree, key []byte, rev Revision) {
			t.Put(fmt.Appendf(key[:0], "/registry/pods/default/pod-%013d", rev.Main), 0, rev)
		}),
		"put-twice": put(func(t *Tree, key []byte, rev Revision) {
			t.Put(key, 0, Revision{rev.Main, 0})
			t.Put(key, 0, Revision{rev.Main, 1})
		}),
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				var before, after runtime.MemStats
				runtime.GC()
				runtime.ReadMemStats(&before)
				tree := build()
				runtime.GC()
				runtime.ReadMemStats(&after)
				b.ReportMetric(float64(after.HeapAlloc-before.HeapAlloc)/million, "B/key")
				b.ReportMetric(float64(after.HeapObjects-before.HeapObjects)/million, "objects/key")
				runtime.KeepAlive(tree)
			}
		})
	}
}

// BenchmarkMemoryOfAttempts reports what the key of a released lock takes until a compaction.
func BenchmarkMemoryOfAttempts(b *testing.B) {
	const attempts = 100_000
	heapBytes := func() float64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return float64(stats.HeapAlloc)
	}

	for b.Loop() {
		before, tree := heapBytes(), New()
		for i := range int64(attempts) {
			key := fmt.Appendf(nil, "/coordd/locks/shop/free-%d/q/w/%032x", i%64, i)
			tree.Put(key, 100, Revision{Main: 2*i + 2})
			tree.Delete(key, Revision{Main: 2*i + 3})
		}
		b.ReportMetric((heapBytes()-before)/attempts, "B/key")
		runtime.KeepAlive(tree)
	}
}
