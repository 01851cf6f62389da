package main

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"sync"
	"syscall"

	"github.com/coordd/coordd/e2e/disks"
)

// node is a file or a directory.
type node struct {
	number   uint64
	mode     uint32
	modified uint64 // counts changes, for times that differ

	*content                  // nil for a directory
	names    map[string]*node // nil for a file
	stored   map[string]*node // the names of a directory that are stored
}

func (n *node) isDir() bool { return n.names != nil }

// entry gives a name in a directory to a node, or removes the name if the node is nil.
type entry struct {
	dir  *node
	name string
	node *node
}

func (e entry) apply(names map[string]*node) {
	if e.node == nil {
		delete(names, e.name)
	} else {
		names[e.name] = e.node
	}
}

// change is an unsynced change of names, which survives as a whole or not at all.
type change []entry

func (c change) touches(dir *node) bool {
	return slices.ContainsFunc(c, func(e entry) bool { return e.dir == dir })
}

func (c change) sharesName(other change) bool {
	return slices.ContainsFunc(c, func(e entry) bool {
		return slices.ContainsFunc(other, func(o entry) bool { return e.dir == o.dir && e.name == o.name })
	})
}

func (c change) store() {
	for _, e := range c {
		e.apply(e.dir.stored)
	}
}

// disk is a file system that can forget what was not synced. The parent of this process may call the exported methods,
// see [disks.Forgetful]; they lock mu. The other methods, and those of nodes, need it.
type disk struct {
	mu       sync.Mutex
	root     *node
	count    uint64   // of all nodes that ever were
	unsynced []change // oldest first
	cuts     uint64   // number of power cuts
	off      bool     // the power is cut
	faults   faults
}

func newDisk() *disk {
	d := new(disk)
	d.root = d.newNode(syscall.S_IFDIR | 0o755)
	return d
}

func (d *disk) newNode(mode uint32) *node {
	d.count++
	if mode&syscall.S_IFMT == syscall.S_IFDIR {
		return &node{number: d.count, mode: mode, names: map[string]*node{}, stored: map[string]*node{}}
	}
	return &node{number: d.count, mode: mode, content: newContent()}
}

// change changes names, unsynced.
func (d *disk) change(entries ...entry) {
	for _, e := range entries {
		e.dir.modified++
		e.apply(e.dir.names)
	}
	d.unsynced = append(d.unsynced, entries)
}

// syncDir stores the changes of the names in dir, and the earlier changes on which they depend.
func (d *disk) syncDir(dir *node) {
	due := make([]bool, len(d.unsynced))
	for i, c := range slices.Backward(d.unsynced) {
		due[i] = c.touches(dir)
		for j := i + 1; j < len(d.unsynced) && !due[i]; j++ {
			due[i] = due[j] && c.sharesName(d.unsynced[j])
		}
	}
	var rest []change
	for i, c := range d.unsynced {
		if due[i] {
			c.store()
		} else {
			rest = append(rest, c)
		}
	}
	d.unsynced = rest
}

// Cut cuts the power: all calls fail until Restore, also those that hang.
func (d *disk) Cut(cut disks.Cut, _ *bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.off {
		return errors.New("the power is cut already")
	}
	d.off = true
	d.cuts++
	d.faults.release()
	random := rand.New(rand.NewPCG(cut.Seed, 0))
	survives := func() bool { return cut.Keep == disks.KeepAll || cut.Keep == disks.KeepSome && random.IntN(2) == 0 }
	var gone []change
	for _, c := range d.unsynced {
		if !survives() || slices.ContainsFunc(gone, c.sharesName) { // it depends on a change that is gone
			gone = append(gone, c)
			continue
		}
		c.store()
	}
	d.unsynced = nil
	d.root.cutPower(survives)
	return nil
}

// cutPower leaves a node and those below it as they survive the end of the power.
func (n *node) cutPower(survives func() bool) {
	if !n.isDir() {
		n.content.cutPower(survives)
	}
	n.names = maps.Clone(n.stored)
	for _, name := range slices.Sorted(maps.Keys(n.names)) { // in order: the same seed has the same outcome
		n.names[name].cutPower(survives)
	}
}

// lostBytes returns how many readable bytes of a node and those below it no sync will store.
func (n *node) lostBytes() (bytes int64) {
	if !n.isDir() {
		return int64(len(n.lost)) * sectorSize
	}
	for _, child := range n.names {
		bytes += child.lostBytes()
	}
	return bytes
}

// Restore restores the power.
func (d *disk) Restore(bool, *bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.off {
		return errors.New("the power is not cut")
	}
	d.off = false
	return nil
}

// Inject adds a fault.
func (d *disk) Inject(f disks.Fault, _ *bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, ok := errnos[f.Error]; !ok {
		return fmt.Errorf("there is no error %q", f.Error)
	}
	if _, err := path.Match(f.Path, "x"); err != nil {
		return fmt.Errorf("path %q: %w", f.Path, err)
	}
	d.faults.rules = append(d.faults.rules, &rule{Fault: f})
	return nil
}

// Clear ends all faults.
func (d *disk) Clear(bool, *bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.faults.rules = nil
	d.faults.release()
	return nil
}

// Stats returns the counters.
func (d *disk) Stats(_ bool, s *disks.Stats) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	s.LostBytes = d.root.lostBytes()
	for _, r := range d.faults.rules {
		s.Seen, s.Hits = append(s.Seen, r.seen), append(s.Hits, r.hits)
	}
	return nil
}
