package datatool

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/restore"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
)

// SaveSnapshot saves a snapshot to path. receive writes it to the file, syncs the file and closes it. The file gets its
// name only when it is complete and durable, and its checksum is right. Unless release is empty, the snapshot is
// rewritten so that this release of etcd starts on it.
func SaveSnapshot(path string, release kvcore.Release, receive func(*os.File) error) error {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target // keep the link and replace its target
	}
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		return fmt.Errorf("%s is a directory: give a file, such as %s", path, filepath.Join(path, "backup.db"))
	}
	partial := path + ".part"
	file, err := os.OpenFile(partial, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_ = file.Chmod(0o600) // an existing file may have wider permissions; some file systems support none
	err = receive(file)
	if err == nil {
		err = finishSnapshot(partial, path, release)
	}
	if err != nil {
		return errors.Join(err, os.Remove(partial))
	}
	return disk.OS().SyncDir(filepath.Dir(path))
}

// finishSnapshot checks or rewrites a received snapshot, and gives it its name.
func finishSnapshot(partial, path string, release kvcore.Release) error {
	var err error
	if release == "" {
		err = restore.CheckSum(partial)
	} else {
		err = restore.Rewrite(partial, release)
	}
	if err != nil {
		return err
	}
	return os.Rename(partial, path)
}

// SnapshotStatus describes a snapshot with the values that etcd's tools show.
type SnapshotStatus struct {
	Hash      uint32 `json:"hash"`      // CRC32C of all buckets' names, keys and values
	Revision  int64  `json:"revision"`  // of the last record; 0 without one
	TotalKey  int    `json:"totalKey"`  // live keys
	TotalSize int64  `json:"totalSize"` // bytes, without the checksum
	Version   string `json:"version"`   // etcd release of the layout; "" before 3.6
}

// InspectSnapshot checks a snapshot, or the database file of a stopped member, and describes it.
func InspectSnapshot(path string) (SnapshotStatus, error) {
	status, err := restore.Inspect(path)
	return SnapshotStatus(status), err
}

// LacksRevision reports whether the cluster of a snapshot has never had a revision: it had not got that far, or a restore has
// skipped it.
func LacksRevision(path string, revision int64) (bool, error) {
	store, err := backend.OpenBoltReadOnly(path)
	if err != nil {
		return false, err
	}
	defer store.Close() // it was only read
	return kvcore.LacksRevision(store, revision), nil
}

// LastChange returns the time of the last entry in a snapshot, or in the database file of a stopped member. It is the zero
// time for a file without times, such as one of etcd.
func LastChange(path string) (time.Time, error) {
	store, err := backend.OpenBoltReadOnly(path)
	if err != nil {
		return time.Time{}, err
	}
	defer store.Close() // it was only read
	millis, err := kvcore.LastTimeOf(store)
	if millis == 0 {
		return time.Time{}, err
	}
	return time.UnixMilli(millis), nil
}
