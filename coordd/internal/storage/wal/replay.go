package wal

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"path"

	"go.etcd.io/raft/v3/raftpb"
)

// Damage is an [ErrCorrupt] with the position of the damage.
type Damage struct {
	File   string // path of the file; from Inspect its name
	Offset int64  // bytes
	What   string
}

func (d *Damage) Error() string {
	return fmt.Sprintf("%v: %s: offset %d: %s", ErrCorrupt, d.File, d.Offset, d.What)
}

// Unwrap makes d match ErrCorrupt.
func (d *Damage) Unwrap() error { return ErrCorrupt }

func corrupt(name string, offset int64, format string, args ...any) error {
	return &Damage{File: name, Offset: offset, What: fmt.Sprintf(format, args...)}
}

// listSegments returns the paths of the segments among all, the sorted file names of dir. It fails if there is none or if
// one between them is missing.
func listSegments(all []string, dir string) ([]string, error) {
	var names []string
	var previous uint64
	for _, name := range all {
		if !isSegment(name) {
			continue
		}
		sequence, _, ok := parseSegmentName(name)
		if !ok {
			return nil, corrupt(path.Join(dir, name), 0, "not a segment's name")
		}
		if len(names) > 0 && sequence != previous+1 {
			return nil, corrupt(path.Join(dir, name), 0, "sequence %d follows %d", sequence, previous)
		}
		previous = sequence
		names = append(names, path.Join(dir, name))
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("wal: no segment in %s: %w", dir, fs.ErrNotExist)
	}
	return names, nil
}

// reader replays segments in order into log, and collects what Open and Inspect report.
type reader struct {
	state
	log *Log
	// rebased is true if the log's first segment or a snapshot record has set base. Otherwise base
	// is the last entry before the oldest segment, and entries of a new leader in that segment may
	// replace it.
	rebased bool
	segment window       // the one that is being read
	visit   func(Record) // set only by Inspect
	torn    int64        // bytes
	newest  []byte       // the last whole frame of the segment, as it was checked; empty if it has none
	stopped error        // why there is no whole frame at log.end
}

// replay replays all segments. open calls read with the content of one.
func (r *reader) replay(names []string, open func(name string, read func(*io.SectionReader) error) error) error {
	for i, name := range names {
		var damage error
		err := open(name, func(file *io.SectionReader) error {
			r.segment.use(file)
			if damage = r.replaySegment(name); damage == nil && i == len(names)-1 {
				damage = r.tail()
			}
			return r.segment.err
		})
		if err != nil { // first: what could not be read looks like damage, or like the end of the log
			return fmt.Errorf("wal: read segment %s: %w", name, err)
		}
		if damage != nil {
			return damage
		}
	}
	return nil
}

func (r *reader) replaySegment(name string) error {
	h, err := decodeHeader(r.segment.at(0, headerSize))
	if err != nil {
		return corrupt(name, 0, "%v", err)
	}
	if err := r.begin(h, name, r.segment.file.Size()); err != nil {
		return err
	}
	r.log.use(name, h)
	return r.frames()
}

// begin checks that the segment continues the segments read so far.
func (r *reader) begin(h *header, name string, size int64) error {
	l := r.log
	sequence, first, _ := parseSegmentName(path.Base(name))
	switch {
	case h.Sequence != sequence || h.Before.Index+1 != first:
		return corrupt(name, 0, "the header is of %s", segmentName(h.Sequence, h.Before.Index+1))
	case h.Size != size:
		return corrupt(name, 0, "%d bytes long, %d in the header", size, h.Size)
	case l.header == nil:
		r.state, r.rebased = state{h.State, h.Before, h.Before}, h.PreviousEnd == 0
		l.directory.restart(h.Before.Index)
	case h.Salt != l.header.Salt:
		return corrupt(name, 0, "of another log than the segment before")
	case h.PreviousEnd != l.end || h.Number != l.number || h.Chain != l.chain:
		return corrupt(l.name, l.end, "frame %d: %v; but %s continues from offset %d with frame %d",
			l.number, r.stopped, path.Base(name), h.PreviousEnd, h.Number)
	case h.Before != r.last || h.State != r.hard || !bytes.Equal(h.metadata, l.header.metadata):
		return corrupt(name, 0, "the header does not agree with the segments before")
	}
	return nil
}

// frames replays the whole frames of the active segment, and sets the log's end behind them.
// It fails only if a whole frame has invalid content.
func (r *reader) frames() error {
	l := r.log
	r.newest = r.newest[:0]
	for {
		l.active().End = l.end
		payload, next, err := l.parse(&r.segment)
		if err != nil {
			r.stopped = err
			return nil
		}
		if err := r.records(payload); err != nil {
			return corrupt(l.name, l.end, "frame %d: %v", l.number, err)
		}
		r.newest, l.framing = append(r.newest[:0], r.segment.at(l.end, next.end-l.end)...), next
	}
}

// records replays the payload of the frame at the log's end.
func (r *reader) records(payload []byte) error {
	l := r.log
	if r.visit != nil { // it may keep the entries
		payload = bytes.Clone(payload)
	}
	for offset := l.end + frameHeader; len(payload) > 0; {
		rec, rest, err := nextRecord(payload)
		if err != nil {
			return err
		}
		if err := r.apply(rec); err != nil {
			return err
		}
		record := payload[:len(payload)-len(rest)]
		if r.visit != nil {
			rec.Segment, rec.Offset, rec.Frame = l.name, l.end, l.number
			r.visit(rec)
		} else if e := rec.Entry; e.GetIndex() > r.base.Index {
			at := locate(record, offset, e.GetTerm())
			at.segment = l.handle
			l.directory.put(e.GetIndex(), at)
		}
		payload, offset = rest, offset+int64(len(record))
	}
	return nil
}

func (r *reader) apply(rec Record) error {
	switch {
	case rec.Entry != nil:
		return r.entry(rec.Entry)
	case rec.HardState != nil:
		r.hard = stateOf(rec.HardState)
	default:
		r.base, r.last, r.rebased = *rec.Snapshot, *rec.Snapshot, true
		r.log.voidAfter(r.base.Index)
	}
	return nil
}

// entry adds an entry. It replaces all entries from its index on.
func (r *reader) entry(e *raftpb.Entry) error {
	p := Position{Index: e.GetIndex(), Term: e.GetTerm()}
	switch {
	case p.Index > r.last.Index+1 || p.Index == 0:
		return fmt.Errorf("record: entry %d after %d", p.Index, r.last.Index)
	case p.Index <= r.base.Index && r.rebased:
		return fmt.Errorf("record: entry %d on a log that starts after %d", p.Index, r.base.Index)
	case p.Index <= r.base.Index:
		r.base = p
		r.log.directory.restart(p.Index)
	}
	r.last, r.log.active().last = p, max(r.log.active().last, p.Index)
	return nil
}

// tail measures the data after the whole frames of the last segment. That data is a
// torn write, unless it has a later frame header: this proves that the missing frame was durable
// once, and tail returns ErrCorrupt.
func (r *reader) tail() error {
	l, torn := r.log, int64(0)
	for from := l.end; from < l.header.Size; from += windowBytes {
		piece := r.segment.at(from, windowBytes+frameHeader) // a header may begin in its last bytes
		dirty := int64(len(bytes.TrimRight(piece, "\x00")))
		for at := int64(0); at < dirty; at += alignment {
			if from+at > l.end && l.framing.isHeader(piece[at:], from+at) {
				return corrupt(l.name, l.end, "frame %d: %v; a frame at offset %d was written after it", l.number, r.stopped, from+at)
			}
		}
		if dirty > 0 {
			torn = from + dirty - l.end
		}
	}
	r.torn = torn
	return nil
}
