package snap

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

// Installer creates and opens the store in a Dir, and replaces it with a received one. It does not know the store's file
// format: members use bbolt, the simulation has its own.
type Installer struct {
	Snaps   *Dir
	Options kvcore.Options
	// Open opens the store at Snaps.Store, and creates it if it does not exist.
	Open func(path string) (backend.Backend, error)
	// Records says that a received full snapshot may have the format of a delta, and not that of Open.
	// Observers get their stores so, unless they are short of room.
	Records bool
}

// Install brings a running store to position p of the received snapshot: it merges a delta, or
// replaces the store. It returns [ErrNotReceived] if there is no such snapshot. After an
// error, the store must not be used again.
func (i Installer) Install(store *kvcore.Store, p wal.Position) error {
	kind, err := i.Snaps.Pending(p)
	if err != nil {
		return err
	}
	if kind == Delta {
		if err := i.Snaps.Merge(p, store.Merge); err != nil {
			return err
		}
		return checkEnd(store.Applied, p)
	}
	b, err := i.replace(p)
	if err != nil {
		return err
	}
	return store.Restore(b)
}

func checkEnd(applied func() (index, term uint64), p wal.Position) error {
	if index, _ := applied(); index != p.Index {
		return fmt.Errorf("snap: the received snapshot ends at entry %d, not %d", index, p.Index)
	}
	return nil
}

// replace makes the received full snapshot of p the store, and opens it.
func (i Installer) replace(p wal.Position) (b backend.Backend, err error) {
	if err := i.Snaps.Install(p); err != nil {
		return nil, err
	}
	var hasRecords bool
	if i.Records {
		if hasRecords, err = i.Snaps.HasRecords(i.Snaps.Store()); err != nil {
			return nil, err
		}
	}
	if hasRecords {
		err = i.Snaps.Read(i.Snaps.Store(), func(records io.ReadSeeker) error {
			if b, err = i.create(); err != nil { // the open file can still be read
				return err
			}
			return kvcore.MergeDelta(b, records)
		})
	} else {
		b, err = i.Open(i.Snaps.Store())
	}
	if err != nil {
		return nil, err
	}
	if err := checkEnd(b.Applied, p); err != nil {
		return nil, errors.Join(err, b.Close())
	}
	return b, nil
}

// create replaces the store, if there is one, with an empty one.
func (i Installer) create() (backend.Backend, error) {
	if err := i.Snaps.RemoveStore(); err != nil {
		return nil, err
	}
	return i.Open(i.Snaps.Store())
}

// Create creates the store of a new member. The member's log must begin after first. If first is zero, the member
// joins a running cluster.
func (i Installer) Create(members []*coordpb.Member, first wal.Position) error {
	return i.Write(func(store *kvcore.Store) error {
		if first == (wal.Position{}) {
			return store.Join(members)
		}
		return store.Bootstrap(first.Term, first.Index, member.ConfState(members), members)
	})
}

// Write creates a store, lets write fill it, and closes it.
func (i Installer) Write(write func(*kvcore.Store) error) error {
	store, err := i.load(i.create())
	if err != nil {
		return err
	}
	return errors.Join(write(store), store.Close())
}

// load loads the store from an opened backend, or returns the error of opening it.
func (i Installer) load(b backend.Backend, err error) (*kvcore.Store, error) {
	if err != nil {
		return nil, err
	}
	store, err := kvcore.Open(b, i.Options)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("snap: store %s: %w", i.Snaps.Store(), err), b.Close())
	}
	return store, nil
}

// OpenStore opens the store for a log that begins after p. If the store ends before p, a crash has
// interrupted an installation, which OpenStore finishes first. It fails if there is neither such a
// store nor a received one.
func (i Installer) OpenStore(p wal.Position) (*kvcore.Store, error) { return i.load(i.open(p)) }

func (i Installer) open(p wal.Position) (backend.Backend, error) {
	names, err := i.Snaps.FS.List(i.Snaps.Path)
	if err != nil {
		return nil, err
	}
	if slices.Contains(names, storeName) { // never create an empty store for an existing log
		b, err := i.Open(i.Snaps.Store())
		if err != nil {
			return nil, err
		}
		if applied, _ := b.Applied(); applied >= p.Index {
			return b, nil
		}
		kind, err := i.Snaps.Pending(p)
		if kind == Delta {
			if err = i.Snaps.Merge(p, func(delta io.ReadSeeker) error { return kvcore.MergeDelta(b, delta) }); err == nil {
				return b, nil
			}
		}
		if err := errors.Join(err, b.Close()); err != nil {
			return nil, fmt.Errorf("snap: store %s: %w", i.Snaps.Store(), err)
		}
	}
	b, err := i.replace(p)
	if errors.Is(err, ErrNotReceived) {
		err = fmt.Errorf("snap: store %s is missing or old: the log starts after entry %d: restore the file: %w", i.Snaps.Store(), p.Index, err)
	}
	return b, err
}

// OpenCopy opens the store of an observer, which has no log. If a crash has interrupted the merge of a
// delta, OpenCopy repeats it. A store that is missing or cannot be used is replaced with one that has
// only the members. OpenCopy removes all received snapshots.
func (i Installer) OpenCopy(members []*coordpb.Member, log *slog.Logger) (*kvcore.Store, error) {
	names, err := i.Snaps.FS.List(i.Snaps.Path)
	if err != nil {
		return nil, err
	}
	var interrupted wal.Position
	for _, name := range names {
		if p, kind := ParseReceived(name); kind == Delta {
			interrupted = cmp.Or(interrupted, p)
		}
	}
	store, err := i.OpenStore(interrupted)
	if err == nil {
		// A whole store is copied in parts, and only the last part sets the applied position.
		if index, _ := store.Applied(); index > 0 {
			return store, i.Snaps.Clean()
		}
		err = store.Close()
	}
	if err != nil && !errors.Is(err, ErrNotReceived) {
		log.Warn("cannot use this observer's copy; getting a new one", "error", err)
	}
	if err := i.Snaps.Clean(); err != nil { // after a crash, the next start would merge a delta into the new store
		return nil, err
	}
	if store, err = i.load(i.create()); err != nil {
		return nil, err
	}
	return store, store.Join(members)
}
