package snap_test

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

// TestUnfinishedCopyIsNotOpened: a crash while an observer copies a whole store leaves records
// without a position. The observer must replace such a store.
func TestUnfinishedCopyIsNotOpened(t *testing.T) {
	for _, index := range []uint64{0, 7} {
		fs := disk.NewMemory()
		snaps, err := snap.Open(fs, "snap")
		if err != nil {
			t.Fatal(err)
		}
		file, err := fs.Create(snaps.Store())
		if err != nil {
			t.Fatal(err)
		}
		if err := file.Close(); err != nil {
			t.Fatal(err)
		}
		left := backend.NewMemory()
		if err := left.Commit(left.Begin(index, 1)); err != nil {
			t.Fatal(err)
		}
		open := func(string) (backend.Backend, error) {
			b := left
			left = backend.NewMemory()
			return b, nil
		}
		i := snap.Installer{Snaps: snaps, Options: kvcore.Defaults(), Open: open}
		store, err := i.OpenCopy([]*coordpb.Member{{Id: 1}}, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		if replaced := len(store.Members()) == 1; replaced != (index == 0) {
			t.Errorf("OpenCopy of a store with applied entry %d: replaced %t", index, replaced)
		}
		store.Close()
	}
}

// TestNewCopyHasNoPendingDelta: an observer replaces a store that it cannot open. A delta for the old
// store must be gone before the new one exists. Otherwise a start after a crash would merge it.
func TestNewCopyHasNoPendingDelta(t *testing.T) {
	snaps, err := snap.Open(disk.NewMemory(), "snap")
	if err != nil {
		t.Fatal(err)
	}
	r, err := snaps.Receive()
	if err != nil {
		t.Fatal(err)
	}
	delta := []byte("delta")
	_, err = r.Write(delta)
	if err := errors.Join(err, r.Commit(wal.Position{Index: 7, Term: 1}, snap.Delta)); err != nil {
		t.Fatal(err)
	}
	open := func(string) (backend.Backend, error) {
		if kind, err := snaps.Pending(wal.Position{Index: 7, Term: 1}); kind != snap.None || err != nil {
			t.Errorf("a store is created while a delta is pending (%v)", err)
		}
		return backend.NewMemory(), nil
	}
	i := snap.Installer{Snaps: snaps, Options: kvcore.Defaults(), Open: open}
	store, err := i.OpenCopy(nil, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	store.Close()
}
