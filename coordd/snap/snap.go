// Package snap manages the directory of a member's store and of the snapshots that the
// member receives from its leader.
//
//	<dir>/db                                     the store
//	<dir>/<term>-<index>.snap.db                 a received store, whole and durable (16 hex digits each)
//	<dir>/<term>-<index>.delta                   the same, but only what db lacks
//	<dir>/receive-<number>.tmp                   either, while it is received; useless after a restart
//
// A received file gets its own name only when its checksum is correct and its bytes are
// durable. A whole store replaces db by a rename: after a crash at any moment, db is the
// old store or the complete new one. The owner of db merges a delta into it: see
// kvcore.MergeDelta.
//
// An installation is safe in this order: [Receiver.Commit]; the log records that it
// restarts after the position; [Dir.Install] or [Dir.Merge]. If a member finds at start that
// its log begins after the state of its store, it calls [Dir.Pending] and installs then.
package snap

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"sync/atomic"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/disk"
)

const (
	storeName     = "db"
	partialFormat = "receive-%d.tmp"
)

// Kind is the content of a received file.
type Kind uint8

// The kinds. None means that there is no file.
const (
	None Kind = iota
	Whole
	Delta
)

var suffixes = [...]string{Whole: ".snap.db", Delta: ".delta"}

// ErrNotReceived says that there is no complete received snapshot of the position.
var ErrNotReceived = errors.New("snap: no received snapshot of this position")

// Position is a place in the raft log: the state after the entry Index, which has the term Term.
type Position struct{ Index, Term uint64 }

// PositionOf returns the position of a Raft snapshot.
func PositionOf(m *raftpb.SnapshotMetadata) Position { return Position{m.GetIndex(), m.GetTerm()} }

func (p Position) String() string { return fmt.Sprintf("term %d index %d", p.Term, p.Index) }

// Dir is the directory. It is safe for concurrent use.
type Dir struct {
	fs       disk.FS
	dir      string
	earlier  []string     // the names that Open has found
	received atomic.Int64 // numbers the temporary files
}

// Open creates the directory if it is missing, and does not change its content. It makes
// all names in it durable, because an earlier process may have been killed before it did
// so.
func Open(fs disk.FS, dir string) (*Dir, error) {
	err := fs.MkdirAll(dir)
	if err == nil {
		err = fs.SyncDir(dir)
	}
	if err != nil {
		return nil, wrap(err)
	}
	earlier, err := fs.List(dir)
	return &Dir{fs: fs, dir: dir, earlier: earlier}, wrap(err)
}

// wrap adds only the package to an error of the disk, which names operation and file itself.
func wrap(err error) error {
	if err != nil {
		return fmt.Errorf("snap: %w", err)
	}
	return nil
}

// Store returns the path of the member's store.
func (d *Dir) Store() string { return path.Join(d.dir, storeName) }

// HasStore reports whether there is a file at [Dir.Store].
func (d *Dir) HasStore() (bool, error) {
	names, err := d.list()
	return slices.Contains(names, storeName), err
}

// Pending returns the kind of the received snapshot of p that waits for installation. If
// there are both kinds, either can be installed.
func (d *Dir) Pending(p Position) (Kind, error) {
	names, err := d.list()
	_, kind := Find(names, p)
	return kind, err
}

// PendingDelta returns the position of a received delta, or zero if there is none.
func (d *Dir) PendingDelta() (Position, error) {
	names, err := d.list()
	for _, name := range names {
		if p, ok := ParseReceived(name); ok && name == receivedName(p, Delta) {
			return p, nil
		}
	}
	return Position{}, err
}

// Find returns the name and kind of the received snapshot of p among the names in the
// directory. It prefers a whole store.
func Find(names []string, p Position) (name string, kind Kind) {
	for _, kind := range []Kind{Whole, Delta} {
		if name := receivedName(p, kind); slices.Contains(names, name) {
			return name, kind
		}
	}
	return "", None
}

// Received returns the path of the received whole store of p, even if there is none.
func (d *Dir) Received(p Position) string { return path.Join(d.dir, receivedName(p, Whole)) }

// Install renames the received whole store of p to [Dir.Store], replacing the store there,
// and removes received snapshots that are useless after p. The new store is durable on
// return. Install fails with [ErrNotReceived] if there is no such store. A process that has
// the old store open keeps the old file.
func (d *Dir) Install(p Position) error {
	err := d.fs.Rename(d.Received(p), d.Store())
	if err == nil {
		err = d.fs.SyncDir(d.dir)
	}
	return d.finish(p, wrap(err))
}

// Merge calls merge with the received delta of p, and then removes the delta. It fails with
// [ErrNotReceived] if there is none.
func (d *Dir) Merge(p Position, merge func(delta io.ReadSeeker) error) error {
	return d.finish(p, d.read(receivedName(p, Delta), merge))
}

// ReadStore calls read with the file at [Dir.Store].
func (d *Dir) ReadStore(read func(io.ReadSeeker) error) error { return d.read(storeName, read) }

func (d *Dir) read(name string, read func(io.ReadSeeker) error) error {
	if err := disk.ReadFile(d.fs, path.Join(d.dir, name), func(r *io.SectionReader) error { return read(r) }); err != nil {
		return fmt.Errorf("snap: read %s: %w", name, err)
	}
	return nil
}

// RemoveStore removes the file at [Dir.Store], if there is one.
func (d *Dir) RemoveStore() error {
	return d.removeIf(func(name string) bool { return name == storeName })
}

// finish takes the result of installing p. After a success, it removes the received snapshots that are useless now: those
// of p, including a merged delta, and those of earlier positions.
func (d *Dir) finish(p Position, err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: %s in %s", ErrNotReceived, p, d.dir)
	} else if err != nil {
		return err
	}
	return d.removeIf(func(name string) bool {
		other, ok := ParseReceived(name)
		return ok && other.Index <= p.Index
	})
}

// Discard removes the received snapshots of p, which Raft did not accept. It is no error if
// there is none.
func (d *Dir) Discard(p Position) error {
	return d.removeIf(func(name string) bool {
		return name == receivedName(p, Whole) || name == receivedName(p, Delta)
	})
}

// Clean removes the temporary files and received snapshots of earlier runs. Call it at
// start, after the pending snapshot is installed. It keeps files that are being received
// now, and files with other names.
func (d *Dir) Clean() error {
	return d.removeIf(func(name string) bool {
		_, received := ParseReceived(name)
		return received || IsPartial(name) && slices.Contains(d.earlier, name)
	})
}

// removeIf removes the files that match. A removal need not be durable: a file
// that comes back after a crash is as useless as before.
func (d *Dir) removeIf(match func(name string) bool) error {
	return wrap(disk.RemoveIf(d.fs, d.dir, match))
}

func (d *Dir) list() ([]string, error) {
	names, err := d.fs.List(d.dir)
	return names, wrap(err)
}

func receivedName(p Position, kind Kind) string {
	return fmt.Sprintf("%016x-%016x%s", p.Term, p.Index, suffixes[kind])
}

// ParseReceived returns the position in the name of a received store or delta.
func ParseReceived(name string) (p Position, ok bool) {
	for _, kind := range []Kind{Whole, Delta} {
		if _, err := fmt.Sscanf(name, "%016x-%016x"+suffixes[kind], &p.Term, &p.Index); err == nil && receivedName(p, kind) == name {
			return p, true
		}
	}
	return Position{}, false
}

func partialName(number int64) string { return fmt.Sprintf(partialFormat, number) }

// IsPartial reports whether name is that of a file that is being received.
func IsPartial(name string) bool {
	var number int64
	_, err := fmt.Sscanf(name, partialFormat, &number)
	return err == nil && partialName(number) == name
}
