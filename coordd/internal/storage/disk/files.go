package disk

import (
	"errors"
	"io"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
)

// ReadFile calls read with the content of a file.
func ReadFile(fsys FS, name string, read func(*io.SectionReader) error) error {
	file, err := fsys.Open(name)
	if err != nil {
		return err
	}
	size, err := file.Size()
	if err == nil {
		err = read(io.NewSectionReader(file, 0, size))
	}
	return errors.Join(err, file.Close())
}

// RemoveIf removes the files in dir whose names match, in the order of the names. It does not sync dir.
func RemoveIf(fsys FS, dir string, match func(name string) bool) error {
	names, err := fsys.List(dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		if !match(name) {
			continue
		}
		if err := fsys.Remove(path.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// MoveIf moves the matching files of a directory to another one, durably, and returns their names. It creates that directory if
// there is such a file. It is no error if from does not exist.
func MoveIf(fsys FS, from, to string, match func(name string) bool) (moved []string, err error) {
	names, err := fsys.List(from)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if names = slices.DeleteFunc(names, func(name string) bool { return !match(name) }); len(names) == 0 {
		return nil, nil
	}
	if err := fsys.MkdirAll(to); err != nil {
		return nil, err
	}
	for _, name := range names {
		if err := fsys.Rename(path.Join(from, name), path.Join(to, name)); err != nil {
			return nil, err
		}
	}
	if err := fsys.SyncDir(to); err != nil {
		return nil, err
	}
	return names, fsys.SyncDir(from)
}

// PendingFile is a new file that is written in order under a temporary name. It gets its own name only when it is durable. End it
// with Commit or Abort; after an error of Write, only Abort is useful.
type PendingFile struct {
	File
	fs    FS
	name  string
	bytes int64
	ended bool
}

// NewPendingFile creates a file with a temporary name.
func NewPendingFile(fsys FS, name string) (*PendingFile, error) {
	file, err := fsys.Create(name)
	return &PendingFile{File: file, fs: fsys, name: name}, err
}

// Write appends to the file.
func (d *PendingFile) Write(data []byte) (int, error) {
	n, err := d.WriteAt(data, d.bytes)
	d.bytes += int64(n)
	return n, err
}

// Written returns the number of bytes written so far.
func (d *PendingFile) Written() int64 { return d.bytes }

// Commit makes the file durable under a name in the same directory, and replaces an older file of that name. After an
// error the file is removed, or complete if only the sync of the directory failed.
func (d *PendingFile) Commit(name string) error {
	if err := d.Sync(); err != nil {
		return errors.Join(err, d.Abort())
	}
	if err := d.Close(); err != nil {
		return errors.Join(err, d.Abort())
	}
	if err := d.fs.Rename(d.name, name); err != nil {
		return errors.Join(err, d.Abort())
	}
	d.ended = true
	return d.fs.SyncDir(filepath.Dir(name))
}

// Abort removes the file. After Commit or Abort it does nothing, so that it can be deferred.
func (d *PendingFile) Abort() error {
	if d.ended {
		return nil
	}
	d.ended = true
	_ = d.Close() // the file is removed next, so an error does not matter
	return d.fs.Remove(d.name)
}
