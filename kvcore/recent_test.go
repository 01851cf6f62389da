package kvcore

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/backend"
)

// overwritten is a store in which a few keys are written again and again.
type overwritten struct {
	*Store
	t *testing.T
}

func newOverwritten(t *testing.T, o Options) overwritten {
	t.Helper()
	s, err := Open(backend.NewMemory(), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return overwritten{s, t}
}

func (s overwritten) apply(req proto.Message) {
	s.t.Helper()
	index, _ := s.Applied()
	if err := s.Apply(index+1, 1, []proto.Message{req})[0].Err; err != nil {
		s.t.Fatal(err)
	}
}

// write writes revisions with so many keys each, and flushes them.
func (s overwritten) write(revisions, keys, valueBytes int) {
	s.t.Helper()
	for range revisions {
		txn := &pb.TxnRequest{}
		for k := range keys {
			put := &pb.PutRequest{Key: fmt.Append(nil, "k", k), Value: make([]byte, valueBytes)}
			txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
		}
		s.apply(txn)
	}
	flush(s.t, s.Store)
}

// compact removes all history from the backend.
func (s overwritten) compact() {
	s.t.Helper()
	s.apply(&pb.CompactionRequest{Revision: s.Revision()})
	for more := true; more; _, more = s.CompactStep(1000) {
	}
	flush(s.t, s.Store)
}

func (s overwritten) watch(start int64) *Cursor {
	return s.Watch(WatchOptions{Key: []byte("k"), RangeEnd: []byte("l"), StartRevision: start}, func() {})
}

// held returns the bytes of the records that the chunks of the tail refer to.
func (s overwritten) held() (bytes int) {
	for _, c := range s.view.Load().tail.chunks {
		for i := range c {
			bytes += len(c[i].data)
		}
	}
	return bytes
}

// revisionsOf returns the revision of each event that a cursor has.
func revisionsOf(c *Cursor) (revisions []int64, err error) {
	for {
		events, more, err := c.Next(1000)
		for _, e := range events {
			revisions = append(revisions, e.Kv.ModRevision)
		}
		if err != nil || !more {
			return revisions, err
		}
	}
}

func TestTailFollowsTheSlowestCursor(t *testing.T) {
	const value, spare, most = 10_000, 25_000, 500_000
	s := newOverwritten(t, Options{RecentEvents: 1000, RecentBytes: most, SpareBytes: spare})
	want := func(when string, from, to int) {
		t.Helper()
		if flush(t, s.Store); s.held() < from || s.held() > to {
			t.Errorf("%s, the tail holds %d bytes, want %d to %d", when, s.held(), from, to)
		}
	}
	s.Watch(WatchOptions{Key: []byte("other")}, func() {})
	s.write(30, 1, value)
	want("with only an idle cursor", value, spare)
	c := s.watch(0)
	s.write(30, 1, value)
	want("while a cursor lags", 30*value, 31*value)
	if _, _, err := c.Next(10 * value); err != nil {
		t.Fatal(err)
	}
	want("after it has read a third", 20*value, 21*value)
	if _, err := revisionsOf(c); err != nil {
		t.Fatal(err)
	}
	want("after it has caught up", value, spare)
	s.write(100, 1, value)
	want("while it lags too far", most-2*value, most)
	s.compact()
	if _, err := revisionsOf(c); !errors.Is(err, ErrCompacted) {
		t.Errorf("a cursor that lags too far got %v, want ErrCompacted", err)
	}
	want("after it has ended", value, spare)
}

// SpareBytes saves memory, but no watch notices it: not one that lags, and not one that starts in the past.
func TestSpareBytesEndsNoCursor(t *testing.T) {
	for seed := range uint64(10) {
		random := rand.New(rand.NewPCG(seed, 0))
		full := Options{RecentEvents: 100 + random.IntN(600), RecentBytes: 10_000 + random.IntN(100_000)}
		lean := full
		lean.SpareBytes = 1 + random.IntN(5000)
		stores := []overwritten{newOverwritten(t, full), newOverwritten(t, lean)}
		var cursors [][2]*Cursor
		for range 40 {
			switch revision, compacted := stores[0].Revision(), max(stores[0].CompactRevision(), 1); random.IntN(5) {
			case 0:
				start := compacted + random.Int64N(revision-compacted+2)
				cursors = append(cursors, [2]*Cursor{stores[0].watch(start), stores[1].watch(start)})
			case 1:
				if revision > compacted {
					stores[0].compact()
					stores[1].compact()
				}
			case 2:
				for _, pair := range cursors {
					want, wantErr := revisionsOf(pair[0])
					if got, err := revisionsOf(pair[1]); !errors.Is(err, wantErr) || fmt.Sprint(got) != fmt.Sprint(want) {
						t.Fatalf("seed %d: got %v, %v; want %v, %v", seed, got, err, want, wantErr)
					}
				}
			default:
				revisions, keys, valueBytes := random.IntN(50), 1+random.IntN(7), random.IntN(200)
				stores[0].write(revisions, keys, valueBytes)
				stores[1].write(revisions, keys, valueBytes)
			}
		}
	}
}
