package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/etcdlog"
	"github.com/coordd/coordd/recipes/input"
)

var (
	// ErrRunning says that the member of this directory is running.
	ErrRunning = errors.New("datadir: the member runs: stop it, or look at a copy of its directory")
	// ErrEtcd says that a directory belongs to an etcd member.
	ErrEtcd = errors.New("datadir: these are the data of etcd, not of coordd")
)

// LockForReading prevents the start of the member until the result is closed. It writes
// nothing, and several readers may hold the lock. A copy of the directory without the lock
// file needs no lock. LockForReading fails with [ErrRunning] if the member runs, and with
// [ErrEtcd] for data of etcd.
func (l Layout) LockForReading() (io.Closer, error) {
	if err := l.RefuseEtcd(); err != nil {
		return nil, err
	}
	lock, err := lockShared(l.Lock())
	if errors.Is(err, fs.ErrNotExist) {
		return io.NopCloser(nil), nil
	}
	return lock, err
}

// LockEtcd is LockForReading for the directory of an etcd member, which locks its store
// file.
func (l Layout) LockEtcd() (io.Closer, error) { return lockShared(l.Store()) }

func lockShared(path string) (io.Closer, error) {
	lock, err := disk.LockShared(path)
	if errors.Is(err, disk.ErrLocked) {
		return nil, ErrRunning
	}
	if err != nil {
		return nil, fmt.Errorf("datadir: lock: %w", err)
	}
	return lock, nil
}

// Nested returns the subdirectories of Data that are data directories themselves, as far as it may read them.
func (l Layout) Nested() (dirs []string) {
	entries, _ := os.ReadDir(l.Data) // whoever opens the data reports the error
	for _, entry := range entries {
		nested := Layout{Data: filepath.Join(l.Data, entry.Name())}
		if info, err := os.Stat(nested.Member()); err == nil && info.IsDir() {
			dirs = append(dirs, nested.Data)
		}
	}
	return dirs
}

// RefuseEtcd fails with [ErrEtcd] if the log is one of etcd. The error says how to convert
// the data. RefuseEtcd changes nothing.
func (l Layout) RefuseEtcd() error {
	found, err := etcdlog.Is(disk.Dir(l.Log()))
	if err != nil {
		return fmt.Errorf("datadir: %w", err)
	}
	if !found {
		return nil
	}
	command := "coordctl convert " + input.ShellWord(l.Data)
	if l.WAL != "" {
		command += " --wal-dir " + input.ShellWord(l.WAL)
	}
	return fmt.Errorf("%w, and nothing was changed in %s. To move to coordd, stop all members of the etcd cluster, run '%s' and follow its instructions", ErrEtcd, l.Data, command)
}
