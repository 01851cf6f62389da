// Package memfs is the model of a file system that can lose power: what programs see, what is durable, and the changes
// between the two. A power loss may keep these parts of the unsynced changes:
//
//   - Of each write: all, nothing, or any sectors of [SectorSize] bytes and parts of sectors. So an earlier write may be
//     lost and a later one survive.
//   - Of each creation, rename and removal: all or nothing. If two share a name, the later one survives only if the
//     earlier one does. Others survive in any combination; a journalling file system would keep the order of all.
//
// disk.Memory offers the model to Go code, and coordd/internal/storage/disk/forgetfs to other processes. It is not safe for concurrent use.
package memfs

import (
	"maps"
	"math/rand/v2"
	"slices"
	"syscall"
)

// Tree is a file system.
type Tree struct {
	Root     *Node
	Volatile bool // new files and names keep nothing for a power loss, so they need less memory

	nodes    uint64   // how many there ever were
	unsynced []change // oldest first
}

// Node is a file or a directory.
type Node struct {
	Number uint64 // unique in its tree
	content
	names, durableNames map[string]*Node // nil for a file
}

// IsDir reports whether n is a directory. nil is none.
func (n *Node) IsDir() bool { return n != nil && n.names != nil }

// Names returns the names in a directory, sorted.
func (n *Node) Names() []string { return slices.Sorted(maps.Keys(n.names)) }

// Link is a name in a directory.
type Link struct {
	Dir  *Node
	Name string
}

// Node returns the node that has the name, or nil.
func (l Link) Node() *Node { return l.Dir.names[l.Name] }

// New returns an empty file system.
func New() *Tree {
	t := new(Tree)
	t.Root = t.newNode(true)
	return t
}

func (t *Tree) newNode(dir bool) *Node {
	t.nodes++
	if dir {
		return &Node{Number: t.nodes, names: map[string]*Node{}, durableNames: map[string]*Node{}}
	}
	return &Node{Number: t.nodes, content: content{volatile: t.Volatile}}
}

// Create gives a free name to a new file or directory.
func (t *Tree) Create(at Link, dir bool) *Node {
	t.change(change{at: t.newNode(dir)})
	return at.Node()
}

// Remove removes a file or an empty directory, which must exist.
func (t *Tree) Remove(at Link) error {
	if len(at.Node().names) > 0 {
		return syscall.ENOTEMPTY
	}
	t.change(change{at: nil})
	return nil
}

// Rename moves an existing node. It replaces a file or an empty directory.
func (t *Tree) Rename(from, to Link) error {
	if old := to.Node(); old != nil && len(old.names) > 0 {
		return syscall.ENOTEMPTY
	}
	if from != to {
		t.change(change{from: nil, to: from.Node()})
	}
	return nil
}

// change is one change of a name, or of two in a rename. A nil node removes the name.
type change map[Link]*Node

func (t *Tree) change(c change) {
	for at, node := range c {
		setName(at.Dir.names, at.Name, node)
	}
	if !t.Volatile { // otherwise a removed file would stay in memory
		t.unsynced = append(t.unsynced, c)
	}
}

func (c change) makeDurable() {
	for at, node := range c {
		setName(at.Dir.durableNames, at.Name, node)
	}
}

func setName(names map[string]*Node, name string, node *Node) {
	if names[name] = node; node == nil {
		delete(names, name)
	}
}

// sharesName reports whether the later one of two changes can survive only if the earlier one does.
func (c change) sharesName(other change) bool {
	for at := range c {
		if _, shared := other[at]; shared {
			return true
		}
	}
	return false
}

// Sync makes the content of a file durable, or the changes of the names in a directory and those that they need.
func (t *Tree) Sync(n *Node) {
	if !n.IsDir() {
		n.endSync(synced)
		return
	}
	var kept, rest []change // newest first
	for _, c := range slices.Backward(t.unsynced) {
		keep := slices.ContainsFunc(kept, c.sharesName)
		for at := range c {
			keep = keep || at.Dir == n
		}
		if keep {
			kept = append(kept, c)
		} else {
			rest = append(rest, c)
		}
	}
	for _, c := range slices.Backward(kept) {
		c.makeDurable()
	}
	slices.Reverse(rest)
	t.unsynced = rest
}

// Keep says which unsynced changes survive a power loss.
type Keep int

// The choices.
const (
	KeepSome Keep = iota // the seed decides; that may be all or none too
	KeepNone
	KeepAll
)

// CutPower leaves what is durable and a part of the rest. The same seed has the same outcome.
func (t *Tree) CutPower(keep Keep, seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 0x9e3779b97f4a7c15))
	all := keep == KeepAll || keep == KeepSome && rng.IntN(3) == 0
	var lost []change
	for _, c := range t.unsynced {
		if !slices.ContainsFunc(lost, c.sharesName) && (all || keep == KeepSome && rng.IntN(2) == 0) {
			c.makeDurable()
		} else {
			lost = append(lost, c)
		}
	}
	t.unsynced = nil
	t.Root.cutPower(keep, rng)
}

func (n *Node) cutPower(keep Keep, rng *rand.Rand) {
	if !n.IsDir() {
		n.content.cutPower(keep, rng)
		return
	}
	n.names = maps.Clone(n.durableNames)
	for _, name := range n.Names() {
		n.names[name].cutPower(keep, rng)
	}
}
