// Package disk is the file system interface of the write-ahead log and the snapshots. It
// has few operations, each with a defined durability. [OS] is the machine's own file
// system; [Memory] is a simulated one that can lose power and fail on demand.
//
// Everything above this package relies on two promises only:
//
//   - What was written to a file is durable once [File.Sync] has returned nil.
//   - A name created, renamed or removed in a directory is durable once
//     [FS.SyncDir] of that directory has returned nil.
//
// Before that, a crash may keep all of a change, nothing, or any parts of it. A part is a sector of
// 512 bytes or a piece of one. A failed Sync promises nothing, and a later successful Sync
// does not repair it: the kernel may have dropped the dirty pages.
package disk

import (
	"errors"
	"io"
)

var (
	// ErrLocked says that another holder has the lock.
	ErrLocked = errors.New("disk: locked by another process")
	// ErrCrashed is returned by every handle of a [Memory] opened before its last crash.
	ErrCrashed = errors.New("disk: handle lost in a crash")
)

// FS is a file system. Names are slash-separated paths. Errors of missing and existing
// files match [io/fs.ErrNotExist] and [io/fs.ErrExist]. Safe for concurrent use.
type FS interface {
	// Create makes a new, empty file, open for reading and writing. It fails if name exists.
	Create(name string) (File, error)
	// Open opens an existing file for reading and writing.
	Open(name string) (File, error)
	// Remove deletes a file or an empty directory.
	Remove(name string) error
	// Rename moves a file, replacing the file at newName if there is one. Open handles follow the file.
	Rename(oldName, newName string) error
	// MkdirAll creates a directory and its missing parents; it is no error if the directory exists. When
	// MkdirAll returns, the names of dir and of all directories that it created are durable.
	MkdirAll(dir string) error
	// List returns the base names of a directory's entries, sorted.
	List(dir string) ([]string, error)
	// SyncDir makes the names in dir durable.
	SyncDir(dir string) error
	// Lock acquires an exclusive advisory lock on the file name, and creates the file if
	// needed. It does not wait: it fails with ErrLocked if another holder has the lock.
	// Closing the result releases the lock, and so does the end of the process.
	Lock(name string) (io.Closer, error)
	// Space returns the size of the file system that has dir, or the zero Space if that is unknown.
	Space(dir string) Space
	// Allocated returns the bytes that a file takes in its file system, or 0 if that is unknown.
	Allocated(name string) int64
	// IsMissing reports whether name leads to no file, or to another one than open. open may be nil.
	IsMissing(name string, open File) bool
}

// File is an open file. Reads and writes at different offsets may run concurrently. Close
// must not run concurrently with any other call.
type File interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	// Size returns the file's length in bytes.
	Size() (int64, error)
	// Allocate reserves disk space for the first size bytes without writing them (fallocate). A shorter file grows, and
	// its new part reads as zeros. If the file system cannot do that, the error matches [errors.ErrUnsupported].
	Allocate(size int64) error
	// Sync makes the file's content and length durable (fdatasync). Only SyncDir makes its name
	// durable.
	Sync() error
}

// Kind is the kind of an [Op].
type Kind string

// The kinds of operation.
const (
	Create   Kind = "create"
	Open     Kind = "open"
	Remove   Kind = "remove"
	Rename   Kind = "rename"
	MkdirAll Kind = "mkdirall"
	List     Kind = "list"
	SyncDir  Kind = "syncdir"
	Lock     Kind = "lock"
	Read     Kind = "read"
	Write    Kind = "write"
	Allocate Kind = "allocate"
	Size     Kind = "size"
	Sync     Kind = "sync"
	Close    Kind = "close"
)

// Op is one operation on a file system. [Memory.SetFault] can make it fail.
type Op struct {
	Kind Kind
	Name string // the cleaned path; for a rename the old name; for an open file the name that it was opened with
}

func (op Op) String() string { return string(op.Kind) + " " + op.Name }
