package kvcore

import (
	"errors"
	"slices"
	"testing"

	"github.com/coordd/coordd/kvcore/backend"
)

// FuzzDecodeBlock checks that a block of the journal is called damaged, or has runs that can be written and read again.
func FuzzDecodeBlock(f *testing.F) {
	seed := newBlock(7)
	for i, who := range []author{{user: "alice"}, {kind: expiry}, {user: "bob"}, {user: "alice"}, {kind: unknown}} {
		seed.append(run{int64(7 + 2*i), writeInfo{int64(1000 - i), who}})
	}
	f.Add(seed.data)
	f.Add(seed.data[:5])
	f.Fuzz(func(t *testing.T, data []byte) {
		_, runs, err := decodeBlock(7, data)
		if err != nil {
			if !errors.Is(err, backend.ErrDamaged) {
				t.Fatal(err)
			}
			return
		}
		written := newBlock(7)
		for _, r := range runs {
			written.append(r)
		}
		if _, again, err := decodeBlock(7, written.data); err != nil || !slices.Equal(runs, again) {
			t.Errorf("the runs %v were read again as %v, %v", runs, again, err)
		}
	})
}

// TestForeignKeyInJournal opens a store with a key that only begins like those of the journal.
func TestForeignKeyInJournal(t *testing.T) {
	b := backend.NewMemory()
	batch := b.Begin(0, 0)
	batch.Put(backend.Cluster, append(slices.Clone(journalKey), 'x'), []byte("v"))
	if err := b.Commit(batch); err != nil {
		t.Fatal(err)
	}
	s, err := Open(b, Defaults())
	if err != nil {
		t.Fatal(err)
	}
	s.Close()
}
