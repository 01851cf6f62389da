// Package snap manages the directory of a member's store and of the snapshots that the
// member receives from its leader. It creates and opens the store, and installs those snapshots.
//
//	<dir>/db                                     the store
//	<dir>/<term>-<index>.snap.db                 a received snapshot, whole and durable (16 hex digits each)
//	<dir>/<term>-<index>.delta                   the same, but only what db lacks
//	<dir>/receive-<number>.tmp                   either, while it is received; useless after a restart
//
// A received file gets its own name only when it is complete and durable. A whole store
// replaces db by a rename: after a crash at any moment, db is the old store or the complete
// new one. A delta is merged into db: see kvcore.MergeDelta.
//
// An installation is safe in this order: [Receiver.Commit]; the log records that it
// restarts after the position; [Installer.Install]. After a crash in between,
// [Installer.OpenStore] finishes it.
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

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/kvcore/backend"
)

const (
	storeName     = "db"
	defragName    = storeName + ".defrag" // package backend creates it
	partialFormat = "receive-%d.tmp"
	// syncEveryBytes bounds the dirty bytes of a store being received: one large flush at the
	// end would delay the WAL's syncs on the same disk.
	syncEveryBytes = 8 << 20
)

// Kind is the content of a received file, and the end of its name.
type Kind string

// The kinds. None means that there is no file.
const (
	None  Kind = ""
	Whole Kind = ".snap.db"
	Delta Kind = ".delta"
)

// ErrNotReceived says that there is no complete received snapshot of the position.
var ErrNotReceived = errors.New("snap: no received snapshot of this position")

// PositionOf returns the position of a Raft snapshot.
func PositionOf(m *raftpb.SnapshotMetadata) wal.Position {
	return wal.Position{Index: m.GetIndex(), Term: m.GetTerm()}
}

// Dir is the directory. It is safe for concurrent use. Code that changes it must get it from Open.
type Dir struct {
	FS   disk.FS
	Path string

	received atomic.Int64 // numbers the temporary files

	refusedRecords, shortage atomic.Pointer[refusal] // the last ErrNoRoomToMerge, and the last ErrNoRoom
}

// Open creates the directory if it is missing, and does not change its content. It makes
// all names in it durable, because an earlier process may have been killed before it did
// so.
func Open(files disk.FS, dir string) (*Dir, error) {
	if err := files.MkdirAll(dir); err != nil {
		return nil, err
	}
	return &Dir{FS: files, Path: dir}, files.SyncDir(dir)
}

// Store returns the path of the member's store.
func (d *Dir) Store() string { return path.Join(d.Path, storeName) }

// Received returns the path of a received snapshot, even if there is none.
func (d *Dir) Received(p wal.Position, kind Kind) string {
	return path.Join(d.Path, receivedName(p, kind))
}

// Pending returns the kind of the received snapshot of p that waits for installation. If
// there are both kinds, either can be installed; it prefers the whole store.
func (d *Dir) Pending(p wal.Position) (Kind, error) {
	names, err := d.FS.List(d.Path)
	for _, kind := range []Kind{Whole, Delta} {
		if slices.Contains(names, receivedName(p, kind)) {
			return kind, nil
		}
	}
	return None, err
}

// CopyBytes returns the disk space of the received snapshots and of a defragmentation's copy.
func (d *Dir) CopyBytes() (bytes int64) {
	names, _ := d.FS.List(d.Path) // without them, the disk only seems fuller
	for _, name := range names {
		if _, kind := ParseReceived(name); kind != None || IsPartial(name) || name == defragName {
			bytes += d.FS.Allocated(path.Join(d.Path, name))
		}
	}
	return bytes
}

// Verify reads a received file. It fails with [backend.ErrDamaged] if the file has damaged records: the checksum of
// a transfer cannot show damage on the sender's disk.
func Verify(name string) error {
	if path.Ext(name) != string(Delta) {
		return backend.VerifyBolt(name)
	}
	return disk.ReadFile(disk.OSReading(), name, func(delta *io.SectionReader) error {
		return backend.ReadDelta(delta, func(backend.Bucket, []byte, []byte) error { return nil })
	})
}

// Receiver receives one snapshot, in order. Only one goroutine may use it. The caller must end
// it with Commit or Abort; after an error of Write, only Abort is useful.
type Receiver struct {
	*disk.PendingFile
	Offer Offer // set it before the first Write

	dir        *Dir
	synced     int64 // bytes
	records    bool  // the data have the format of a delta
	wantedFile bool  // at the first Write
}

// Receive starts a new temporary file.
func (d *Dir) Receive() (*Receiver, error) {
	for {
		pending, err := disk.NewPendingFile(d.FS, path.Join(d.Path, partialName(d.received.Add(1))))
		if !errors.Is(err, fs.ErrExist) { // else an earlier run has left it, and Clean has not removed it yet
			return &Receiver{PendingFile: pending, dir: d}, err
		}
	}
}

// Write appends to the store. It fails with [ErrNoRoom] or [ErrNoRoomToMerge] as soon as it is known that the snapshot or
// its installation would fill the disk.
func (r *Receiver) Write(data []byte) (int, error) {
	if err := r.checkRoom(data); err != nil {
		return 0, err
	}
	n, err := r.PendingFile.Write(data)
	if err == nil && r.Written()-r.synced >= syncEveryBytes {
		r.synced, err = r.Written(), r.Sync()
	}
	return n, err
}

// Commit makes the file durable as the received snapshot of p: see [disk.PendingFile.Commit].
func (r *Receiver) Commit(p wal.Position, kind Kind) error {
	return r.PendingFile.Commit(r.dir.Received(p, kind))
}

// Install renames the received full snapshot of p to [Dir.Store], replacing the store there,
// and removes received snapshots that are useless after p. The new store is durable on
// return. Install fails with [ErrNotReceived] if there is no such store. A process that has
// the old store open keeps the old file.
func (d *Dir) Install(p wal.Position) error {
	err := d.FS.Rename(d.Received(p, Whole), d.Store())
	if err == nil {
		err = d.FS.SyncDir(d.Path)
	}
	return d.finish(p, err)
}

// Merge calls merge with the received delta of p, and then removes the delta. It fails with
// [ErrNotReceived] if there is none.
func (d *Dir) Merge(p wal.Position, merge func(delta io.ReadSeeker) error) error {
	return d.finish(p, d.Read(d.Received(p, Delta), merge))
}

// Read calls read with the content of the file at a path.
func (d *Dir) Read(name string, read func(io.ReadSeeker) error) error {
	if err := disk.ReadFile(d.FS, name, func(r *io.SectionReader) error { return read(r) }); err != nil {
		return fmt.Errorf("snap: read %s: %w", name, err)
	}
	return nil
}

// finish takes the result of installing p. After a success, it removes the received snapshots that are useless now: those
// of p, including a merged delta, and those of earlier positions.
func (d *Dir) finish(p wal.Position, err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: term %d index %d in %s", ErrNotReceived, p.Term, p.Index, d.Path)
	} else if err != nil {
		return err
	}
	return d.removeIf(func(name string) bool {
		other, kind := ParseReceived(name)
		return kind != None && other.Index <= p.Index
	})
}

// RemoveStore removes the file at [Dir.Store], if there is one.
func (d *Dir) RemoveStore() error {
	return d.removeIf(func(name string) bool { return name == storeName })
}

// Discard removes the received snapshots of p, which Raft did not accept. It is no error if
// there is none.
func (d *Dir) Discard(p wal.Position) error {
	return d.removeIf(func(name string) bool { return name == receivedName(p, Whole) || name == receivedName(p, Delta) })
}

// Clean removes all temporary files and received snapshots, and keeps files with other names. Call it at start, after the
// pending snapshot is installed and before anything is received.
func (d *Dir) Clean() error {
	return d.removeIf(func(name string) bool {
		_, kind := ParseReceived(name)
		return kind != None || IsPartial(name)
	})
}

// removeIf removes the files that match. A removal need not be durable: a file
// that comes back after a crash is as useless as before.
func (d *Dir) removeIf(match func(name string) bool) error { return disk.RemoveIf(d.FS, d.Path, match) }

func receivedName(p wal.Position, kind Kind) string {
	return fmt.Sprintf("%016x-%016x%s", p.Term, p.Index, kind)
}

// ParseReceived returns the position and the kind in the name of a received file, or None for another name.
func ParseReceived(name string) (p wal.Position, kind Kind) {
	_, err := fmt.Sscanf(name, "%016x-%016x%s", &p.Term, &p.Index, &kind)
	if err != nil || kind != Whole && kind != Delta || receivedName(p, kind) != name {
		return wal.Position{}, None
	}
	return p, kind
}

func partialName(number int64) string { return fmt.Sprintf(partialFormat, number) }

// IsPartial reports whether name is that of a file that is being received.
func IsPartial(name string) bool {
	var number int64
	_, err := fmt.Sscanf(name, partialFormat, &number)
	return err == nil && partialName(number) == name
}
