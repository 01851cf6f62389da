package recipes

import (
	"context"
	"strings"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// mayWaitInCreation reports whether the request that creates w may also wait for its turn, which saves a request.
func (w *waiter) mayWaitInCreation() bool {
	s := w.session
	switch {
	case s.options.Notify != nil, s.options.Warn != nil: // they must be called before w waits
		return false
	case len(s.store.inFlight) >= maxRequests/2: // a busy session needs the rest for requests that do not wait
		return false
	case s.store.canHedge(): // a creation cannot be hedged, and the wait would hide a silent member
		return false
	}
	return w.hasTurns()
}

// hasTurns reports whether the store can answer a transaction at the moment when w is first: coord.v1.Turns. That takes
// two messages, while a watch takes five more.
func (w *waiter) hasTurns() bool {
	return w.queue.isPlain() && reportsTurns(w.session)
}

// reportsTurns reports whether the session should call coord.v1.Turns. A new session that can hedge the call tries it before
// it knows the store, because its watch could be at a silent member. etcd refuses the call, and nothing else happens.
func reportsTurns(s *Session) bool {
	mayBeCoordd := !s.store.isKnown.Load() && s.store.canHedge()
	return s.store.isDirect() && (s.store.isCoordd.Load() || mayBeCoordd)
}

// usesTurnAsHint reports whether a lock in both layouts should wait for its turn in our own queue, because that
// wait takes fewer messages than a watch, and can be hedged. The turn grants nothing: a key in etcd's queue may be ahead.
func (w *waiter) usesTurnAsHint(ahead *predecessor) bool {
	return w.outlivesMirror && reportsTurns(w.session) && strings.HasPrefix(ahead.key, w.queue.ownPrefix())
}

// awaitTurn waits for one try until w is first in our own queue. It returns nil if no turn came, for whatever reason.
//
// A silent member would hold up everybody behind w, and looks just like a long wait. So the request, which writes
// nothing, is hedged. Its copies wait too, so there are only enough to get past a minority of silent members.
func (w *waiter) awaitTurn(ctx context.Context) *pb.ResponseHeader {
	ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(ctx), w.session.store.timeout())
	defer cancel()

	var waiting atomic.Int32 // a call that has failed, as during an election, makes room for another one
	maxCopies := min(txn.Endpoints(w.session.client)/2, maxTurnCopies)
	another := func() bool { return int(waiting.Load()) <= maxCopies }
	told, _ := hedge(ctx, w.session.store, another, func(ctx context.Context, _ bool) (reply, error) { // the caller reads after an error
		waiting.Add(1)
		defer waiting.Add(-1)
		return w.untilTurn(ctx, txn.Txn{If: []clientv3.Cmp{w.guard()}})
	})
	return told.turn
}

// maxTurnCopies is the number of members that a cluster of five can lose.
const maxTurnCopies = 2

// untilTurn is the committer of a waiter that hasTurns. If the transaction succeeds, the answer comes when w is first in
// its queue, or without a turn shortly before the try ends: the member may never hear of the release. A longer wait
// continues with a watch, whose stream the session checks.
//
// A turn needs no further read. It reports a revision at which the queue had w's key and no older one, and an older key
// cannot appear later.
func (w *waiter) untilTurn(ctx context.Context, t txn.Txn) (reply, error) {
	var written txnRecorder
	client, maxWait := w.session.client, w.session.store.timeout()*3/4
	_, _ = t.Commit(ctx, clientv3.NewKVFromKVClient(&written, client))
	answer, err := coordv1.NewTurnsClient(client.ActiveConnection()).Enter(ctx, &coordv1.EnterRequest{
		Txn: written.txn, Queue: []byte(w.queue.ownPrefix()), Key: []byte(w.key), WaitMs: uint32(maxWait.Milliseconds()),
	}, written.options...)
	if status.Code(err) == codes.Unimplemented { // the program of this member changes, from or to another one
		w.session.store.isCoordd.Store(false)
		return w.commit(ctx, t)
	}
	return reply{(*clientv3.TxnResponse)(answer.GetTxn()), answer.GetTurn()}, clientv3.ContextError(ctx, err)
}

// txnRecorder is a KVClient that only keeps the transaction which it is to send: clientv3 converts its operations in no
// other way.
type txnRecorder struct {
	pb.KVClient // nil: no other method is called
	txn         *pb.TxnRequest
	options     []grpc.CallOption
}

// Txn keeps the request.
func (r *txnRecorder) Txn(_ context.Context, txn *pb.TxnRequest, options ...grpc.CallOption) (*pb.TxnResponse, error) {
	r.txn, r.options = txn, options
	return &pb.TxnResponse{}, nil
}
