package raftnode

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/storage/wal"
)

// entryLog is the stable log that raft reads, from the oldest entry kept for lagging followers. logWriter appends to it,
// flusher compacts it, loop reads it.
//
// Only the newest entries are in memory, and among them all that are not applied. Older ones are read from the
// write-ahead log. So this member never depends on such a read: if one fails, a follower gets a snapshot.
type entryLog struct {
	log       Log
	logger    *slog.Logger
	hardState *raftpb.HardState               // at the start
	snapshot  atomic.Pointer[raftpb.Snapshot] // position of the last flush, which a follower would receive

	mu    sync.Mutex      // guards the fields below
	start uint64          // index before the first entry
	marks []mark          // marks[i] is of the index start+i
	cache []*raftpb.Entry // the last entries
}

// mark is what stays in memory of every entry.
type mark struct {
	term  uint64
	total int64 // bytes of all entries up to this one, counted from any earlier entry
}

// entryOverhead is the approximate size of an encoded entry without its data.
const entryOverhead = 16

// cachedOverhead is what an entry needs in memory beyond that.
const cachedOverhead = 160

func newEntryLog(cfg Config) (*entryLog, error) {
	applied, appliedTerm := cfg.StateMachine.Applied()
	start, last := cfg.Recovered.Snapshot, cfg.Recovered.LastIndex()
	if start.Index > applied {
		return nil, fmt.Errorf("raftnode: the log starts after entry %d but the store ends at entry %d: the entries between are missing", start.Index, applied)
	}
	if last < applied {
		return nil, fmt.Errorf("raftnode: the log ends at entry %d but the store has applied entry %d: the log lacks acknowledged entries", last, applied)
	}
	// The log stores a commit index only with the next entries, so the store
	// may have a newer one.
	hs := raftpb.HardState{Term: new(appliedTerm), Vote: new(uint64(0)), Commit: new(applied)}
	if stored := cfg.Recovered.HardState; !raft.IsEmptyHardState(stored) {
		if stored.GetTerm() >= appliedTerm {
			hs.Term, hs.Vote = stored.Term, stored.Vote
		}
		hs.Commit = new(min(max(stored.GetCommit(), applied), last))
	}
	l := &entryLog{log: cfg.Log, logger: cfg.Logger, hardState: &hs, start: start.Index, marks: []mark{{term: start.Term}}}
	l.snapshot.Store(snapshotAt(applied, appliedTerm, cfg.raftState(cfg.StateMachine.ConfState())))
	if err := l.load(applied, last); err != nil {
		return nil, fmt.Errorf("raftnode: read the log: %w", err)
	}
	return l, nil
}

// load marks the entries of the write-ahead log, and reads those that are not applied.
func (l *entryLog) load(applied, last uint64) (err error) {
	l.marks = slices.Grow(l.marks, int(last-l.start))
	for index := l.start + 1; index <= last; index++ {
		term, dataBytes, err := l.log.Stat(index)
		if err != nil {
			return err
		}
		l.mark(term, dataBytes)
	}
	if applied < last {
		l.cache, err = l.log.Entries(applied+1, last+1)
	}
	return err
}

func (l *entryLog) mark(term uint64, dataBytes int) {
	l.marks = append(l.marks, mark{term, l.marks[len(l.marks)-1].total + entryOverhead + int64(dataBytes)})
}

func (l *entryLog) last() uint64 { return l.start + uint64(len(l.marks)) - 1 }

// uncached returns the index before the first entry in memory.
func (l *entryLog) uncached() uint64 { return l.last() - uint64(len(l.cache)) }

// bytes returns the size of the entries after one index up to another.
func (l *entryLog) bytes(after, upTo uint64) int64 {
	return l.marks[upTo-l.start].total - l.marks[after-l.start].total
}

// InitialState implements [raft.Storage].
func (l *entryLog) InitialState() (*raftpb.HardState, *raftpb.ConfState, error) {
	return l.hardState, raftpb.EnsureConfState(proto.CloneOf(l.snapshot.Load().GetMetadata().GetConfState())), nil
}

// FirstIndex implements [raft.Storage].
func (l *entryLog) FirstIndex() (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.start + 1, nil
}

// LastIndex implements [raft.Storage].
func (l *entryLog) LastIndex() (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.last(), nil
}

// Term implements [raft.Storage].
func (l *entryLog) Term(index uint64) (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case index < l.start:
		return 0, raft.ErrCompacted
	case index > l.last():
		return 0, raft.ErrUnavailable
	}
	return l.marks[index-l.start].term, nil
}

// Entries implements [raft.Storage]. Entries that cannot be read count as compacted.
func (l *entryLog) Entries(lo, hi, maxBytes uint64) ([]*raftpb.Entry, error) {
	cached, firstCached, err := l.cached(lo, hi, maxBytes)
	if err != nil || firstCached == lo {
		return cached, err
	}
	stored, err := l.log.Entries(lo, firstCached)
	if err != nil {
		if first, _ := l.FirstIndex(); lo >= first && !errors.Is(err, wal.ErrNoEntry) { // else they were released meanwhile
			l.logger.Warn("cannot read old entries of the log; who lacks them gets a snapshot", "error", err)
		}
		return nil, raft.ErrCompacted
	}
	return append(stored, cached...), nil
}

// cached limits the entries [lo, hi) to maxBytes, but at least one. It returns those of them that are in memory, and the
// index at which they begin.
func (l *entryLog) cached(lo, hi, maxBytes uint64) (entries []*raftpb.Entry, first uint64, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case lo <= l.start:
		return nil, 0, raft.ErrCompacted
	case hi > l.last()+1:
		return nil, 0, raft.ErrUnavailable
	case hi <= lo:
		return nil, lo, nil
	}
	fitting := sort.Search(int(hi-lo), func(i int) bool { return uint64(l.bytes(lo-1, lo+uint64(i))) > maxBytes })
	hi = lo + uint64(max(fitting, 1))
	offset := l.uncached() + 1
	if hi <= offset {
		return nil, hi, nil
	}
	first = max(lo, offset)
	return slices.Clone(l.cache[first-offset : hi-offset]), first, nil
}

// Snapshot returns the position of the last flushed state. The transport opens
// the state only when it sends it, so the sent state may be newer.
func (l *entryLog) Snapshot() (*raftpb.Snapshot, error) { return l.snapshot.Load(), nil }

// flushedTo records that the state is durable up to index. It does nothing if a
// received snapshot has replaced the log since; restart has then recorded that
// snapshot.
func (l *entryLog) flushedTo(index uint64, confState *raftpb.ConfState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.start <= index && index <= l.last() {
		l.snapshot.Store(snapshotAt(index, l.marks[index-l.start].term, confState))
	}
}

func snapshotAt(index, term uint64, confState *raftpb.ConfState) *raftpb.Snapshot {
	return &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: &index, Term: &term, ConfState: confState}}
}

// append adds durable entries. They replace all entries from the first new
// index on.
func (l *entryLog) append(ents []*raftpb.Entry) error {
	if len(ents) == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	first := ents[0].GetIndex()
	if first <= l.start || first > l.last()+1 {
		return fmt.Errorf("raftnode: append entry %d to a log of (%d, %d]", first, l.start, l.last())
	}
	replaced := min(int(l.last()+1-first), len(l.cache))
	l.cache = append(slices.Delete(l.cache, len(l.cache)-replaced, len(l.cache)), ents...)
	l.marks = l.marks[:first-l.start]
	for _, e := range ents {
		l.mark(e.GetTerm(), len(e.GetData()))
	}
	return nil
}

// restart makes the log begin after an installed snapshot.
func (l *entryLog) restart(snap *raftpb.Snapshot) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	meta := snap.GetMetadata()
	if meta.GetIndex() <= l.start {
		return fmt.Errorf("raftnode: restart log at entry %d: %w", meta.GetIndex(), raft.ErrSnapOutOfDate)
	}
	l.snapshot.Store(snapshotAt(meta.GetIndex(), meta.GetTerm(), meta.GetConfState()))
	l.start, l.marks, l.cache = meta.GetIndex(), []mark{{term: meta.GetTerm()}}, nil
	return nil
}

// evict removes entries up to upTo from memory, while those in memory need more than keepBytes.
func (l *entryLog) evict(upTo uint64, keepBytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.cache) > 0 && l.uncached() < upTo && l.bytes(l.uncached(), l.last())+int64(len(l.cache))*cachedOverhead > int64(keepBytes) {
		l.cache[0], l.cache = nil, l.cache[1:]
	}
}

// compact removes entries up to upTo. It keeps the newest keepEntries entries or keepBytes bytes, whichever is less. It
// waits until it can remove a quarter of the entries or bytes, because it copies the rest. It returns the index before the
// first entry that it still holds.
func (l *entryLog) compact(upTo, keepEntries uint64, keepBytes int) (released uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	start, last := l.start, l.last()
	for start < min(upTo, last) && (last-start > keepEntries || l.bytes(start, last) > int64(keepBytes)) {
		start++
	}
	if start == l.start || start-l.start < (last-l.start)/4 && l.bytes(l.start, start) < l.bytes(l.start, last)/4 {
		return l.start
	}
	l.cache = slices.Clone(l.cache[max(start, l.uncached())-l.uncached():])
	l.start, l.marks = start, slices.Clone(l.marks[start-l.start:])
	return start
}
