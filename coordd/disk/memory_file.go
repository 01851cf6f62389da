package disk

import (
	"bytes"
	"io/fs"
)

// memoryFile is an open handle on an inode.
type memoryFile struct {
	fs         *Memory
	name       string
	node       *inode
	generation int
	closed     bool
	locks      bool // it holds the lock of node
}

// do runs an operation if the handle is valid. The operation gets the injected error, because a failed write or sync still
// has effects.
func (f *memoryFile) do(kind Kind, operation func(injected error) error) error {
	injected := f.fs.inject(kind, f.name)
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	switch {
	case f.generation != f.fs.generation:
		return &fs.PathError{Op: string(kind), Path: f.name, Err: ErrCrashed}
	case f.closed:
		return &fs.PathError{Op: string(kind), Path: f.name, Err: fs.ErrClosed}
	}
	return operation(injected)
}

func (f *memoryFile) ReadAt(p []byte, off int64) (n int, err error) {
	err = f.do(Read, func(err error) error {
		if err == nil {
			n, err = bytes.NewReader(f.node.data).ReadAt(p, off)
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
			f.node.write(edit{at: off, data: p})
		}
		return injected
	})
	return n, err
}

func (f *memoryFile) Size() (size int64, err error) {
	err = f.do(Size, func(injected error) error {
		size = int64(len(f.node.data))
		return injected
	})
	return size, err
}

func (f *memoryFile) Sync() error {
	return f.do(Sync, func(injected error) error {
		if injected != nil {
			f.node.sync(dropped)
		} else {
			f.node.sync(synced)
		}
		return injected
	})
}

func (f *memoryFile) Close() error {
	return f.do(Close, func(injected error) error {
		f.closed, f.node.locked = true, f.node.locked && !f.locks
		return injected
	})
}
