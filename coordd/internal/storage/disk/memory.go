package disk

import (
	"errors"
	"io"
	"io/fs"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/coordd/coordd/coordd/internal/storage/disk/memfs"
)

// Memory is a simulated file system that can lose power, as package [memfs] describes. Its operations can be made to
// fail: a failed write or allocation does its first half, and after a failed Sync no later one makes its writes durable.
// Safe for concurrent use.
type Memory struct {
	mu      sync.Mutex
	tree    *memfs.Tree
	crashes int // handles from before the last crash are invalid
	locked  map[*memfs.Node]bool
	fault   func(Op) error
}

// NewMemory returns an empty file system. Relative paths begin at its root.
func NewMemory() *Memory { return &Memory{tree: memfs.New(), locked: map[*memfs.Node]bool{}} }

// NewVolatile returns an empty file system that keeps nothing for a crash, so it needs less memory.
func NewVolatile() *Memory {
	m := NewMemory()
	m.tree.Volatile = true
	return m
}

// Crash cuts the power. Synced data survives, and also a subset of the rest that depends only on seed. Older handles
// return [ErrCrashed] from then on, all locks are released, and the fault is removed.
func (m *Memory) Crash(seed uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.tree.CutPower(memfs.KeepSome, seed)
	m.crashes, m.fault = m.crashes+1, nil
	clear(m.locked)
}

// SetFault sets a function that is called before every operation. If fault returns an error, the
// operation fails with it. Several goroutines may call fault, and it must not use the file
// system. nil removes it.
func (m *Memory) SetFault(fault func(Op) error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fault = fault
}

// FailNth returns a fault for [Memory.SetFault]. It fails only the n-th operation, counted from
// 1, for which match is true.
func FailNth(n int, err error, match func(Op) bool) func(Op) error {
	var seen atomic.Int64
	return func(op Op) error {
		if match(op) && seen.Add(1) == int64(n) {
			return err
		}
		return nil
	}
}

// run calls operation with mu held, and gives it the injected error.
func (m *Memory) run(kind Kind, name string, operation func(injected error) error) (err error) {
	m.mu.Lock()
	fault := m.fault
	m.mu.Unlock()
	if fault != nil { // it may block
		err = fault(Op{Kind: kind, Name: path.Clean(name)})
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if err = operation(err); err == nil || errors.Is(err, io.EOF) {
		return err
	}
	return &fs.PathError{Op: string(kind), Path: name, Err: err}
}

// do runs an operation on a name, unless an error is injected.
func (m *Memory) do(kind Kind, name string, operation func(memfs.Link, *memfs.Node) error) error {
	return m.run(kind, name, func(injected error) error {
		if injected != nil {
			return injected
		}
		return operation(m.find(name))
	})
}

// find returns the link of a name and its node. node and at.Dir are nil if they do not exist.
func (m *Memory) find(name string) (at memfs.Link, node *memfs.Node) {
	at.Dir, node = m.tree.Root, m.tree.Root
	for base := range strings.FieldsFuncSeq(path.Clean("/"+name), func(r rune) bool { return r == '/' }) {
		if !node.IsDir() {
			return memfs.Link{}, nil
		}
		at = memfs.Link{Dir: node, Name: base}
		node = at.Node()
	}
	return at, node
}

// expect fails unless a node exists, and is a directory or not.
func expect(node *memfs.Node, dir bool) error {
	switch {
	case node == nil:
		return fs.ErrNotExist
	case node.IsDir() == dir:
		return nil
	case dir:
		return syscall.ENOTDIR
	}
	return syscall.EISDIR
}

// Create is FS.Create.
func (m *Memory) Create(name string) (File, error) { return m.open(Create, name) }

// Open is FS.Open.
func (m *Memory) Open(name string) (File, error) { return m.open(Open, name) }

// Lock is FS.Lock.
func (m *Memory) Lock(name string) (io.Closer, error) { return m.open(Lock, name) }

// open returns a handle for Create, Open or Lock.
func (m *Memory) open(kind Kind, name string) (file File, err error) {
	err = m.do(kind, name, func(at memfs.Link, node *memfs.Node) error {
		switch {
		case node != nil && kind == Create:
			return fs.ErrExist
		case node == nil && kind != Open && at.Dir != nil:
			node = m.tree.Create(at, false)
		case kind == Lock && m.locked[node]:
			return ErrLocked
		}
		if err := expect(node, false); err != nil {
			return err
		}
		if kind == Lock {
			m.locked[node] = true
		}
		file = &memoryFile{fs: m, name: name, node: node, crashes: m.crashes, locks: kind == Lock}
		return nil
	})
	return file, err
}

// Remove is FS.Remove.
func (m *Memory) Remove(name string) error {
	return m.do(Remove, name, func(at memfs.Link, node *memfs.Node) error {
		if node == nil {
			return fs.ErrNotExist
		}
		return m.tree.Remove(at)
	})
}

// Rename is FS.Rename.
func (m *Memory) Rename(oldName, newName string) error {
	return m.do(Rename, oldName, func(from memfs.Link, node *memfs.Node) error {
		to, target := m.find(newName)
		if err := expect(node, false); err != nil {
			return err
		}
		if err := expect(to.Dir, true); err != nil {
			return err
		}
		if target.IsDir() {
			return fs.ErrExist
		}
		return m.tree.Rename(from, to)
	})
}

// MkdirAll is FS.MkdirAll.
func (m *Memory) MkdirAll(dir string) error {
	return m.do(MkdirAll, dir, func(memfs.Link, *memfs.Node) error { return m.mkdirAll(path.Clean(dir)) })
}

func (m *Memory) mkdirAll(dir string) error {
	at, node := m.find(dir)
	if node == nil {
		if err := m.mkdirAll(path.Dir(dir)); err != nil {
			return err
		}
		at, _ = m.find(dir)
		node = m.tree.Create(at, true)
	}
	m.tree.Sync(at.Dir)
	return expect(node, true)
}

// List is FS.List.
func (m *Memory) List(dir string) (names []string, err error) {
	err = m.do(List, dir, func(_ memfs.Link, node *memfs.Node) (err error) {
		if err = expect(node, true); err == nil {
			names = node.Names()
		}
		return err
	})
	return names, err
}

// SyncDir is FS.SyncDir.
func (m *Memory) SyncDir(dir string) error {
	return m.do(SyncDir, dir, func(_ memfs.Link, node *memfs.Node) (err error) {
		if err = expect(node, true); err == nil {
			m.tree.Sync(node)
		}
		return err
	})
}
