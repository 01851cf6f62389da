package kvcore

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/backend"
)

// openEager returns a store in memory that keeps no flushed records in its tail.
func openEager(t *testing.T, eagerBytes int) *Store {
	t.Helper()
	s, err := Open(backend.NewMemory(), Options{EagerBytes: eagerBytes})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

func flushOrFail(t *testing.T, s *Store) {
	t.Helper()
	if _, err := s.Flush(); err != nil {
		t.Fatal(err)
	}
}

// largeOperation returns an operation on a few keys with large values.
func largeOperation(r *rand.Rand, depth int) *pb.RequestOp {
	key := []byte{'a' + byte(r.IntN(6))}
	switch r.IntN(7 - depth) { // transactions nest twice
	case 0, 1:
		put := &pb.PutRequest{Key: key, Value: bytes.Repeat([]byte{byte(r.Int())}, r.IntN(2*valuePiece)), PrevKv: true}
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}
	case 2:
		del := &pb.DeleteRangeRequest{Key: key, RangeEnd: []byte{key[0] + 2}, PrevKv: true}
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: del}}
	case 3, 4:
		get := &pb.RangeRequest{Key: key, RangeEnd: []byte{0}, Limit: r.Int64N(4), SortTarget: pb.RangeRequest_SortTarget(r.IntN(5))}
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: get}}
	}
	txn := &pb.TxnRequest{}
	for range 4 {
		txn.Success = append(txn.Success, largeOperation(r, depth+1))
	}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: txn}}
}

// A response that is loaded after many later writes is the same as one that was made at once. So is the chain: members
// with other options, or of earlier releases, compare theirs with it.
func TestPendingResponsesEqualEagerOnes(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	eager, late := openEager(t, 0), openEager(t, 1)
	var got, want []Result
	for index := uint64(1); index <= 100; index++ {
		var requests []proto.Message
		for range 3 {
			if request := requestOf(largeOperation(r, 0)); IsChange(request) {
				requests = append(requests, request)
			}
		}
		got, want = append(got, late.Apply(index, 1, requests)...), append(want, eager.Apply(index, 1, requests)...)
		if late.LastLink() != eager.LastLink() {
			t.Fatalf("the chains differ at entry %d", index)
		}
		if r.IntN(2) == 0 {
			flushOrFail(t, late)
		}
	}
	pendings := 0
	for i, result := range got {
		if p, ok := result.Response.(*Pending); ok {
			pendings++
			if size := proto.Size(p.Message); size > 4*valuePiece {
				t.Errorf("request %d keeps %d bytes while it is pending", i, size)
			}
			full := errors.New("no memory")
			if _, err := p.Load(ReadOptions{Budget: NewBudget(func(int) error { return full })}); err != nil && !errors.Is(err, full) {
				t.Errorf("request %d: Load without memory returned %v", i, err)
			}
			result.Response, result.Err = p.Load(ReadOptions{})
		}
		if result.Err != nil || !proto.Equal(result.Response, want[i].Response) {
			t.Errorf("request %d: the responses differ; error %v", i, result.Err)
		}
	}
	if pendings < len(got)/10 || pendings == len(got) {
		t.Errorf("%d of %d responses were pending", pendings, len(got))
	}
}

func TestCompactedResponseIsLost(t *testing.T) {
	s := openEager(t, 1)
	s.Apply(1, 1, []proto.Message{&pb.PutRequest{Key: []byte("k"), Value: make([]byte, valuePiece)}})
	flushOrFail(t, s)
	results := s.Apply(2, 1, []proto.Message{&pb.PutRequest{Key: []byte("k"), PrevKv: true}, &pb.CompactionRequest{Revision: 3}})
	for more := true; more; {
		_, more = s.CompactStep(100)
		flushOrFail(t, s)
	}
	if response, err := results[0].Response.(*Pending).Load(ReadOptions{}); !errors.Is(err, ErrResponseLost) {
		t.Errorf("Load returned %v, %v; want ErrResponseLost", response, err)
	}
}

// A cursor asks before it copies a large event, and loses nothing if there is no memory.
func TestCursorWithoutMemoryStays(t *testing.T) {
	s := openEager(t, 0)
	s.Apply(1, 1, []proto.Message{&pb.PutRequest{Key: []byte("k")}, &pb.PutRequest{Key: []byte("k"), Value: make([]byte, valuePiece)}})
	flushOrFail(t, s)
	for _, end := range []string{"", "l"} {
		c := s.Watch(WatchOptions{Key: []byte("k"), RangeEnd: []byte(end), StartRevision: 2}, func() {})
		full := errors.New("no memory")
		if events, _, err := c.NextWithin(1<<20, NewBudget(func(int) error { return full })); len(events) > 0 || !errors.Is(err, full) {
			t.Errorf("end %q: without memory, got %d events and %v", end, len(events), err)
		}
		if events, _, err := c.Next(1 << 20); len(events) != 2 || err != nil {
			t.Errorf("end %q: got %d events and %v, want both", end, len(events), err)
		}
	}
}
