package wal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"go.etcd.io/raft/v3/raftpb"
)

const (
	segmentMagic = "coordwal"
	version      = 1
	headerSize   = 4096
	headerFixed  = 104
	maxMetadata  = headerSize - headerFixed

	frameMagic  = 0x6d617266 // "fram", little-endian
	frameHeader = 24
	alignment   = 8
	maxFrame    = 1 << 30 // bytes

	recordHeader = 24

	headerCRCOffset = 12 // of fixedHeader.CRC

	// Offsets in the header of a frame.
	frameCRCOffset    = 4
	frameNumberOffset = 8
	frameLengthOffset = 16
	frameChainOffset  = 20
)

type recordKind uint8

const (
	entryRecord recordKind = iota + 1
	stateRecord
	snapshotRecord
)

// castagnoli never changes.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// header is a segment's header.
type header struct {
	fixedHeader
	metadata []byte
}

// fixedHeader is the beginning of a segment, as package doc describes it.
type fixedHeader struct {
	Magic                [8]byte
	Version, CRC         uint32
	Salt, Sequence       uint64
	Size, PreviousEnd    int64
	Number               uint64
	Before               Position
	State                hardState
	Chain, MetadataBytes uint32
}

// hardState is a raftpb.HardState that can be compared and copied.
type hardState struct{ Term, Vote, Commit uint64 }

func stateOf(hs *raftpb.HardState) hardState {
	return hardState{hs.GetTerm(), hs.GetVote(), hs.GetCommit()}
}

// sameVote reports whether s and other have the same term and vote. Raft must remember only these.
func (s hardState) sameVote(other hardState) bool {
	return s.Term == other.Term && s.Vote == other.Vote
}

func (s hardState) message() *raftpb.HardState {
	return &raftpb.HardState{Term: new(s.Term), Vote: new(s.Vote), Commit: new(s.Commit)}
}

func (h *header) encode() []byte {
	b := make([]byte, headerSize)
	f := h.fixedHeader
	copy(f.Magic[:], segmentMagic)
	f.Version, f.CRC, f.MetadataBytes = version, 0, uint32(len(h.metadata))
	_, _ = binary.Encode(b, binary.LittleEndian, &f) // cannot fail: f has a fixed size, and fits
	copy(b[headerFixed:], h.metadata)
	binary.LittleEndian.PutUint32(b[headerCRCOffset:], crc32.Checksum(b, castagnoli))
	return b
}

// decodeHeader reads a segment header from the first headerSize bytes of b. It keeps no part of b.
func decodeHeader(b []byte) (*header, error) {
	if len(b) < headerSize {
		return nil, fmt.Errorf("segment header: %d bytes, want %d", len(b), headerSize)
	}
	b = bytes.Clone(b[:headerSize])
	h := &header{}
	_, _ = binary.Decode(b, binary.LittleEndian, &h.fixedHeader) // cannot fail: b is long enough
	clear(b[headerCRCOffset:][:crc32.Size])
	switch sum := crc32.Checksum(b, castagnoli); {
	case string(h.Magic[:]) != segmentMagic:
		return nil, fmt.Errorf("segment header: magic %q, want %q", h.Magic, segmentMagic)
	case sum != h.CRC:
		return nil, fmt.Errorf("segment header: checksum %08x, want %08x", sum, h.CRC)
	case h.Version != version:
		return nil, fmt.Errorf("segment header: version %d, want %d", h.Version, version)
	case h.MetadataBytes > maxMetadata:
		return nil, fmt.Errorf("segment header: %d bytes of metadata, limit %d", h.MetadataBytes, maxMetadata)
	}
	h.metadata = b[headerFixed:][:h.MetadataBytes]
	return h, nil
}

// framing is the position of the next frame in a segment, and what its checksums continue.
type framing struct {
	seed   uint32 // the CRC of salt and sequence
	end    int64  // bytes of the segment in use
	number uint64 // of the next frame
	chain  uint32 // of the last frame
}

// framing returns the position of the segment's first frame.
func (h *header) framing() framing {
	seed := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, h.Salt), h.Sequence)
	return framing{crc32.Checksum(seed, castagnoli), headerSize, h.Number, h.Chain}
}

// after returns the position behind the next frame, which includes its padding.
func (f framing) after(frame []byte) framing {
	return framing{f.seed, f.end + int64(len(frame)), f.number + 1, crc32.Update(f.chain, castagnoli, frame[frameHeader:])}
}

// sum is the CRC of the header of the frame at offset. The offset is part of the start value,
// because as input it would need another buffer.
func (f framing) sum(frame []byte, offset int64) uint32 {
	return crc32.Update(f.seed^uint32(offset/alignment), castagnoli, frame[8:frameHeader])
}

// seal writes the header of the next frame, and returns the position behind it. The payload of length bytes and its
// padding must already be in frame.
func (f framing) seal(frame []byte, length int) framing {
	le, next := binary.LittleEndian, f.after(frame)
	le.PutUint32(frame, frameMagic)
	le.PutUint64(frame[frameNumberOffset:], f.number)
	le.PutUint32(frame[frameLengthOffset:], uint32(length))
	le.PutUint32(frame[frameChainOffset:], next.chain)
	le.PutUint32(frame[frameCRCOffset:], f.sum(frame, f.end))
	return next
}

// isHeader reports whether b begins with a frame header that was written at offset.
func (f framing) isHeader(b []byte, offset int64) bool {
	le := binary.LittleEndian
	return len(b) >= frameHeader && le.Uint32(b) == frameMagic && le.Uint32(b[4:]) == f.sum(b, offset)
}

// parse returns the payload of the next frame in a segment, and the position behind it. The error says why the frame is
// not whole.
func (f framing) parse(segment *window) (payload []byte, next framing, err error) {
	le, b := binary.LittleEndian, segment.at(f.end, frameHeader)
	switch {
	case len(b) < frameHeader:
		return nil, f, errors.New("frame header: beyond the end of the segment")
	case le.Uint32(b) != frameMagic:
		return nil, f, fmt.Errorf("frame header: magic %08x, want %08x", le.Uint32(b), frameMagic)
	case !f.isHeader(b, f.end):
		return nil, f, errors.New("frame header: checksum mismatch")
	case le.Uint64(b[frameNumberOffset:]) != f.number:
		return nil, f, fmt.Errorf("frame header: number %d, want %d", le.Uint64(b[frameNumberOffset:]), f.number)
	}
	length := int64(le.Uint32(b[frameLengthOffset:]))
	size := frameHeader + pad(length)
	if b = segment.at(f.end, size); size > int64(len(b)) {
		return nil, f, fmt.Errorf("frame: %d bytes, %d left in the segment", size, len(b))
	}
	next = f.after(b)
	if want := le.Uint32(b[frameChainOffset:]); next.chain != want {
		return nil, f, fmt.Errorf("frame: checksum %08x, want %08x", next.chain, want)
	}
	return b[frameHeader : frameHeader+length], next, nil
}

func pad[T int | int64](n T) T { return (n + alignment - 1) &^ (alignment - 1) }

// appendRecord appends a record to a frame. An empty frame first gets space for its header.
// a and b are term and index, or term and vote.
func appendRecord(dst []byte, kind recordKind, entryType uint8, a, b uint64, data []byte) []byte {
	if len(dst) == 0 {
		dst = append(dst, make([]byte, frameHeader)...)
	}
	dst = append(dst, byte(kind), entryType, 0, 0)
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(data)))
	dst = binary.LittleEndian.AppendUint64(dst, a)
	dst = binary.LittleEndian.AppendUint64(dst, b)
	return append(dst, data...)
}

func appendEntry(dst []byte, e *raftpb.Entry) []byte {
	return appendRecord(dst, entryRecord, uint8(e.GetType()), e.GetTerm(), e.GetIndex(), e.GetData())
}

func appendState(dst []byte, s hardState) []byte {
	return appendRecord(dst, stateRecord, 0, s.Term, s.Vote, binary.LittleEndian.AppendUint64(make([]byte, 0, 8), s.Commit))
}

func appendSnapshot(dst []byte, p Position) []byte {
	return appendRecord(dst, snapshotRecord, 0, p.Term, p.Index, nil)
}

// nextRecord returns the first record of payload without its position, and the rest of payload. An entry's data are part of payload.
func nextRecord(payload []byte) (r Record, rest []byte, err error) {
	if len(payload) < recordHeader {
		return r, nil, fmt.Errorf("record: %d bytes left, want at least %d", len(payload), recordHeader)
	}
	le := binary.LittleEndian
	kind, length, a, b := recordKind(payload[0]), le.Uint32(payload[4:]), le.Uint64(payload[8:]), le.Uint64(payload[16:])
	switch rest = payload[recordHeader:]; {
	case uint64(length) > uint64(len(rest)):
		return r, nil, fmt.Errorf("record: %d bytes of data, %d left in the frame", length, len(rest))
	case le.Uint16(payload[2:]) != 0:
		return r, nil, errors.New("record: reserved bytes are not zero")
	case kind == entryRecord:
		r.Entry = newEntry(raftpb.EntryType(payload[1]), a, b, rest[:length:length])
	case kind == stateRecord && length == 8:
		r.HardState = hardState{Term: a, Vote: b, Commit: le.Uint64(rest)}.message()
	case kind == snapshotRecord:
		r.Snapshot = &Position{Term: a, Index: b}
	default:
		return r, nil, fmt.Errorf("record: kind %d with %d bytes of data", kind, length)
	}
	return r, rest[length:], nil
}

func newEntry(kind raftpb.EntryType, term, index uint64, data []byte) *raftpb.Entry {
	// One allocation holds the message and the values that its fields point to.
	e := &struct {
		raftpb.Entry
		term, index uint64
		kind        raftpb.EntryType
	}{term: term, index: index, kind: kind}
	e.Term, e.Index, e.Type = &e.term, &e.index, &e.kind
	if len(data) > 0 {
		e.Data = data
	}
	return &e.Entry
}
