package disk

import (
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync"
	"syscall"
)

// Memory is a simulated file system that can lose power. With one exception, a crash may do
// everything that the contract of this package allows:
//
//   - Un-synced writes: a crash keeps each write completely or not at all, or any sectors of
//     [SectorSize] bytes and parts of sectors. So an earlier write may be lost and a later one survive.
//   - Un-synced names: each creation, rename and removal survives completely or not at all. If two share a
//     name, the later one survives only if the earlier one does. Others survive in any combination; a
//     journalling file system would keep the order of all.
//   - If a Sync is made to fail, its writes stay readable, but no later Sync makes them durable, as with
//     Linux's page cache.
//   - If a write is made to fail, the first half of its data is written.
//   - Directories made by MkdirAll are durable at once, as [FS] promises. Only files can be renamed.
//
// Safe for concurrent use.
type Memory struct {
	mu         sync.Mutex
	generation int               // number of crashes; handles from before the last crash are invalid
	current    map[string]*inode // what running programs see
	durable    map[string]*inode // what survives any crash
	unsynced   []change          // the changes from durable to current, oldest first
	fault      func(Op) error
	volatile   bool // see NewVolatile
}

// change is one un-synced change of a name, or of two in a rename. A nil inode removes the name.
type change map[string]*inode

// NewMemory returns an empty file system with the directories "/" and ".".
func NewMemory() *Memory {
	names := map[string]*inode{"/": {dir: true}, ".": {dir: true}}
	return &Memory{current: names, durable: maps.Clone(names)}
}

// NewVolatile returns an empty file system that keeps nothing for a crash, so it needs less memory.
func NewVolatile() *Memory {
	m := NewMemory()
	m.volatile = true
	return m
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
	var mu sync.Mutex
	return func(op Op) error {
		mu.Lock()
		defer mu.Unlock()
		if !match(op) {
			return nil
		}
		if n--; n != 0 {
			return nil
		}
		return err
	}
}

// inject returns the injected error of an operation, if any.
func (m *Memory) inject(kind Kind, name string) error {
	m.mu.Lock()
	fault := m.fault
	m.mu.Unlock()
	if fault == nil {
		return nil
	}
	if err := fault(Op{Kind: kind, Name: path.Clean(name)}); err != nil {
		return &fs.PathError{Op: string(kind), Path: name, Err: err}
	}
	return nil
}

// do runs an operation on a name, unless an error is injected.
func (m *Memory) do(kind Kind, name string, operation func(key string) error) error {
	if err := m.inject(kind, name); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := operation(path.Clean(name)); err != nil {
		return &fs.PathError{Op: string(kind), Path: name, Err: err}
	}
	return nil
}

// find returns a file or a directory.
func (m *Memory) find(key string, dir bool) (*inode, error) {
	node := m.current[key]
	switch {
	case node == nil:
		return nil, fs.ErrNotExist
	case node.dir && !dir:
		return nil, syscall.EISDIR
	case !node.dir && dir:
		return nil, syscall.ENOTDIR
	}
	return node, nil
}

// Create is FS.Create.
func (m *Memory) Create(name string) (File, error) { return m.open(Create, name) }

// Open is FS.Open.
func (m *Memory) Open(name string) (File, error) { return m.open(Open, name) }

// Lock is FS.Lock.
func (m *Memory) Lock(name string) (io.Closer, error) { return m.open(Lock, name) }

// open returns a handle for Create, Open or Lock.
func (m *Memory) open(kind Kind, name string) (file File, err error) {
	err = m.do(kind, name, func(key string) error {
		switch exists := m.current[key] != nil; {
		case exists && kind == Create:
			return fs.ErrExist
		case !exists && kind != Open:
			if _, err := m.find(path.Dir(key), true); err != nil {
				return err
			}
			m.change(change{key: {volatile: m.volatile}})
		}
		node, err := m.find(key, false)
		switch {
		case err != nil:
			return err
		case kind == Lock && node.locked:
			return ErrLocked
		case kind == Lock:
			node.locked = true
		}
		file = &memoryFile{fs: m, name: key, node: node, generation: m.generation, locks: kind == Lock}
		return nil
	})
	return file, err
}

// Remove is FS.Remove.
func (m *Memory) Remove(name string) error {
	return m.do(Remove, name, func(key string) error {
		switch {
		case m.current[key] == nil:
			return fs.ErrNotExist
		case len(m.children(key)) > 0:
			return syscall.ENOTEMPTY
		}
		m.change(change{key: nil})
		return nil
	})
}

// Rename is FS.Rename.
func (m *Memory) Rename(oldName, newName string) error {
	return m.do(Rename, oldName, func(from string) error {
		to := path.Clean(newName)
		node, err := m.find(from, false)
		if err != nil {
			return err
		}
		if _, err := m.find(path.Dir(to), true); err != nil {
			return err
		}
		if target := m.current[to]; target != nil && target.dir {
			return fs.ErrExist
		}
		if from != to {
			m.change(change{from: nil, to: node})
		}
		return nil
	})
}

// MkdirAll is FS.MkdirAll.
func (m *Memory) MkdirAll(dir string) error { return m.do(MkdirAll, dir, m.mkdirAll) }

func (m *Memory) mkdirAll(key string) error {
	if m.current[key] == nil {
		if err := m.mkdirAll(path.Dir(key)); err != nil {
			return err
		}
		m.change(change{key: {dir: true}})
	}
	m.syncDir(path.Dir(key))
	_, err := m.find(key, true)
	return err
}

// List is FS.List.
func (m *Memory) List(dir string) (names []string, err error) {
	err = m.do(List, dir, func(key string) error {
		names = m.children(key)
		_, err := m.find(key, true)
		return err
	})
	return names, err
}

func (m *Memory) children(key string) []string {
	var names []string
	for name := range m.current {
		if name != key && path.Dir(name) == key {
			names = append(names, path.Base(name))
		}
	}
	slices.Sort(names)
	return names
}

// SyncDir is FS.SyncDir.
func (m *Memory) SyncDir(dir string) error {
	return m.do(SyncDir, dir, func(key string) error {
		m.syncDir(key)
		_, err := m.find(key, true)
		return err
	})
}

func (m *Memory) change(c change) {
	c.apply(m.current)
	m.unsynced = append(m.unsynced, c)
}

func (c change) apply(names map[string]*inode) {
	for name, node := range c {
		if names[name] = node; node == nil {
			delete(names, name)
		}
	}
}

// needs reports whether c can survive a crash only if earlier does: they share a name, or c
// removes or creates a directory in which earlier changed a name.
func (c change) needs(earlier change) bool {
	for name := range c {
		for other := range earlier {
			if other == name || strings.HasPrefix(other, name+"/") {
				return true
			}
		}
	}
	return false
}

// syncDir makes all un-synced changes in dir durable, and the changes that they need.
func (m *Memory) syncDir(dir string) {
	var kept, rest []change // newest first
	for _, c := range slices.Backward(m.unsynced) {
		keep := slices.ContainsFunc(kept, func(later change) bool { return later.needs(c) })
		for name := range c {
			keep = keep || path.Dir(name) == dir
		}
		if keep {
			kept = append(kept, c)
		} else {
			rest = append(rest, c)
		}
	}
	for _, c := range slices.Backward(kept) {
		c.apply(m.durable)
	}
	slices.Reverse(rest)
	m.unsynced = rest
}

// Crash cuts the power. Synced data survives, and also a subset of the rest that depends only
// on seed. Older handles return [ErrCrashed] from then on, all locks are released, and the
// fault is removed.
func (m *Memory) Crash(seed uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	rng := rand.New(rand.NewPCG(seed, 0x9e3779b97f4a7c15))
	m.generation++
	m.fault = nil
	m.crashNames(rng)
	for _, name := range slices.Sorted(maps.Keys(m.durable)) {
		if node := m.durable[name]; !node.dir {
			node.crash(rng)
		}
	}
	m.current = maps.Clone(m.durable)
}

func (m *Memory) crashNames(rng *rand.Rand) {
	keepAll := rng.IntN(3) == 0
	var lost []change
	for _, c := range m.unsynced {
		needsLost := slices.ContainsFunc(lost, c.needs)
		if !needsLost && (keepAll || rng.IntN(2) == 0) {
			c.apply(m.durable)
		} else {
			lost = append(lost, c)
		}
	}
	m.unsynced = nil
}
