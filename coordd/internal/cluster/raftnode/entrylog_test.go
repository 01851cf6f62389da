package raftnode

import (
	"sync"
	"testing"

	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"go.etcd.io/raft/v3/raftpb"
)

// standing is a state machine that has applied entry 1.
type standing struct{ StateMachine }

func (standing) Applied() (index, term uint64) { return 1, 1 }

func (standing) ConfState() *raftpb.ConfState { return &raftpb.ConfState{Voters: []uint64{1}} }

// A received snapshot replaces the log during a flush. The flush must neither fail on the removed
// entries nor restore them.
func TestFlushDuringRestart(t *testing.T) {
	var ents []*raftpb.Entry
	for i := range uint64(100) {
		ents = append(ents, &raftpb.Entry{Index: new(i + 2), Term: new(uint64(1))})
	}
	for range 3000 {
		l, err := newEntryLog(Config{
			StateMachine: standing{},
			Recovered:    &wal.Recovered{Snapshot: wal.Position{Index: 1, Term: 1}},
		})
		if err == nil {
			err = l.append(ents)
		}
		if err != nil {
			t.Fatal(err)
		}
		var both sync.WaitGroup
		both.Go(func() {
			l.flushedTo(50, standing{}.ConfState())
			l.compact(50, 10, 1<<20)
		})
		both.Go(func() {
			meta := &raftpb.SnapshotMetadata{Index: new(uint64(200)), Term: new(uint64(2)), ConfState: standing{}.ConfState()}
			if err := l.restart(&raftpb.Snapshot{Metadata: meta}); err != nil {
				t.Error(err)
			}
		})
		both.Wait()
		if got := l.snapshot.Load().GetMetadata().GetIndex(); got != 200 || t.Failed() {
			t.Fatalf("the log restarted after entry 200, but its snapshot is at entry %d", got)
		}
	}
}
