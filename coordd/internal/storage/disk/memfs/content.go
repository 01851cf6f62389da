package memfs

import (
	"bytes"
	"math/rand/v2"
)

// SectorSize is the size, in bytes, of the units that survive a power loss separately if they are not synced.
const SectorSize = 512

// content is the content of a file. That of a directory is empty.
type content struct {
	volatile bool   // it keeps nothing for a power loss
	data     []byte // what readers see
	durable  []byte // what survives any power loss
	edits    []edit // the changes from durable to data, oldest first
}

// edit is a write to a file, or a truncate.
type edit struct {
	at       int64
	data     []byte
	truncate bool // the file ends at the offset at
	state    editState
}

type editState int

const (
	unsynced editState = iota
	synced             // it survives, but an earlier edit may not
	dropped            // by a failed sync: later ones skip it
)

// Reader returns what programs see. It is valid until the next change.
func (c *content) Reader() *bytes.Reader { return bytes.NewReader(c.data) }

// Write writes data at an offset.
func (c *content) Write(data []byte, at int64) { c.edit(edit{at: at, data: data}) }

// Truncate changes the size. A new part reads as zeros.
func (c *content) Truncate(size int64) { c.edit(edit{at: size, truncate: true}) }

// Grow is Truncate if the file is shorter than size.
func (c *content) Grow(size int64) {
	if size > int64(len(c.data)) {
		c.Truncate(size)
	}
}

func (c *content) edit(e edit) {
	c.data = e.apply(c.data)
	if !c.volatile {
		e.data = bytes.Clone(e.data)
		c.edits = append(c.edits, e)
	}
}

func (e edit) apply(data []byte) []byte {
	if more := int(e.at) + len(e.data) - len(data); more > 0 {
		data = append(data, make([]byte, more)...)
	}
	if e.truncate {
		return data[:e.at]
	}
	copy(data[e.at:], e.data)
	return data
}

// FailSync does what Linux does if the device fails: the unsynced writes stay readable, but no later sync makes them
// durable. Truncates and the names in a directory remain unsynced, as in a journal that stops.
func (c *content) FailSync() { c.endSync(dropped) }

// endSync gives a state to the unsynced edits.
func (c *content) endSync(to editState) {
	for i, e := range c.edits {
		if e.state == unsynced && (to == synced || !e.truncate) {
			c.edits[i].state = to
		}
	}
	for len(c.edits) > 0 && c.edits[0].state == synced {
		c.durable = c.edits[0].apply(c.durable)
		c.edits = c.edits[1:]
	}
}

// cutPower selects one of the contents that a power loss may leave. Readers see it, and it is durable.
func (c *content) cutPower(keep Keep, rng *rand.Rand) {
	if keep == KeepSome {
		keep = []Keep{KeepAll, KeepNone, KeepSome, KeepSome}[rng.IntN(4)]
	}
	for _, e := range c.edits {
		switch {
		case e.state == synced || keep == KeepAll || keep == KeepSome && rng.IntN(4) == 0:
			c.durable = e.apply(c.durable)
		case keep == KeepSome && rng.IntN(3) > 0:
			c.durable = e.tear(c.durable, rng)
		}
	}
	c.data, c.edits = bytes.Clone(c.durable), nil
}

// tear applies a part of a write: it keeps each sector completely, in part or not at all.
func (e edit) tear(data []byte, rng *rand.Rand) []byte {
	for len(e.data) > 0 {
		sector := e.data[:min(SectorSize-e.at%SectorSize, int64(len(e.data)))]
		from, to := 0, len(sector)
		switch rng.IntN(8) {
		case 0:
			from = rng.IntN(to)
		case 1:
			to = rng.IntN(to)
		case 2, 3, 4:
			to = 0
		}
		data = edit{at: e.at + int64(from), data: sector[from:to]}.apply(data)
		e.at, e.data = e.at+int64(len(sector)), e.data[len(sector):]
	}
	return data
}
