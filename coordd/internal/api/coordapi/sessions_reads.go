package coordapi

import (
	"context"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/recipes"
)

// localReads is the KV service for one Acquire or Release. It answers reads from this member's state.
//
// That state is current once the member has applied a commit of the call, or a read index: it then has all writes from before
// the call, and never goes back. So each later read shows a moment within the call, in order, as if its answer had been slow.
// recipes must bear slow answers anyway: its writes compare what it has read, and the client times a grant from its own renewals.
//
// Until then, reads may be outdated. They can only prepare a commit, and the call gives no answer that rests on them:
//
//   - Acquire grants a lock whose key this call has created. That commit compares the epoch and the tombstone, and reads the queue.
//   - Release ends a hold. That commit compares the epoch and the hold's keys.
//   - For any other outcome, the call catches up and begins again.
//
// A denial is the one result of a read that no commit compares: it decides that a lock gets no key in etcd's layout. So only a
// current state may deny a read. Package rpc has the same rule for writes.
type localReads struct {
	pb.KVClient
	server *sessionsServer

	current   atomic.Bool
	lastWrite atomic.Int64 // revision of the call's last transaction whose conditions have held
}

// newLocalReads returns the KV service with the permissions of the caller of ctx, which is that of a long call.
func (s *sessionsServer) newLocalReads(ctx context.Context) *localReads {
	return &localReads{KVClient: pb.NewKVClient(s.ConnFor(rpc.CaughtUp(ctx))), server: s}
}

func (l *localReads) isCurrent() bool { return l.current.Load() }

// catchUp asks the leader for a read index, unless the state is current.
func (l *localReads) catchUp(ctx context.Context) error {
	if l.isCurrent() {
		return nil
	}

	ctx, cancel := l.server.whileServing(ctx, l.server.RequestTimeout)
	defer cancel()
	if err := l.server.ReadIndex(ctx); err != nil {
		return rpc.WithCause(ctx, err)
	}

	l.current.Store(true)
	return nil
}

// hasCreated reports whether a commit of this call has created the key of a hold, which may be nil.
func (l *localReads) hasCreated(hold *recipes.Hold) bool {
	return hold != nil && hold.Token().Revision() == l.lastWrite.Load()
}

// Range reads from this member's state.
func (l *localReads) Range(ctx context.Context, r *pb.RangeRequest, options ...grpc.CallOption) (*pb.RangeResponse, error) {
	return readLocally(ctx, l, func() (*pb.RangeResponse, error) { return l.KVClient.Range(ctx, r, options...) })
}

// Txn commits a transaction that writes, and answers any other from this member's state.
func (l *localReads) Txn(ctx context.Context, r *pb.TxnRequest, options ...grpc.CallOption) (*pb.TxnResponse, error) {
	send := func() (*pb.TxnResponse, error) { return l.KVClient.Txn(ctx, r, options...) }
	if kvcore.IsReadOnly(r) {
		return readLocally(ctx, l, send)
	}

	response, err := send()
	if err != nil {
		return nil, err
	}

	l.current.Store(true)
	if response.GetSucceeded() {
		l.lastWrite.Store(response.GetHeader().GetRevision())
	}
	return response, nil
}

// readLocally calls read. If that fails in a state that may be outdated, it catches up and calls read again.
func readLocally[R any](ctx context.Context, l *localReads, read func() (*R, error)) (*R, error) {
	wasCurrent := l.isCurrent()
	response, err := read()
	if err == nil || wasCurrent {
		return response, err
	}

	if err := l.catchUp(ctx); err != nil {
		return nil, rpc.WireError(err)
	}
	return read()
}
