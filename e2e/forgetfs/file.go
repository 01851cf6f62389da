package main

import (
	"cmp"
	"maps"
	"math"
	"slices"
)

// sectorSize is the unit, in bytes, in which unsynced writes survive.
const sectorSize = 512

type sector [sectorSize]byte

// image is one version of a file. Bytes behind its end are zero.
type image struct {
	size    int64
	sectors map[int64]*sector // by number; nil: zeros. A sector never changes, so images share them.
}

func (m *image) get(number int64) sector { return *cmp.Or(m.sectors[number], &sector{}) }

// resize changes the size. A grown part reads as zeros.
func (m *image) resize(size int64) {
	if size < m.size {
		maps.DeleteFunc(m.sectors, func(number int64, _ *sector) bool { return number*sectorSize >= size })
	}
	m.size = size
	m.set(size/sectorSize, m.sectors[size/sectorSize])
}

// set replaces a sector, as far as it is before the end.
func (m *image) set(number int64, s *sector) {
	if used := m.size - number*sectorSize; s != nil && used < sectorSize {
		s = new(*s)
		clear(s[max(used, 0):])
	}
	if m.sectors[number] = s; s == nil || *s == (sector{}) {
		delete(m.sectors, number)
	}
}

// content is the content of a file, twice: as programs see it, and as it is stored.
type content struct {
	image
	stored image
	cut    int64          // the smallest size since the last sync
	dirty  map[int64]bool // sectors that the next sync stores, by number
	lost   map[int64]bool // sectors that a failed sync has lost: they are read, and no later sync stores them
}

func newContent() *content {
	return &content{
		image: image{sectors: map[int64]*sector{}}, stored: image{sectors: map[int64]*sector{}},
		cut: math.MaxInt64, dirty: map[int64]bool{}, lost: map[int64]bool{},
	}
}

// read fills buf from off on and returns the part that is before the file's end.
func (c *content) read(buf []byte, off int64) []byte {
	buf = buf[:max(0, min(int64(len(buf)), c.size-off))]
	for rest := buf; len(rest) > 0; {
		s := c.get(off / sectorSize)
		n := copy(rest, s[off%sectorSize:])
		rest, off = rest[n:], off+int64(n)
	}
	return buf
}

func (c *content) write(data []byte, off int64) {
	c.size = max(c.size, off+int64(len(data)))
	for len(data) > 0 {
		number := off / sectorSize
		s := c.get(number)
		n := copy(s[off%sectorSize:], data)
		c.set(number, &s)
		c.dirty[number] = true
		delete(c.lost, number)
		data, off = data[n:], off+int64(n)
	}
}

func (c *content) truncate(size int64) {
	beyond := func(number int64, _ bool) bool { return number*sectorSize >= size }
	maps.DeleteFunc(c.dirty, beyond)
	maps.DeleteFunc(c.lost, beyond)
	c.cut = min(c.cut, size)
	c.resize(size)
}

// sync stores everything except what an earlier failed sync has lost.
func (c *content) sync() { c.store(func() bool { return true }) }

// failSync does what Linux does if the device fails: unsynced sectors count as clean from then on. The size remains to
// be stored.
func (c *content) failSync() {
	maps.Copy(c.lost, c.dirty)
	clear(c.dirty)
}

// store stores each part for which keep returns true: what a truncate has cut, the size, each dirty sector.
func (c *content) store(keep func() bool) {
	for _, size := range []int64{min(c.cut, c.stored.size), c.size} {
		if size != c.stored.size && keep() {
			c.stored.resize(size)
		}
	}
	for _, number := range slices.Sorted(maps.Keys(c.dirty)) { // in order: the same seed has the same outcome
		if keep() {
			c.stored.set(number, c.sectors[number])
		}
	}
	c.cut = math.MaxInt64
	clear(c.dirty)
}

// cutPower stores the unsynced data that survive the end of the power, and forgets the rest.
func (c *content) cutPower(survives func() bool) {
	c.store(survives)
	clear(c.lost)
	c.image = image{c.stored.size, maps.Clone(c.stored.sectors)}
}
