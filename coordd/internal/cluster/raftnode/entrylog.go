package raftnode

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// entryLog is the stable log that raft reads: a copy in memory of the
// write-ahead log, from the oldest entry kept for lagging followers. logWriter
// appends to it, flusher compacts it, loop reads it.
type entryLog struct {
	*raft.MemoryStorage
	snapshot atomic.Pointer[raftpb.Snapshot] // position of the last flush, which a follower would receive

	mu    sync.Mutex // guards the fields below; also held to change the start of the log
	start uint64     // index before the first entry
	// totals[i] is the number of bytes of all entries up to the index start+i, counted from any earlier entry.
	totals []int
}

func newEntryLog(cfg Config) (*entryLog, error) {
	applied, appliedTerm := cfg.StateMachine.Applied()
	confState := cfg.raftState(cfg.StateMachine.ConfState())
	start := cfg.Recovered.Snapshot
	if start.Index > applied {
		return nil, fmt.Errorf("raftnode: the log starts after entry %d but the store ends at entry %d: the entries between are missing", start.Index, applied)
	}
	l := &entryLog{MemoryStorage: raft.NewMemoryStorage()}
	if err := l.restart(snapshotAt(start.Index, start.Term, confState)); err != nil {
		return nil, err
	}
	if err := l.append(cfg.Recovered.Entries); err != nil {
		return nil, err
	}
	last := start.Index + uint64(len(cfg.Recovered.Entries))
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
	l.snapshot.Store(snapshotAt(applied, appliedTerm, confState))
	return l, l.SetHardState(&hs)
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
	if term, err := l.Term(index); err == nil {
		l.snapshot.Store(snapshotAt(index, term, confState))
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
	if err := l.Append(ents); err != nil {
		return fmt.Errorf("raftnode: append entry %d: %w", ents[0].GetIndex(), err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.totals = l.totals[:ents[0].GetIndex()-l.start]
	for _, e := range ents {
		l.totals = append(l.totals, l.totals[len(l.totals)-1]+proto.Size(e))
	}
	return nil
}

// restart makes the log begin after an installed snapshot.
func (l *entryLog) restart(snap *raftpb.Snapshot) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.ApplySnapshot(snap); err != nil {
		return fmt.Errorf("raftnode: restart log at entry %d: %w", snap.GetMetadata().GetIndex(), err)
	}
	meta := snap.GetMetadata()
	l.snapshot.Store(snapshotAt(meta.GetIndex(), meta.GetTerm(), meta.GetConfState()))
	l.start, l.totals = meta.GetIndex(), []int{0}
	return nil
}

// compact removes entries up to upTo. It keeps the newest keepEntries entries
// or keepBytes bytes, whichever is less. It waits until it can remove a quarter
// of the log, because it copies the rest. It returns the index before the first
// entry that it still holds.
func (l *entryLog) compact(upTo, keepEntries uint64, keepBytes int) (released uint64, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	drop, count := 0, len(l.totals)-1
	for l.start+uint64(drop) < upTo && (uint64(count-drop) > keepEntries || l.totals[count]-l.totals[drop] > keepBytes) {
		drop++
	}
	if drop == 0 || drop < count/4 {
		return l.start, nil
	}
	l.start, l.totals = l.start+uint64(drop), slices.Clone(l.totals[drop:])
	if err := l.Compact(l.start); err != nil {
		return 0, fmt.Errorf("raftnode: compact log to entry %d: %w", l.start, err)
	}
	return l.start, nil
}
