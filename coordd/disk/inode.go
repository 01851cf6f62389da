package disk

import (
	"bytes"
	"math/rand/v2"
)

// inode is a file's content, or a directory. Guarded by Memory.mu.
type inode struct {
	dir      bool
	locked   bool
	volatile bool   // it keeps nothing for a crash
	data     []byte // what readers see
	durable  []byte // what survives any crash
	edits    []edit // the changes from durable to data, oldest first
}

// edit is a write to a file.
type edit struct {
	at    int64
	data  []byte
	state editState
}

type editState int

const (
	unsynced editState = iota
	synced             // it survives, but an earlier edit may not
	dropped            // by a failed Sync: later ones skip it
)

func (n *inode) write(e edit) {
	n.data = e.apply(n.data)
	if !n.volatile {
		e.data = bytes.Clone(e.data)
		n.edits = append(n.edits, e)
	}
}

func (e edit) apply(content []byte) []byte {
	if more := int(e.at) + len(e.data) - len(content); more > 0 {
		content = append(content, make([]byte, more)...)
	}
	copy(content[e.at:], e.data)
	return content
}

// sync ends a Sync: the un-synced edits get the state synced or, if it failed, dropped.
func (n *inode) sync(to editState) {
	for i := range n.edits {
		if n.edits[i].state == unsynced {
			n.edits[i].state = to
		}
	}
	for len(n.edits) > 0 && n.edits[0].state == synced {
		n.durable = n.edits[0].apply(n.durable)
		n.edits = n.edits[1:]
	}
}

// crash selects one of the contents that a power cut may leave. This becomes both the durable
// and the visible content.
func (n *inode) crash(rng *rand.Rand) {
	mode := rng.IntN(4) // 0 keeps everything, 1 only what is synced, else each edit is by itself
	for _, e := range n.edits {
		switch {
		case e.state == synced || mode == 0 || mode > 1 && rng.IntN(4) == 0:
			n.durable = e.apply(n.durable)
		case mode > 1 && rng.IntN(3) > 0:
			n.durable = e.tear(n.durable, rng)
		}
	}
	n.data, n.edits, n.locked = bytes.Clone(n.durable), nil, false
}

// tear applies a part of an edit: it keeps each sector completely, in part or not at all.
func (e edit) tear(content []byte, rng *rand.Rand) []byte {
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
		content = edit{at: e.at + int64(from), data: sector[from:to]}.apply(content)
		e.at, e.data = e.at+int64(len(sector)), e.data[len(sector):]
	}
	return content
}
