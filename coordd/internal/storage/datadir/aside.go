package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
)

// A machine with --join deletes neither a log nor a store when it stops using them. It puts them aside.

// AsideLog names a log that was put aside: its member, and the epoch of the store at that time.
type AsideLog struct{ Member, Epoch uint64 }

const asideLogName = "aside-%x-%d"

// asideLog is below the directory of the log, because --wal-dir may be another file system.
func (l Layout) asideLog(a AsideLog) string {
	return filepath.Join(l.Log(), fmt.Sprintf(asideLogName, a.Member, a.Epoch))
}

// PutLogAside moves the log away, if there is one. After a crash, a part of it may be left: call it again.
func (l Layout) PutLogAside(files disk.FS, a AsideLog) error {
	return wal.Move(files, l.Log(), l.asideLog(a))
}

// AsideLogs returns the logs that were put aside.
func (l Layout) AsideLogs(files disk.FS) (logs []AsideLog, err error) {
	names, err := files.List(l.Log())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("datadir: %w", err)
	}
	for _, name := range names {
		var a AsideLog
		if _, err := fmt.Sscanf(name, asideLogName, &a.Member, &a.Epoch); err == nil && filepath.Base(l.asideLog(a)) == name {
			logs = append(logs, a)
		}
	}
	return logs, nil
}

// RemoveAsideLog deletes a log that was put aside.
func (l Layout) RemoveAsideLog(files disk.FS, a AsideLog) error {
	if err := wal.Remove(files, l.asideLog(a)); err != nil {
		return err
	}
	return files.Remove(l.asideLog(a))
}

// PutStoreAside moves the store away, and returns its directory. It replaces an earlier one of the same cluster and epoch, so
// that a machine whose copies keep differing does not fill its disk.
func (l Layout) PutStoreAside(files disk.FS, cluster, epoch uint64) (dir string, err error) {
	dir = filepath.Join(l.Data, fmt.Sprintf("aside-%x-%d", cluster, epoch))
	_, err = disk.MoveIf(files, l.Snap(), dir, func(name string) bool { return name == filepath.Base(l.Store()) })
	return dir, err
}
