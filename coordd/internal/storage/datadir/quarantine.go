package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
)

// A machine with --join deletes neither a log nor a store when it stops using them. It puts them aside.

// QuarantinedLog names a log that was put aside: its member, and the epoch of the store at that time.
type QuarantinedLog struct{ Member, Epoch uint64 }

const quarantinedLogName = "aside-%x-%d"

// quarantinedLog is below the directory of the log, because --wal-dir may be another file system.
func (l Layout) quarantinedLog(a QuarantinedLog) string {
	return filepath.Join(l.Log(), fmt.Sprintf(quarantinedLogName, a.Member, a.Epoch))
}

// QuarantineLog moves the log away, if there is one. After a crash, a part of it may be left: call it again.
func (l Layout) QuarantineLog(files disk.FS, a QuarantinedLog) error {
	return wal.Move(files, l.Log(), l.quarantinedLog(a))
}

// QuarantinedLogs returns the logs that were put aside.
func (l Layout) QuarantinedLogs(files disk.FS) (logs []QuarantinedLog, err error) {
	names, err := files.List(l.Log())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("datadir: %w", err)
	}
	for _, name := range names {
		var a QuarantinedLog
		if _, err := fmt.Sscanf(name, quarantinedLogName, &a.Member, &a.Epoch); err == nil && filepath.Base(l.quarantinedLog(a)) == name {
			logs = append(logs, a)
		}
	}
	return logs, nil
}

// RemoveQuarantinedLog deletes a log that was put aside.
func (l Layout) RemoveQuarantinedLog(files disk.FS, a QuarantinedLog) error {
	if err := wal.Remove(files, l.quarantinedLog(a)); err != nil {
		return err
	}
	return files.Remove(l.quarantinedLog(a))
}

// maxQuarantinedStores bounds the stores of one cluster and epoch, so that a machine whose copies keep differing does not fill its disk.
const maxQuarantinedStores = 5

// QuarantineStore moves the store away, and returns its directory. Beyond maxQuarantinedStores, it replaces the last one.
func (l Layout) QuarantineStore(files disk.FS, cluster, epoch uint64) (dir string, err error) {
	taken, err := files.List(l.Data)
	if err != nil {
		return "", fmt.Errorf("datadir: %w", err)
	}
	first := fmt.Sprintf("aside-%x-%d", cluster, epoch)
	name := first
	for n := 2; n <= maxQuarantinedStores && slices.Contains(taken, name); n++ {
		name = fmt.Sprintf("%s.%d", first, n)
	}
	dir = filepath.Join(l.Data, name)
	_, err = disk.MoveIf(files, l.Snap(), dir, func(name string) bool { return name == filepath.Base(l.Store()) })
	return dir, err
}

// Aside returns the paths of the data that an operator or an observer has put aside in the data directory.
func (l Layout) Aside(files disk.FS) (paths []string, err error) {
	names, err := namesWithPrefix(files, l.Data, "aside-")
	for _, name := range names {
		paths = append(paths, filepath.Join(l.Data, name))
	}
	return paths, err
}
