package index

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

// TestRandomOperations compares the tree, and snapshots of it, with the naive model.
func TestRandomOperations(t *testing.T) {
	for seed := range testenv.Rounds[uint64](3, 25) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			randomOperations(t, rand.New(rand.NewPCG(seed, 0)))
		})
	}
}

// moment is a snapshot and the content that it must keep.
type moment struct {
	snapshot Snapshot
	model    *model
	rev      int64
}

func (m moment) check(t *testing.T, rng *rand.Rand) {
	t.Helper()
	at := m.model.compacted + rng.Int64N(m.rev-m.model.compacted+1)
	if err := differ(m.snapshot, m.model, rng, at, false); err != nil {
		t.Fatalf("snapshot of revision %d, compacted at %d: %v", m.rev, m.model.compacted, err)
	}
	if err := differ(m.snapshot, m.model, rng, m.rev, true); err != nil {
		t.Fatalf("snapshot of revision %d: %v", m.rev, err)
	}
}

func randomOperations(t *testing.T, rng *rand.Rand) {
	tree, m := New(), &model{}
	var moments []moment
	deletes := rng.IntN(8) // of 10 changes
	main := int64(1)
	for range 600 {
		main++
		for sub := range int64(1 + rng.IntN(4)) {
			rev, key := Revision{main, sub}, someKey(rng)
			if rng.IntN(10) < deletes {
				if got, want := tree.Delete([]byte(key), rev), m.delete(key, rev); got != want {
					t.Fatalf("Delete(%q, %v) = %v, want %v", key, rev, got, want)
				}
			} else if got, want := tree.Put([]byte(key), sizeAt(rev), rev), m.put(key, rev); !sameKey(got, want) {
				t.Fatalf("Put(%q, %v) = %v, want %v", key, rev, got, want)
			}
		}
		switch rng.IntN(40) {
		case 0:
			moments = append(moments, moment{tree.Snapshot(), m.clone(), main})
		case 1:
			compactBoth(t, tree, m, m.compacted+rng.Int64N(main-m.compacted+1), 1+rng.IntN(20))
		case 3: // a range of neighbours
			main++
			sub, from := int64(0), someKey(rng)
			for _, k := range m.at(main) {
				if string(k.Key) >= from && sub < 100 {
					tree.Delete(k.Key, Revision{main, sub})
					m.delete(string(k.Key), Revision{main, sub})
					sub++
				}
			}
		case 2:
			if len(moments) > 0 {
				moments[rng.IntN(len(moments))].check(t, rng)
			}
		}
	}
	verify(t, tree)
	for _, moment := range append(moments, moment{tree.Snapshot(), m, main}) {
		moment.check(t, rng)
	}
	for key := range 300 {
		main++
		for _, key := range []string{fmt.Sprintf("%d", key), fmt.Sprintf("key/%03d", key), fmt.Sprintf("key/%03d/", key)} {
			if m.delete(key, Revision{main, 0}) {
				tree.Delete([]byte(key), Revision{main, 0})
			}
		}
	}
	compactBoth(t, tree, m, main, 7)
	if tree.top.node.len() != 0 || tree.top.summary != (summary{}) {
		t.Errorf("emptied tree has %d slots and summary %+v", tree.top.node.len(), tree.top.summary)
	}
	for _, moment := range moments {
		moment.check(t, rng)
	}
}

func compactBoth(t *testing.T, tree *Tree, m *model, rev int64, limit int) {
	t.Helper()
	rng := rand.New(rand.NewPCG(uint64(rev), uint64(limit)))
	owner := map[Revision]entry{}
	for _, e := range m.log {
		owner[e.rev] = e
	}
	want := m.compact(rev)
	got := map[string][]Revision{}
	var from []byte
	for {
		dropped := 0
		next := tree.Compact(rev, from, limit, func(r Revision, tombstone bool) {
			dropped++
			e := owner[r]
			if tombstone != (e.version == 0) {
				t.Errorf("Compact(%d) reports that %v is a tombstone: %v", rev, r, tombstone)
			}
			got[e.key] = append(got[e.key], r)
		})
		if dropped > limit {
			t.Fatalf("Compact(%d) dropped %d revisions, limit %d", rev, dropped, limit)
		}
		verify(t, tree)
		if err := differ(tree.Snapshot(), m, rng, rev, false); err != nil {
			t.Fatalf("within Compact(%d): %v", rev, err)
		}
		if next == nil {
			break
		}
		from = next
	}
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("Compact(%d) dropped %v, want %v", rev, got, want)
	}
}

// TestDeepTree grows a tree of several levels and shrinks it to nothing, with
// snapshots in between, and looks up every key each time.
func TestDeepTree(t *testing.T) {
	testenv.Sequential(t)
	const keys = 20000
	name := func(i int) []byte { return fmt.Appendf(nil, "%05d", i) }
	rng := rand.New(rand.NewPCG(3, 3))
	tree, main := New(), int64(1)
	present := make([]bool, keys)
	check := func(s Snapshot, present []bool, at int64) {
		t.Helper()
		live := int64(0)
		for i, want := range present {
			if _, ok := s.Get(name(i), at); ok != want {
				t.Fatalf("Get(%s) found the key: %v, want %v", name(i), ok, want)
			}
			if want {
				live++
			}
		}
		if n := s.Count(nil, []byte{0}, at); n != live {
			t.Fatalf("Count = %d, want %d", n, live)
		}
		if n := s.Count(name(100), name(keys-100), at); n != s.Count(name(100), []byte{0}, at)-s.Count(name(keys-100), []byte{0}, at) {
			t.Fatalf("Count of the middle = %d, not the difference of two counts", n)
		}
	}
	for _, i := range rng.Perm(keys) {
		main++
		tree.Put(name(i), 0, Revision{main, 0})
		present[i] = true
	}
	verify(t, tree)
	order := rng.Perm(keys)
	for round := range 5 {
		before, was, at := tree.Snapshot(), slices.Clone(present), main
		for _, i := range order[round*keys/5 : (round+1)*keys/5] {
			main++
			tree.Delete(name(i), Revision{main, 0})
			present[i] = false
		}
		for next := []byte{}; next != nil; {
			next = tree.Compact(main, next, 100, func(Revision, bool) {})
		}
		verify(t, tree)
		check(tree.Snapshot(), present, main)
		check(before, was, at)
	}
	if tree.top.node.len() != 0 {
		t.Errorf("%d slots left in the root of an empty tree", tree.top.node.len())
	}
}

// TestVersionAfterCompaction: after a compaction, the remaining revisions of a key still
// have its creation and version.
func TestVersionAfterCompaction(t *testing.T) {
	tree := New()
	for main := int64(2); main <= 6; main++ {
		tree.Put([]byte("a"), 0, Revision{main, 0})
	}
	tree.Compact(4, nil, 10, func(Revision, bool) {})
	s := tree.Snapshot()
	for at, want := range map[int64]Key{
		4: {[]byte("a"), 2, Revision{4, 0}, 3},
		5: {[]byte("a"), 2, Revision{5, 0}, 4},
		9: {[]byte("a"), 2, Revision{6, 0}, 5},
	} {
		if got, ok := s.Get([]byte("a"), at); !ok || !sameKey(got, want) {
			t.Errorf("Get at %d = %v %v, want %v", at, got, ok, want)
		}
	}
}

func TestRangeBounds(t *testing.T) {
	tree := New()
	for i, key := range []string{"a", "a\x00", "b", "c", "\xff"} {
		tree.Put([]byte(key), 0, Revision{int64(i + 2), 0})
	}
	s := tree.Snapshot()
	for _, tc := range []struct {
		key, end string
		want     []string
	}{
		{"b", "", []string{"b"}},
		{"bb", "", nil},
		{"", "", nil},
		{"a", "a", nil},
		{"c", "a", nil},
		{"a", "b", []string{"a", "a\x00"}},
		{"a", "a\x00", []string{"a"}},
		{"a\x00", "c", []string{"a\x00", "b"}},
		{"b", "\x00", []string{"b", "c", "\xff"}},
		{"", "\x00", []string{"a", "a\x00", "b", "c", "\xff"}},
		{"\x00", "\x00", []string{"a", "a\x00", "b", "c", "\xff"}},
		{"\xff\xff", "\x00", nil},
	} {
		var got []string
		for k := range s.Ascend([]byte(tc.key), []byte(tc.end), 9) {
			got = append(got, string(k.Key))
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("Ascend(%q, %q) = %q, want %q", tc.key, tc.end, got, tc.want)
		}
		if n := s.Count([]byte(tc.key), []byte(tc.end), 9); n != int64(len(tc.want)) {
			t.Errorf("Count(%q, %q) = %d, want %d", tc.key, tc.end, n, len(tc.want))
		}
		_, ok := s.Extreme([]byte(tc.key), []byte(tc.end), ExtremeQuery{})
		if ok != (len(tc.want) > 0) {
			t.Errorf("Extreme(%q, %q) found a key: %v; the range has %q", tc.key, tc.end, ok, tc.want)
		}
	}
}

func TestEmpty(t *testing.T) {
	s := New().Snapshot()
	if _, ok := s.Get([]byte("a"), 1); ok {
		t.Error("Get found a key")
	}
	for k := range s.Ascend(nil, []byte{0}, 1) {
		t.Errorf("Ascend visited %v", k)
	}
	if n := s.Count(nil, []byte{0}, 1); n != 0 || s.top.live != 0 {
		t.Errorf("Count = %d, live = %d", n, s.top.live)
	}
	if _, ok := s.Extreme(nil, []byte{0}, ExtremeQuery{}); ok {
		t.Error("Extreme found a key")
	}
	if next := New().Compact(5, nil, 1, func(Revision, bool) {}); next != nil {
		t.Errorf("Compact of an empty tree returned %q, want nil", next)
	}
}

func TestAscendStops(t *testing.T) {
	tree := New()
	for i := range int64(200) {
		tree.Put(fmt.Appendf(nil, "%03d", i), 0, Revision{i + 2, 0})
	}
	visited := 0
	for range tree.Snapshot().Ascend([]byte("050"), []byte{0}, 500) {
		if visited++; visited == 60 {
			break
		}
	}
	if visited != 60 {
		t.Errorf("Ascend visited %d keys, want a stop at 60", visited)
	}
}

// TestLoader builds a partly compacted tree from the records that its store would have, and
// compares it with the model.
func TestLoader(t *testing.T) {
	rng := rand.New(rand.NewPCG(7, 7))
	m := &model{}
	for main := int64(2); main < 3000; main++ {
		if key := someKey(rng); rng.IntN(3) == 0 {
			m.delete(key, Revision{main, 0})
		} else {
			m.put(key, Revision{main, 0})
		}
	}
	m.compact(1500)
	var l Loader
	for _, e := range m.log {
		if !e.forgotten {
			l.Add([]byte(e.key), sizeAt(e.rev), e.rev, e.created, e.version, e.version == 0)
		}
	}
	tree := l.Tree()
	verify(t, tree)
	s := tree.Snapshot()
	for _, at := range []int64{1500, 1501, 2000, 2900, 2999} {
		if err := differ(s, m, rng, at, at == 2999); err != nil {
			t.Errorf("at revision %d: %v", at, err)
		}
	}
	compactBoth(t, tree, m, 2500, 100)
	if got, want := tree.Put([]byte("new"), 0, Revision{3000, 0}), m.put("new", Revision{3000, 0}); !sameKey(got, want) {
		t.Errorf("Put after the load = %v, want %v", got, want)
	}
}

// TestLoaderOfManyRuns: the Loader joins changes of a key that are in different runs.
func TestLoaderOfManyRuns(t *testing.T) {
	rng := rand.New(rand.NewPCG(5, 5))
	tree, l, main := New(), Loader{}, int64(1)
	for range 3*runRecords + 100 {
		main++
		key := fmt.Appendf(nil, "%05d", rng.IntN(40_000))
		if rng.IntN(3) == 0 {
			if tree.Delete(key, Revision{main, 0}) {
				l.Add(key, 0, Revision{main, 0}, 0, 0, true)
			}
			continue
		}
		k := tree.Put(key, 0, Revision{main, 0})
		l.Add(key, 0, k.Modified, k.Created, k.Version, false)
	}
	loaded := l.Tree()
	verify(t, loaded)
	if len(l.runs) < 3 || loaded.newest != tree.newest {
		t.Errorf("the loader made %d runs, want 3 or more; newest revision %v, want %v", len(l.runs), loaded.newest, tree.newest)
	}
	for _, at := range []int64{2, main / 3, main / 2, main} {
		var got, want []Key
		for k := range loaded.Snapshot().Ascend(nil, []byte{0}, at) {
			got = append(got, k)
		}
		for k := range tree.Snapshot().Ascend(nil, []byte{0}, at) {
			want = append(want, k)
		}
		if !slices.EqualFunc(got, want, sameKey) {
			t.Errorf("the keys at revision %d differ: got %d keys, want %d", at, len(got), len(want))
		}
	}
}

// longestNames returns the largest number of bytes of names in one leaf.
func longestNames(n *node) (most int) {
	for _, k := range n.children {
		most = max(most, longestNames(k.node))
	}
	return max(most, len(n.items.names))
}

// TestLongKeys: with long keys side by side, the tree stays valid, and a change copies few
// of them.
func TestLongKeys(t *testing.T) {
	rng := rand.New(rand.NewPCG(6, 6))
	name := func(i int) []byte { return fmt.Appendf(nil, "%04d%s", i, strings.Repeat("x", i%7*nameBytes/5)) }
	tree, main := New(), int64(1)
	const keys = 1000
	for _, i := range rng.Perm(keys) {
		main++
		tree.Put(name(i), 0, Revision{main, 0})
	}
	verify(t, tree)
	if most, long := longestNames(tree.top.node), len(name(6)); most > nameBytes+2*long {
		t.Errorf("a leaf has %d bytes of names; the longest name has %d", most, long)
	}
	s := tree.Snapshot()
	for i := range keys {
		if i%3 > 0 {
			main++
			tree.Delete(name(i), Revision{main, 0})
		}
	}
	for next := []byte{}; next != nil; {
		next = tree.Compact(main, next, 100, func(Revision, bool) {})
	}
	verify(t, tree)
	for i := range keys {
		_, was := s.Get(name(i), main)
		if _, is := tree.Snapshot().Get(name(i), main); !was || is != (i%3 == 0) {
			t.Fatalf("key %d: found before the deletes: %t, after them: %t", i, was, is)
		}
	}
}

func TestOldRevisionPanics(t *testing.T) {
	tree := New()
	tree.Put([]byte("a"), 0, Revision{3, 1})
	defer func() {
		if recover() == nil {
			t.Error("Put at an old revision did not panic")
		}
	}()
	tree.Put([]byte("b"), 0, Revision{3, 1})
}

// TestReadersBesideWriter is for the race detector: readers hold snapshots
// while the writer changes, deletes and compacts the same keys.
func TestReadersBesideWriter(t *testing.T) {
	tree := New()
	snapshots := make(chan moment)
	var readers sync.WaitGroup
	for range 3 {
		readers.Go(func() {
			for m := range snapshots {
				seen := map[string]Revision{}
				for range 2 {
					for k := range m.snapshot.Ascend(nil, []byte{0}, m.rev) {
						if was, ok := seen[string(k.Key)]; ok && was != k.Modified {
							t.Errorf("the revision of %q in a snapshot changed from %v to %v", k.Key, was, k.Modified)
						}
						seen[string(k.Key)] = k.Modified
					}
				}
				if n := m.snapshot.Count(nil, []byte{0}, m.rev); n != int64(len(seen)) {
					t.Errorf("Count = %d, but Ascend visited %d keys", n, len(seen))
				}
				for range m.snapshot.Ascend(nil, []byte{0}, m.rev-20) {
				}
				m.snapshot.Extreme(nil, []byte{0}, ExtremeQuery{ByModify: true})
			}
		})
	}
	rng := rand.New(rand.NewPCG(1, 1))
	for main := int64(2); main < 6000; main++ {
		key := []byte(someKey(rng))
		if main%4 == 0 {
			tree.Delete(key, Revision{main, 0})
		} else {
			tree.Put(key, 0, Revision{main, 0})
		}
		if main%500 == 0 {
			tree.Compact(main-100, nil, 1000, func(Revision, bool) {})
		}
		if main%10 == 0 {
			snapshots <- moment{snapshot: tree.Snapshot(), rev: main}
		}
	}
	close(snapshots)
	readers.Wait()
}

// TestModelComplains makes sure that the comparison can fail.
func TestModelComplains(t *testing.T) {
	tree, m := New(), &model{}
	for i, key := range slices.Sorted(maps.Keys(map[string]bool{"3": true, "6": true, "9": true})) {
		tree.Put([]byte(key), sizeAt(Revision{int64(i + 2), 0}), Revision{int64(i + 2), 0})
		m.put(key, Revision{int64(i + 2), 0})
	}
	rng := rand.New(rand.NewPCG(1, 1))
	if err := differ(tree.Snapshot(), m, rng, 4, true); err != nil {
		t.Fatal(err)
	}
	m.put("6", Revision{5, 0})
	if differ(tree.Snapshot(), m, rng, 5, true) == nil {
		t.Error("the comparison did not find a lost put")
	}
}

// TestKeysBelowTheFirst puts keys below all keys that the tree was loaded with.
func TestKeysBelowTheFirst(t *testing.T) {
	var l Loader
	const keys = 5000
	rev := int64(1)
	for i := keys / 2; i < keys; i++ {
		rev++
		l.Add(benchKey(nil, i), 0, Revision{rev, 0}, rev, 1, false)
	}
	tree := l.Tree()
	for i := keys/2 - 1; i >= 0; i-- {
		rev++
		tree.Put(fmt.Appendf(nil, "!%08d", i), 0, Revision{rev, 0})
	}
	verify(t, tree)
	if n := tree.Snapshot().top.live; n != keys {
		t.Errorf("the tree has %d keys, want %d", n, keys)
	}
}

// TestNeighboursOfALongHistory: a new key costs the same in a leaf with a key that has
// changed very often.
func TestNeighboursOfALongHistory(t *testing.T) {
	allocated := func(history int64) uint64 {
		tree := New()
		for rev := int64(1); rev <= history; rev++ {
			tree.Put([]byte("jobs/last"), 0, Revision{Main: rev})
		}
		tree.Put([]byte("jobs/id"), 0, Revision{Main: history + 1})
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for i := range int64(2000) {
			tree.Put(fmt.Appendf(nil, "jobs/id-%06d", i), 0, Revision{Main: history + 2 + i})
			tree.Snapshot()
		}
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	if short, long := allocated(100), allocated(100_000); 2*long > 3*short {
		t.Errorf("2,000 keys took %d bytes next to a key with 100 changes, %d with 100,000", short, long)
	}
}

// The attempts of locks ascend side by side, so the writer appends names in place and splits leaves where they ascend.
// Neither may change what a snapshot shows.
func TestKeysThatAscendSideBySide(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	tree, m := New(), &model{}
	var moments []moment
	for main := int64(2); main < 1200; main += 2 {
		key := fmt.Sprintf("key/%03d/%04d", rng.IntN(4), main)
		put, deletion := Revision{main, rng.Int64N(3)}, Revision{main + 1, rng.Int64N(3)}
		tree.Put([]byte(key), sizeAt(put), put)
		m.put(key, put)
		if rng.IntN(4) > 0 {
			tree.Delete([]byte(key), deletion)
			m.delete(key, deletion)
		}

		if rng.IntN(20) == 0 {
			moments = append(moments, moment{tree.Snapshot(), m.clone(), main + 1})
		}
	}

	verify(t, tree)
	compactBoth(t, tree, m, 600, 7)
	verify(t, tree)
	for _, moment := range append(moments, moment{tree.Snapshot(), m, 1200}) {
		moment.check(t, rng)
	}
}

// A key that was put once and deleted is stored in another form than the others, until it is put again.
func TestDeletedKeyKeepsItsPut(t *testing.T) {
	key, put, deletion, again := []byte("k"), Revision{2, 7}, Revision{4, 1}, Revision{6, 0}
	tree := New()
	tree.Put(key, 100, put)
	tree.Delete(key, deletion)
	deleted := tree.Snapshot()
	tree.Put(key, 5, again)

	for name, row := range map[string]struct {
		snapshot Snapshot
		history  map[Revision]bool
	}{
		"deleted":   {deleted, map[Revision]bool{put: false, deletion: true}},
		"put again": {tree.Snapshot(), map[Revision]bool{put: false, deletion: true, again: false}},
	} {
		s := row.snapshot
		if got := maps.Collect(s.History(key, 0)); !maps.Equal(got, row.history) {
			t.Errorf("%s: the history is %v, want %v", name, got, row.history)
		}
		if got, ok := s.Get(key, 3); !ok || !sameKey(got, Key{Key: key, Created: 2, Modified: put, Version: 1}) {
			t.Errorf("%s: before its deletion the key is %v, %t", name, got, ok)
		}
		if got := s.UnchangedUntil(key, []byte("l"), 1, 10); got != put.Main {
			t.Errorf("%s: the first change is at %d, want %d", name, got, put.Main)
		}
		if got, want := s.Usage(key, []byte("l")).History, RecordBytes(1, 100)+RecordBytes(1, 0); got != want {
			t.Errorf("%s: the history takes %d bytes, want %d", name, got, want)
		}
	}
}
