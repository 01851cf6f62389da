package kvcore

import (
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/backend"
)

// TestCompactionOvertakesReader checks a reader whose records are physically compacted
// after it has read the index and before it reads the backend. It gets ErrCompacted for a
// past revision, and the newer state for the current one.
func TestCompactionOvertakesReader(t *testing.T) {
	for _, c := range []struct {
		name     string
		revision int64
		want     error
	}{{"past revision", 2, ErrCompacted}, {"current revision", 0, nil}} {
		t.Run(c.name, func(t *testing.T) {
			s, err := Open(backend.NewMemory(), Options{})
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			puts := make([]proto.Message, 2*chunkEntries)
			for i := range puts {
				puts[i] = &pb.PutRequest{Key: []byte("other")}
			}
			key := &pb.PutRequest{Key: []byte("k")}
			s.Apply(1, 1, append([]proto.Message{key}, puts...))
			flush(t, s)
			req := &pb.RangeRequest{Key: []byte("k"), Revision: c.revision}
			tries := 0
			_, err = read(s, ReadOptions{}, func(r *readTxn) *pb.RangeResponse {
				if tries++; tries == 1 {
					s.Apply(2, 1, append([]proto.Message{key}, puts...))
					s.Apply(3, 1, []proto.Message{&pb.CompactionRequest{Revision: s.Revision()}})
					for more := true; more; _, more = s.CompactStep(10) {
					}
					flush(t, s)
				}
				response := r.rangeKeys(t.Context(), req)
				if r.err == nil && response.Kvs[0].Version != 2 {
					t.Errorf("got %v, want version 2", response)
				}
				return response
			})
			if !errors.Is(err, c.want) || tries != 2 {
				t.Errorf("got %v after %d tries, want %v", err, tries, c.want)
			}
		})
	}
}

// TestCompactionOvertakesPreviousValue checks a cursor with previous values, which also
// reads the revision below its position. That record may be physically compacted while
// the cursor uses an older view.
func TestCompactionOvertakesPreviousValue(t *testing.T) {
	for _, recent := range []int{0, chunkEntries} {
		s, err := Open(backend.NewMemory(), Options{RecentEvents: recent, RecentBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		puts := make([]proto.Message, chunkEntries-1)
		for i := range puts {
			puts[i] = &pb.PutRequest{Key: []byte("other")}
		}
		put := &pb.PutRequest{Key: []byte("k")}
		s.Apply(1, 1, append([]proto.Message{put}, puts...))
		flush(t, s)
		s.Apply(2, 1, []proto.Message{put})
		if recent == 0 {
			s.Apply(3, 1, puts)
		}
		flush(t, s)
		last := s.Revision()
		if recent == 0 {
			last -= int64(len(puts))
		}
		c := s.Watch(WatchOptions{Key: put.Key, StartRevision: last, PrevKV: true}, func() {})
		sc := scan{Cursor: c, from: last, budget: 1, readTxn: s.readTxnOf(s.view.Load(), ReadOptions{})}
		s.Apply(4, 1, []proto.Message{&pb.CompactionRequest{Revision: last}})
		for more := true; more; _, more = s.CompactStep(10) {
		}
		flush(t, s)
		sc.run()
		if err := sc.close(); !errors.Is(err, errStale) {
			t.Errorf("%d recent events: scan returned %v, want errStale", recent, err)
		}
		if events, _, err := c.Next(1); len(events) != 1 || events[0].PrevKv != nil || err != nil {
			t.Errorf("%d recent events: Next = %v, %v, want the put without PrevKv", recent, events, err)
		}
	}
}

// TestReadAfterClose checks that after Close, everything that needs the backend fails
// without blocking.
func TestReadAfterClose(t *testing.T) {
	b := backend.NewMemory()
	s, err := Open(b, Defaults())
	if err != nil {
		t.Fatal(err)
	}
	s.Apply(1, 1, []proto.Message{&pb.PutRequest{Key: []byte("k")}})
	flush(t, s)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := s.HashKV(0); !errors.Is(err, ErrClosed) {
		t.Errorf("HashKV after Close: %v", err)
	}
	if _, err := s.Snapshot(); !errors.Is(err, ErrClosed) {
		t.Errorf("Snapshot after Close: %v", err)
	}
	if _, err := s.Flush(); !errors.Is(err, ErrClosed) {
		t.Errorf("Flush after Close: %v", err)
	}
	if err := s.Close(); err != nil {
		t.Errorf("second Close: %v", err)
	}
}

func flush(t *testing.T, s *Store) {
	t.Helper()
	if _, err := s.Flush(); err != nil {
		t.Fatal(err)
	}
}

// TestUncountedRangeStopsAtItsLimit checks that a range at a past revision visits all
// keys to count them, but not with Uncounted.
func TestUncountedRangeStopsAtItsLimit(t *testing.T) {
	s, err := Open(backend.NewMemory(), Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	for i := range uint64(10) {
		s.Apply(i+1, 1, []proto.Message{&pb.PutRequest{Key: []byte{'a' + byte(i)}}})
	}
	req := &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("z"), Revision: s.Revision() - 1, Limit: 3}
	counted, err := s.Range(t.Context(), req)
	if err != nil || counted.Count != 9 {
		t.Errorf("Range counted %d keys, %v; want 9", counted.GetCount(), err)
	}
	uncounted, err := s.RangeWith(t.Context(), req, ReadOptions{Uncounted: true})
	if err != nil || uncounted.Count != 4 || !uncounted.More || len(uncounted.Kvs) != 3 {
		t.Errorf("Range with Uncounted = %v, %v; want 3 keys and More", uncounted, err)
	}
}

// TestReadBesideCompaction checks a reader whose view is older than a compaction. A record
// that is still there needs no second try. A scan does, because it cannot tell what is missing.
func TestReadBesideCompaction(t *testing.T) {
	s, err := Open(backend.NewMemory(), Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	puts := []proto.Message{&pb.PutRequest{Key: []byte("k"), Value: []byte("v")}}
	for range 2 * chunkEntries {
		puts = append(puts, &pb.PutRequest{Key: []byte("other")})
	}
	s.Apply(1, 1, puts)
	flush(t, s)
	r := s.readTxnOf(s.view.Load(), ReadOptions{})
	s.Apply(2, 1, []proto.Message{&pb.CompactionRequest{Revision: s.Revision()}})
	for more := true; more; _, more = s.CompactStep(100) {
	}
	flush(t, s)
	if kv := r.get([]byte("k"), 2); string(kv.GetValue()) != "v" || r.reader == nil || r.err != nil {
		t.Errorf("got %v, %v; want the value from the backend", kv, r.err)
	}
	r.sum(r.revision)
	if err := r.close(); !errors.Is(err, errStale) {
		t.Errorf("the hash ended with %v, want errStale", err)
	}
}
