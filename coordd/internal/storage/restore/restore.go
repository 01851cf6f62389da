// Package restore creates the data directory of a member of a new cluster from a backup of
// coordd or etcd. It also shows the content of a backup.
//
// A backup is a bbolt file in etcd's layout, followed by the SHA-256 of the file. `coordctl
// snapshot save` and `etcdctl snapshot save` write such files.
package restore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/backup"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/recipes/input"
)

var (
	// ErrNotEmpty says that the target directory of a restore is not empty.
	ErrNotEmpty = errors.New("restore: directory is not empty")
	// ErrNoChecksum says that the backup has no checksum at its end.
	ErrNoChecksum = errors.New("restore: the backup has no checksum at its end")
	// ErrChecksum says that the backup differs from what was saved.
	ErrChecksum = errors.New("restore: the backup is damaged: its checksum is wrong")
	// ErrRunning says that another restore is running.
	ErrRunning = errors.New("restore: another restore into this directory is running")
)

// Config says what to restore, and for which member of the new cluster.
type Config struct {
	member.Config
	DataDir string // made if missing; must be empty
	WALDir  string // as DataDir; empty: within it

	Snapshot      string // the backup's file
	SkipHashCheck bool   // accept a file without a checksum, or with a wrong one
	BumpRevision  uint64 // see kvcore.Origin
	MarkCompacted bool   // see kvcore.Origin
}

// Restore creates the data directory, which is durable on return. Before that, and after a
// crash at any moment, coordd refuses to start on it. Restore reads the backup as a stream,
// so its memory use does not depend on the size of the backup. It fails with [ErrNotEmpty],
// [ErrNoChecksum], [ErrChecksum], [ErrRunning], [kvcore.ErrBumpTooLarge], or an error of
// [member.Bootstrap] or [backend.AdoptBolt].
func Restore(cfg Config) error {
	return restoreFrom(cfg, func(store string, _ *member.Cluster) error { return copyStore(cfg.Snapshot, store, cfg.SkipHashCheck) })
}

// Moment is [Restore] for a moment of the continuous backup in the directory cfg.Snapshot. It needs about as much memory as
// a member. It returns the revision of the moment. It also fails with [backup.ErrNoPointInTime], [backup.ErrDamaged] and [*OpenError].
//
// The ID of a cluster with several members depends on the restored state. So members that got different ones refuse each other.
func Moment(cfg Config, m backup.PointInTime) (revision int64, done backup.Restored, err error) {
	err = restoreFrom(cfg, func(path string, cluster *member.Cluster) error {
		var store *kvcore.Store
		var err error
		if store, done, err = backup.OSDir(cfg.Snapshot).Restore(m, backup.BoltAt(path)); err != nil {
			return err
		}
		last := store.LastLink()
		revision = store.Revision()
		if err := store.Close(); err != nil || len(cluster.Members) == 1 {
			return err
		}
		if done.Open {
			return &OpenError{done.Range}
		}
		cluster.ID = member.ClusterID([]uint64{cluster.ID, last.Index, last.Chain})
		return nil
	})
	return revision, done, err
}

// OpenError refuses the last revision of a range for a cluster with several members.
type OpenError struct{ Range backup.Range }

func (e *OpenError) Error() string {
	return fmt.Sprintf("restore: revision %d is the last one, so members with copies of different age could get different users, leases or limits", e.Range.LastRevision)
}

func restoreFrom(cfg Config, makeStore func(path string, cluster *member.Cluster) error) error {
	cluster, err := member.Bootstrap(cfg.Config)
	if err != nil {
		return err
	}
	layout := datadir.Layout{Data: cfg.DataDir, WAL: cfg.WALDir}
	return create(layout, func(store string) (datadir.Identity, error) {
		if err := makeStore(store, cluster); err != nil {
			return datadir.Identity{}, err
		}
		b, err := backend.AdoptBolt(store)
		if err != nil {
			return datadir.Identity{}, fmt.Errorf("restore: the backup %s cannot be read: %w", cfg.Snapshot, err)
		}
		id := datadir.Identity{Cluster: cluster.ID, Member: cluster.Self}
		origin := originOf(cluster.Members)
		origin.BumpRevision, origin.MarkCompacted = cfg.BumpRevision, cfg.MarkCompacted
		return id, errors.Join(kvcore.Rebase(b, origin), b.Close())
	})
}

// originOf returns the first state of a cluster with these members.
func originOf(members []*coordpb.Member) kvcore.Origin {
	at := datadir.Beginning
	return kvcore.Origin{Index: at.Index, Term: at.Term, ConfState: member.ConfState(members), Members: members}
}

// create creates the data directory of a member of a new cluster. makeStore creates the
// store in it, and returns whose it is. The directory is durable on return; before that, coordd refuses to start on
// it.
func create(layout datadir.Layout, makeStore func(path string) (datadir.Identity, error)) (err error) {
	if err := checkEmpty(layout); err != nil {
		return err
	}
	fsys, building := disk.OS(), layout.Restoring()
	if err := fsys.MkdirAll(building.Member()); err != nil {
		return fmt.Errorf("restore: make %s: %w", building.Member(), err)
	}
	lock, err := fsys.Lock(building.Lock()) // the rename below makes it the member's lock
	if errors.Is(err, disk.ErrLocked) {
		return fmt.Errorf("%w: %s", ErrRunning, building.Member())
	} else if err != nil {
		return fmt.Errorf("restore: lock %s: %w", building.Member(), err)
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	if err := build(fsys, building, makeStore); err != nil {
		return errors.Join(err, os.RemoveAll(building.Member()))
	}
	return publish(building.Member(), layout.Member())
}

// publish gives a finished directory its name, durably.
func publish(building, name string) error {
	err := os.Rename(building, name)
	if err == nil {
		err = disk.OS().SyncDir(filepath.Dir(name))
	}
	if err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	return nil
}

// build creates the store and then the log. The log may be outside of the directory under
// construction. It comes last, and coordd does not start with such a log alone.
func build(fsys disk.FS, l datadir.Layout, makeStore func(path string) (datadir.Identity, error)) error {
	for _, left := range []string{l.Snap(), filepath.Join(l.Member(), "wal")} { // by an interrupted restore
		if err := os.RemoveAll(left); err != nil {
			return fmt.Errorf("restore: remove what an interrupted restore has left: %w", err)
		}
	}
	if err := fsys.MkdirAll(l.Snap()); err != nil {
		return fmt.Errorf("restore: make %s: %w", l.Snap(), err)
	}
	id, err := makeStore(l.Store())
	if err != nil {
		return err
	}
	return datadir.CreateLog(fsys, l.Log(), id, datadir.Beginning, wal.Defaults())
}

// isUnused reports whether a member ignores an entry of its directory: that of a new ext4 volume, or data that were put aside.
func isUnused(name string) bool {
	return name == "lost+found" || strings.HasPrefix(name, "aside-") || strings.HasPrefix(name, "damaged-")
}

// checkEmpty refuses directories with any content except unused entries, and that of an interrupted restore.
func checkEmpty(layout datadir.Layout) error {
	for _, dir := range []string{layout.Data, layout.WAL} {
		if dir == "" {
			continue
		}
		entries, err := os.ReadDir(dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("restore: %w", err)
		}
		for _, e := range entries {
			switch path := filepath.Join(dir, e.Name()); {
			case isUnused(e.Name()), e.IsDir() && path == layout.Restoring().Member():
			case path == layout.Member():
				return fmt.Errorf("%w: %s holds %s: give an empty or a new one. To replace its data, stop coordd and run: mv %s %s/aside-$(date +%%s)",
					ErrNotEmpty, dir, e.Name(), input.ShellWord(path), input.ShellWord(filepath.Clean(dir)))
			default:
				return fmt.Errorf("%w: %s holds %s: give an empty or a new one, or move what is there away", ErrNotEmpty, dir, e.Name())
			}
		}
	}
	return nil
}
