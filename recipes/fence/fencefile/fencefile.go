//go:build unix && !aix && !solaris

// Package fencefile fences a file. A mark beside the file remembers the highest tokens that were admitted, and writers
// that were superseded are refused. It works between the processes of one machine, and between machines if the file
// system's flock works between them.
//
// Beside <path> are:
//
//	<path>.fence  the text form of the fence.Mark and a line feed, replaced by renaming
//	<path>.lock   always empty; locked with flock(2) to read or raise the mark; never remove it
//
// The mark is raised, and is on disk, before the write begins. So a crash at any point leaves the old content or the
// new one, and a mark that refuses superseded writers. A crash may also leave a temporary file, <path>.tmp or
// <path>.fence.tmp, which a later write replaces.
package fencefile

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/coordd/coordd/recipes/fence"
)

// File is a file that only the holders of a lock may write, and only through this package. Any number of processes may
// use its methods concurrently.
type File struct {
	Path     string // not a symbolic link: WriteFile would replace it
	Resource string // what is locked, named as in fence.Fields
	Slot     string // the semaphore's slot that the file belongs to; "" for a mutex, an RW lock or an election
}

// Advance raises the mark to t. When it returns nil, writes with tokens that t superseded have ended, and new ones are
// refused. A holder calls it before it first reads what it will write. The errors are those of Do.
func (f File) Advance(ctx context.Context, t fence.Token) error {
	return f.Do(ctx, t, func() error { return nil })
}

// WriteFile replaces the whole content if t may write. The content is on disk when WriteFile returns nil. The
// permissions are perm less the umask. The errors are those of Do and of the file system.
func (f File) WriteFile(ctx context.Context, t fence.Token, data []byte, perm fs.FileMode) error {
	return f.Do(ctx, t, func() error { return replace(f.Path, data, perm) })
}

// Do raises the mark to t and runs write if t may write. Among all processes, only one write runs at a time. write must
// not use f. If a process is stopped in write, all others wait until it continues or dies; they give up when ctx is
// done, with its cause. The error is fence.ErrStale for a stale token, and fence.ErrIncomparable for a
// token of something else. A damaged mark file refuses all tokens, with fence.ErrMalformed.
func (f File) Do(ctx context.Context, t fence.Token, write func() error) (err error) {
	if err := fence.NewScope(f.Resource, f.Slot).Covers(t); err != nil {
		return err
	}
	lock, err := acquire(ctx, f.Path+".lock")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	if err := f.admit(t); err != nil {
		return err
	}
	return write()
}

// lockPollInterval is the time between two tries to lock, because flock(2) has no timeout.
const lockPollInterval = 5 * time.Millisecond

// acquire waits for the lock. The lock ends when the file is closed, also when the process dies.
func acquire(ctx context.Context, name string) (*os.File, error) {
	file, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o666) //nolint:gosec // as os.Create: the umask decides who shares the file
	if err != nil {
		return nil, fmt.Errorf("fencefile: %w", err)
	}
	for {
		err := unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		switch {
		case err == nil:
			return file, nil
		case !errors.Is(err, unix.EWOULDBLOCK) && !errors.Is(err, unix.EINTR):
			return nil, errors.Join(fmt.Errorf("fencefile: lock %s: %w", name, err), file.Close())
		}
		select {
		case <-time.After(lockPollInterval):
		case <-ctx.Done():
			return nil, errors.Join(fmt.Errorf("fencefile: lock %s: %w", name, context.Cause(ctx)), file.Close())
		}
	}
}

// admit raises the mark file to t. The caller holds the lock.
func (f File) admit(t fence.Token) error {
	name := f.Path + ".fence"
	before, err := readMark(name)
	if err != nil {
		return fmt.Errorf("fencefile: %s: %w", name, err)
	}
	after, err := before.Admit(t)
	switch {
	case err != nil:
		return err
	case after == before: // its writer may have died before the new name was on disk
		return syncDir(name)
	}
	return replace(name, []byte(after.String()+"\n"), 0o666)
}

// readMark returns the zero Mark if there is no file. An empty file is an error, because it was damaged.
func readMark(name string) (mark fence.Mark, err error) {
	data, err := os.ReadFile(name)
	switch text, whole := strings.CutSuffix(string(data), "\n"); {
	case errors.Is(err, fs.ErrNotExist):
		return mark, nil
	case err == nil && whole && text != "":
		err = mark.UnmarshalText([]byte(text))
	case err == nil:
		err = fmt.Errorf("%w: not one line", fence.ErrMalformed)
	}
	return mark, err
}

// replace replaces the content of name in one step, and returns when it is on disk. The caller holds the lock, so
// nobody else uses the temporary name.
func replace(name string, data []byte, perm fs.FileMode) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("fencefile: %w", err)
		}
	}()
	temporary := name + ".tmp"
	if err := os.Remove(temporary); err != nil && !errors.Is(err, fs.ErrNotExist) { // a leftover keeps its permissions
		return err
	}
	file, err := os.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_EXCL, perm)
	if err != nil {
		return err
	}
	_, err = file.Write(data)
	if err = errors.Join(err, file.Sync(), file.Close()); err == nil {
		err = os.Rename(temporary, name)
	}
	if err != nil {
		return errors.Join(err, os.Remove(temporary))
	}
	return syncDir(name)
}

// syncDir makes the directory entry of name durable.
func syncDir(name string) error {
	dir, err := os.Open(filepath.Dir(name))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
