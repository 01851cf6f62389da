package disk

import (
	"io/fs"

	"github.com/coordd/coordd/coordd/internal/storage/disk/memfs"
)

// memoryFile is an open file of a Memory.
type memoryFile struct {
	fs      *Memory
	name    string
	node    *memfs.Node
	crashes int // of fs, when it was opened
	closed  bool
	locks   bool // it holds the lock of node
}

// do runs an operation if the handle is valid. The operation gets the injected error, because a failed write or sync still
// has effects.
func (f *memoryFile) do(kind Kind, operation func(injected error) error) error {
	return f.fs.run(kind, f.name, func(injected error) error {
		switch {
		case f.crashes != f.fs.crashes:
			return ErrCrashed
		case f.closed:
			return fs.ErrClosed
		}
		return operation(injected)
	})
}

func (f *memoryFile) ReadAt(p []byte, off int64) (n int, err error) {
	err = f.do(Read, func(err error) error {
		if err == nil {
			n, err = f.node.Reader().ReadAt(p, off)
		}
		return err
	})
	return n, err
}

func (f *memoryFile) WriteAt(p []byte, off int64) (n int, err error) {
	err = f.do(Write, func(injected error) error {
		if injected != nil {
			p = p[:len(p)/2]
		}
		if n = len(p); n > 0 {
			f.node.Write(p, off)
		}
		return injected
	})
	return n, err
}

func (f *memoryFile) Allocate(size int64) error {
	return f.do(Allocate, func(injected error) error {
		if injected != nil {
			size /= 2
		}
		f.node.Grow(size)
		return injected
	})
}

func (f *memoryFile) Size() (size int64, err error) {
	err = f.do(Size, func(injected error) error {
		size = f.node.Reader().Size()
		return injected
	})
	return size, err
}

func (f *memoryFile) Sync() error {
	return f.do(Sync, func(injected error) error {
		if injected != nil {
			f.node.FailSync()
		} else {
			f.fs.tree.Sync(f.node)
		}
		return injected
	})
}

func (f *memoryFile) Close() error {
	return f.do(Close, func(injected error) error {
		if f.closed = true; f.locks {
			delete(f.fs.locked, f.node)
		}
		return injected
	})
}
