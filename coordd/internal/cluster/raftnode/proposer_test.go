package raftnode

import (
	"errors"
	"testing"
	"time"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
)

// The first applied entry of a term ends no proposals of that term; the first one of a later
// term does.
func TestOnlyEarlierTermsAreGivenUp(t *testing.T) {
	p := newProposals(DefaultMemory().Waiting)
	c := &request{ctx: t.Context(), encoded: make([]byte, headerBytes+1), result: make(chan kvcore.Result, 1)}
	if err := p.add(c); err != nil {
		t.Fatal(err)
	}
	if b, _ := p.next(5, time.Unix(1, 0), time.Unix(1, 0)); b == nil {
		t.Fatal("next returns no batch for a waiting request")
	}
	p.abandon(5)
	select {
	case r := <-c.result:
		t.Fatalf("the request was given up in its own term: %v", r.Err)
	default:
	}
	p.abandon(6)
	select {
	case r := <-c.result:
		if !errors.Is(r.Err, ErrLeaderChanged) {
			t.Errorf("the request was given up with %v, want ErrLeaderChanged", r.Err)
		}
	default:
		t.Error("the request was not given up in the next term")
	}
}

// Each process counts its batches from 1. The entry of another process with the same number must not answer a request.
func TestEntryOfAnotherProcessIsNoAnswer(t *testing.T) {
	p := newProposals(DefaultMemory().Waiting)
	if err := p.add(&request{ctx: t.Context(), encoded: make([]byte, headerBytes+1)}); err != nil {
		t.Fatal(err)
	}
	own, _ := p.next(5, time.Unix(1, 0), time.Unix(1, 0))
	if p.remove(coordpb.Header{Origin: p.origin + 1, Sequence: own.sequence}) != nil {
		t.Error("the entry of another process is taken for the batch")
	}
	if p.remove(coordpb.Header{Origin: p.origin, Sequence: own.sequence}) != own {
		t.Error("the entry of this process does not find its batch")
	}
}

// A follower must not send proposals to a leader without a connection. They would be lost, and
// their callers would wait for the request timeout.
func TestProposalWaitsForTheConnection(t *testing.T) {
	n, out := newVoter(t)
	follow(t, n, 2, 2)
	if err := n.enqueue(n.newRequest(t.Context(), &pb.PutRequest{Key: []byte("k")})); err != nil {
		t.Fatal(err)
	}
	n.turn()
	if sent := out.count(raftpb.MsgProp, 2); sent != 0 {
		t.Fatalf("%d proposals sent without a connection", sent)
	}
	out.since = time.Unix(1, 0)
	n.turn()
	if sent := out.count(raftpb.MsgProp, 2); sent != 1 {
		t.Errorf("%d proposals sent with a connection, want 1", sent)
	}
}

// A store that a member receives may contain its own proposals. Then no entry brings their outcome, and their callers
// must not wait for the request timeout.
func TestProposalWithinAReceivedStoreEnds(t *testing.T) {
	n, out := newVoter(t)
	out.since = time.Unix(1, 0)
	follow(t, n, 2, 2)
	c := n.newRequest(t.Context(), &pb.PutRequest{Key: []byte("k")})
	if err := n.enqueue(c); err != nil {
		t.Fatal(err)
	}
	n.turn()
	n.stepSnapshot(&raftpb.Message{Type: raftpb.MsgSnap.Enum(), From: new(uint64(2)), To: new(uint64(1)), Term: new(uint64(2)),
		Snapshot: &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{
			Index: new(uint64(9)), Term: new(uint64(2)), ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 3}},
		}},
	})
	n.turn()
	select {
	case r := <-c.result:
		if !errors.Is(r.Err, ErrLeaderChanged) {
			t.Errorf("the request ended with %v, want ErrLeaderChanged", r.Err)
		}
	default:
		t.Error("the request still waits for its entry")
	}
}

// A lease can be granted while large values take all memory for waiting requests.
func TestSmallRequestPassesFullQueue(t *testing.T) {
	const memory = 1 << 20
	p := newProposals(memory)
	for _, step := range []struct {
		size int
		want error
	}{{2 * memory, nil}, {smallCommand + 1, ErrTooManyRequests}, {smallCommand, nil}} {
		if err := p.add(&request{ctx: t.Context(), encoded: make([]byte, headerBytes+step.size)}); !errors.Is(err, step.want) {
			t.Errorf("a command of %d bytes got %v, want %v", step.size, err, step.want)
		}
	}
}
