package storage

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/coordd/coordd/coordd/internal/storage/disk/memfs"
)

// crashDisk is what a disk may contain while a program runs: the durable state of each file and
// directory, and the changes since then. A crash keeps any part of these changes: any sectors of a
// write, a piece of a sector, any changes of a directory. Package disk promises no more.
type crashDisk struct {
	root  string
	nodes []*node // all nodes that were ever created; the first is the root
	done  int     // number of operations so far; it numbers the pending changes
}

type node struct {
	dir     bool
	names   map[string]*node // of a directory: durable
	content image            // of a file: durable
	pending []pending
}

// pending is a change that is not durable.
type pending struct {
	number int

	// For a file. Without data, the change is a truncation.
	at        int64
	data      []byte
	onlyGrows bool // the truncation is an allocation

	// For a directory: name gets the node what, or is removed if what is nil. old is removed.
	name, old string
	what      *node
}

// blockBytes is the size of an image's blocks. Blocks of zeros are not stored.
const blockBytes = 4096

// image is the content of a file.
type image struct {
	size   int64
	blocks map[int64]*[blockBytes]byte
}

func (i image) clone() image { return image{i.size, maps.Clone(i.blocks)} }

// write copies each block that it changes, because clones share blocks.
func (i *image) write(data []byte, at int64) {
	i.size = max(i.size, at+int64(len(data)))
	for len(data) > 0 {
		block, offset := at/blockBytes, at%blockBytes
		fresh := new([blockBytes]byte)
		if old := i.blocks[block]; old != nil {
			*fresh = *old
		}
		n := copy(fresh[offset:], data)
		i.blocks[block] = fresh
		data, at = data[n:], at+int64(n)
	}
}

func (i *image) truncate(size int64) {
	for block, content := range i.blocks {
		switch begin := block * blockBytes; {
		case begin >= size:
			delete(i.blocks, block)
		case begin+blockBytes > size:
			fresh := *content
			clear(fresh[size-begin:])
			i.blocks[block] = &fresh
		}
	}
	i.size = size
}

func (i image) writeTo(name string) error {
	file, err := os.Create(name)
	if err != nil {
		return err
	}
	defer file.Close()
	for block, content := range i.blocks {
		if _, err := file.WriteAt(content[:], block*blockBytes); err != nil {
			return err
		}
	}
	return file.Truncate(i.size)
}

func newCrashDisk(root string) *crashDisk {
	return &crashDisk{root: root, nodes: []*node{{dir: true, names: map[string]*node{}}}}
}

// now returns the names in a directory, with the pending changes.
func (n *node) now() map[string]*node {
	names := maps.Clone(n.names)
	for _, p := range n.pending {
		p.rename(names)
	}
	return names
}

func (p pending) rename(names map[string]*node) {
	if p.old != "" {
		delete(names, p.old)
	}
	if delete(names, p.name); p.what != nil {
		names[p.name] = p.what
	}
}

// find returns the node of a path, or nil if it does not exist.
func (d *crashDisk) find(name string) *node {
	n := d.nodes[0]
	for part := range strings.SplitSeq(strings.Trim(strings.TrimPrefix(name, d.root), "/"), "/") {
		if part != "" && n != nil {
			n = n.now()[part]
		}
	}
	return n
}

// do applies a system call.
func (d *crashDisk) do(op sysop) error {
	d.done++
	n, parent := d.find(op.path), d.find(path.Dir(op.path))
	p := pending{number: d.done, name: path.Base(op.path), at: op.at, data: op.data}
	switch op.name {
	case "mark":
	case "openat":
		if n == nil {
			p.what = &node{content: image{blocks: map[int64]*[blockBytes]byte{}}}
			d.nodes = append(d.nodes, p.what)
			parent.pending = append(parent.pending, p)
		}
	case "mkdirat", "mkdir":
		p.what = &node{dir: true, names: map[string]*node{}}
		d.nodes = append(d.nodes, p.what)
		parent.pending = append(parent.pending, p)
	case "unlinkat", "unlink":
		parent.pending = append(parent.pending, p)
	case "renameat", "renameat2", "rename":
		if path.Dir(op.to) != path.Dir(op.path) {
			return fmt.Errorf("rename of %s to %s: crashDisk supports no move to another directory", op.path, op.to)
		}
		p.old, p.name, p.what = p.name, path.Base(op.to), n
		parent.pending = append(parent.pending, p)
	case "pwrite64", "ftruncate", "fallocate":
		if n == nil {
			return fmt.Errorf("%s to %s: the file does not exist", op.name, op.path)
		}
		p.onlyGrows = op.name == "fallocate"
		n.pending = append(n.pending, p)
	case "fdatasync", "fsync":
		n.sync()
	default:
		return fmt.Errorf("crashDisk does not support the call %s", op.name)
	}
	return nil
}

// sync makes the pending changes durable.
func (n *node) sync() {
	if n.dir {
		n.names = n.now()
	} else {
		n.content = n.survivor(keepAll)
	}
	n.pending = nil
}

// outstanding returns the numbers of the pending changes.
func (d *crashDisk) outstanding() (numbers []int) {
	for _, n := range d.nodes {
		for _, p := range n.pending {
			numbers = append(numbers, p.number)
		}
	}
	slices.Sort(numbers)
	return numbers
}

// fate decides whether a pending change survives a crash. For a write, it calls keep with
// each range of bytes that survives.
type fate func(number int, data []byte, keep func(from, to int)) bool

func keepAll(_ int, data []byte, keep func(from, to int)) bool {
	keep(0, len(data))
	return true
}

func keepNone(int, []byte, func(from, to int)) bool { return false }

// keepIf keeps the chosen changes completely.
func keepIf(chosen func(number int) bool) fate {
	return func(number int, data []byte, keep func(from, to int)) bool {
		if !chosen(number) {
			return false
		}
		keep(0, len(data))
		return true
	}
}

// keepTorn keeps all changes before a write, and the beginning of that write.
func keepTorn(torn int, rng *rand.Rand) fate {
	return func(number int, data []byte, keep func(from, to int)) bool {
		switch {
		case number > torn:
			return false
		case number < torn || len(data) == 0:
			keep(0, len(data))
		default:
			keep(0, rng.IntN(len(data)/8+1)*8)
		}
		return true
	}
}

// keepSome keeps each sector, or a piece of it, by chance.
func keepSome(rng *rand.Rand) fate {
	of := 2 + rng.IntN(4)
	return func(_ int, data []byte, keep func(from, to int)) bool {
		for from := 0; from < len(data); from += memfs.SectorSize {
			to := min(from+memfs.SectorSize, len(data))
			switch middle := from + rng.IntN((to-from)/8+1)*8; rng.IntN(3 * of) {
			case 0:
				keep(from, middle)
			case 1:
				keep(middle, to)
			case 2, 3:
			default:
				if rng.IntN(of) > 0 {
					keep(from, to)
				}
			}
		}
		return rng.IntN(of) > 0
	}
}

// survivor returns the content of a file after a crash.
func (n *node) survivor(f fate) image {
	left := n.content.clone()
	for _, p := range n.pending {
		kept := f(p.number, p.data, func(from, to int) {
			if from < to {
				left.write(p.data[from:to], p.at+int64(from))
			}
		})
		if kept && p.data == nil && (!p.onlyGrows || p.at > left.size) {
			left.truncate(p.at)
		}
	}
	return left
}

// frozen is the content of a directory after a crash.
type frozen struct {
	dirs  map[string]*frozen
	files map[string]image
}

// crash returns everything below a directory that survives a crash. The program continues.
func (n *node) crash(f fate) *frozen {
	names := maps.Clone(n.names)
	for _, p := range n.pending {
		if f(p.number, nil, func(int, int) {}) {
			p.rename(names)
		}
	}
	left := &frozen{map[string]*frozen{}, map[string]image{}}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if child := names[name]; child.dir {
			left.dirs[name] = child.crash(f)
		} else {
			left.files[name] = child.survivor(f)
		}
	}
	return left
}

func (f *frozen) writeTo(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for name, content := range f.files {
		if err := content.writeTo(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	for name, below := range f.dirs {
		if err := below.writeTo(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return nil
}
