package kvcore_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
)

// Transactions move value between two keys whose sum is constant, while readers
// check the sum at the current and at past revisions, watchers check that no
// revision is missing, and flushes and compactions run.
func TestReadersBesideWriter(t *testing.T) {
	b, err := backend.OpenBolt(filepath.Join(t.TempDir(), "db"))
	if err != nil {
		t.Fatal(err)
	}
	s, err := kvcore.Open(b, kvcore.Options{RecentEvents: 300, RecentBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	const entries = 500
	const last = 1 + perEntry*entries
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var helpers, watchers sync.WaitGroup
	for i := range 3 {
		watchers.Go(func() { watchAll(t, s, last, i) })
	}
	for range 2 {
		helpers.Go(func() { readSums(ctx, t, s) })
	}
	helpers.Go(func() { watchNextRevision(ctx, t, s) })
	helpers.Go(func() {
		for ctx.Err() == nil {
			if _, err := s.Flush(); err != nil {
				t.Error(err)
				return
			}
		}
	})
	applyTransfers(s, entries)
	watchers.Wait()
	stop()
	helpers.Wait()
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

// perEntry is the number of transactions in an entry.
const perEntry = 20

func applyTransfers(s *kvcore.Store, entries int) {
	for i := range entries {
		reqs := make([]proto.Message, 0, perEntry+1)
		for j := range perEntry {
			n := (perEntry*i + j) % 100
			reqs = append(reqs, &pb.TxnRequest{Success: []*pb.RequestOp{
				op(&pb.PutRequest{Key: []byte("a"), Value: make([]byte, n)}),
				op(&pb.PutRequest{Key: []byte("b"), Value: make([]byte, 100-n)}),
			}})
		}
		if i%100 == 99 {
			reqs = append(reqs, &pb.CompactionRequest{Revision: s.Revision() - 50})
		}
		s.Apply(uint64(i+1), 1, reqs)
		s.CompactStep(1)
	}
}

func readSums(ctx context.Context, t *testing.T, s *kvcore.Store) {
	for i := int64(0); ctx.Err() == nil; i++ {
		req := &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("c")}
		if now := s.Revision(); i%2 == 0 && now > 80 {
			req.Revision = now - i%79
		}
		r, err := s.Range(ctx, req)
		switch {
		case errors.Is(err, kvcore.ErrCompacted) && req.Revision > 0, errors.Is(err, context.Canceled):
			continue
		case err != nil:
			t.Errorf("range at %d: %v", req.Revision, err)
			return
		}
		if len(r.Kvs) == 0 && r.Header.Revision == 1 {
			continue
		}
		if len(r.Kvs) != 2 || len(r.Kvs[0].Value)+len(r.Kvs[1].Value) != 100 || r.Kvs[0].ModRevision != r.Kvs[1].ModRevision {
			t.Errorf("Range at revision %d is not consistent: %v", req.Revision, r)
			return
		}
	}
}

// watchAll checks that a watch returns each revision up to last once, in order. Like a
// client, it sometimes opens the watch again, and always after a compaction has overtaken
// it.
func watchAll(t *testing.T, s *kvcore.Store, last int64, id int) {
	ready := make(chan struct{}, 1)
	tell := func() {
		select {
		case ready <- struct{}{}:
		default:
		}
	}
	o := kvcore.WatchOptions{Key: []byte("a"), PrevKV: id == 0, StartRevision: 2}
	if id == 1 {
		o.RangeEnd = []byte{0}
	}
	perRevision := max(1, len(o.RangeEnd)+1)
	c := s.Watch(o, tell)
	random := rand.New(rand.NewPCG(uint64(id), 0))
	for next := int64(2); next <= last; {
		if random.IntN(20) == 0 { // like a client that has lost its connection
			o.StartRevision = next
			c.Close()
			c = s.Watch(o, tell)
		}
		events, more, err := c.Next(1000)
		if errors.Is(err, kvcore.ErrCompacted) {
			next = c.CompactRevision()
			o.StartRevision = next
			c.Close()
			c = s.Watch(o, tell)
			continue
		}
		if err != nil {
			t.Error(err)
			return
		}
		for i, e := range events {
			if e.Kv.ModRevision != next {
				t.Errorf("watcher %d: event at revision %d, want %d", id, e.Kv.ModRevision, next)
				return
			}
			next += int64((i%perRevision + 1) / perRevision)
		}
		for waiting := true; waiting; {
			if progress := c.Revision(); progress >= next {
				t.Errorf("watcher %d: progress is %d before the event at %d", id, progress, next)
				return
			}
			if more || len(events) > 0 {
				break
			}
			select {
			case <-ready:
				waiting = false
			default:
				runtime.Gosched()
			}
		}
	}
	c.Close()
}

// watchNextRevision opens many watches, one after the other, each from the next revision.
// Each must return that revision first, and must not report it as progress before.
func watchNextRevision(ctx context.Context, t *testing.T, s *kvcore.Store) {
	for ctx.Err() == nil {
		next := s.Revision() + 1
		c := s.Watch(kvcore.WatchOptions{Key: []byte("a"), StartRevision: next}, func() {})
		for shown := false; !shown && ctx.Err() == nil; {
			if progress := c.Revision(); progress >= next {
				t.Errorf("a watch from %d has returned no event, but its progress is %d", next, progress)
				return
			}
			events, _, err := c.Next(1)
			if errors.Is(err, kvcore.ErrCompacted) {
				break
			}
			if shown = len(events) > 0; err != nil || shown && events[0].Kv.ModRevision != next {
				t.Errorf("a watch from %d returned %v first, %v", next, events, err)
				return
			}
		}
		c.Close()
	}
}

// TestOnlyMatchingCursorsWake checks that a change wakes neither cursors of other
// keys nor cursors that are already awake.
func TestOnlyMatchingCursorsWake(t *testing.T) {
	s := openMemory(t)
	var told atomic.Int64
	for i := range 100 {
		for _, end := range []string{"", fmt.Sprintf("k%02d0", i)} {
			o := kvcore.WatchOptions{Key: fmt.Appendf(nil, "k%02d", i), RangeEnd: []byte(end)}
			s.Watch(o, func() { told.Add(1) })
		}
	}
	put := []proto.Message{&pb.PutRequest{Key: []byte("k42")}}
	s.Apply(1, 1, put)
	s.Apply(2, 1, put)
	if n := told.Load(); n != 2 {
		t.Errorf("%d cursors woke, want 2", n)
	}
}

// TestFlushBesideApply runs flushes concurrently with the writer. After each flush, the
// backend must have exactly the state after the entry that the flush returns, and in the
// end the state after the last entry.
func TestFlushBesideApply(t *testing.T) {
	for range 60 {
		b := &judge{Backend: backend.NewMemory(), t: t}
		s, err := kvcore.Open(b, kvcore.Options{})
		if err != nil {
			t.Fatal(err)
		}
		var done atomic.Bool
		var flusher sync.WaitGroup
		flusher.Go(func() {
			for last := false; !last && !t.Failed(); {
				last = done.Load()
				if index, err := s.Flush(); err != nil || index != b.index {
					t.Errorf("Flush = %d, %v; the backend has entries up to %d", index, err, b.index)
				}
			}
		})
		const entries = 300
		for i := range uint64(entries) {
			s.Apply(i+1, 1, []proto.Message{
				&pb.LeaseGrantRequest{ID: int64(i + 1), TTL: 10},
				&pb.LeaseRevokeRequest{ID: int64(i)},
				&pb.PutRequest{Key: []byte("newest"), Lease: int64(i + 1)},
				&pb.PutRequest{Key: []byte("other")},
			})
		}
		done.Store(true)
		flusher.Wait()
		if b.index != entries {
			t.Errorf("the backend has entries up to %d, want %d", b.index, entries)
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}
}

// judge checks the backend after each commit of TestFlushBesideApply, and yields to other
// goroutines before and after it.
type judge struct {
	backend.Backend
	t     *testing.T
	index uint64 // of the last commit
}

func (j *judge) Commit(b *backend.Batch) error {
	runtime.Gosched()
	defer runtime.Gosched()
	if err := j.Backend.Commit(b); err != nil {
		return err
	}
	r := j.Reader()
	defer r.Release()
	var leases []uint64
	j.index, _ = r.Applied()
	for k := range r.Ascend(backend.Lease, nil, nil) {
		leases = append(leases, binary.BigEndian.Uint64(k))
	}
	// The first entry writes two records. Each later entry writes three, because it also
	// deletes the key of the previous lease.
	records := 0
	for range r.Ascend(backend.Key, nil, nil) {
		records++
	}
	if j.index > 0 && (!slices.Equal(leases, []uint64{j.index}) || records != int(3*j.index-1)) {
		j.t.Errorf("after entry %d, the backend has leases %v and %d records", j.index, leases, records)
	}
	return nil
}
