package recipes

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/internal/txn"
	"github.com/coordd/coordd/recipes/internal/watch"
)

// waiter is an entry on its way through a queue, until it is first.
type waiter struct {
	*entry
	queue  waitQueue
	when   []clientv3.Cmp // conditions for entering
	puts   []clientv3.Op  // of all its keys; one transaction applies them, so the keys have the same create revision
	joined bool           // an attached session found the key of its lease in the queue
	waits  bool           // whether Notify was told so

	// For a guessed layout: see guess.go.
	deniedKey  string     // if it is not "", w may enter only if its user may not write this key
	otherKinds *kindQuery // if it is not nil, the creation includes its reads
}

// waitQueue is the keys that an entry waits for: a prefixQueue or an etcdQueue.
type waitQueue interface {
	// reads returns the reads for ahead.
	reads(e *entry) []clientv3.Op
	// ahead returns the entry directly ahead of e, or nil. resp begins with the answers to reads.
	ahead(ctx context.Context, e *entry, resp *clientv3.TxnResponse) (*predecessor, error)
	// free returns ErrLocked, or conditions under which a try enters the queue. Only ahead proves that it is first.
	free(ctx context.Context, e *entry) ([]clientv3.Cmp, error)
	// ownPrefix returns the prefix below which an entry waits for every older key.
	ownPrefix() string
}

// predecessor is the key in the queue that a waiter waits for.
type predecessor struct {
	key      string
	revision int64
	seen     int64 // a revision at which the key existed
	queued   int64 // number of keys in the queue then, 0 if unknown
}

func predecessorOf(kv *mvccpb.KeyValue, resp *clientv3.TxnResponse) *predecessor {
	return &predecessor{key: string(kv.Key), revision: kv.CreateRevision, seen: resp.Header.Revision}
}

// prefixQueue is all older keys with a prefix.
type prefixQueue string

func (l prefixQueue) reads(e *entry) []clientv3.Op {
	newest := append(clientv3.WithLastCreate(), clientv3.WithMaxCreateRev(max(e.revision-1, 0)), clientv3.WithKeysOnly())
	return []clientv3.Op{clientv3.OpGet(string(l), newest...)}
}

func (l prefixQueue) ahead(_ context.Context, e *entry, resp *clientv3.TxnResponse) (*predecessor, error) {
	if newest := txn.Key(resp, 0); newest != nil && !e.isOwn(newest) {
		return predecessorOf(newest, resp), nil
	}
	return nil, nil
}

func (l prefixQueue) free(context.Context, *entry) ([]clientv3.Cmp, error) {
	return []clientv3.Cmp{txn.Absent(string(l)).WithPrefix()}, nil
}

func (l prefixQueue) ownPrefix() string { return string(l) }

// isOwn reports whether the key belongs to e's own attempt, which another process may have begun.
func (e *entry) isOwn(kv *mvccpb.KeyValue) bool {
	return e.named && strings.Contains(string(kv.Key), e.attempt())
}

// enter is enqueue with the best committer for a lock. Call settle next.
func (w *waiter) enter(ctx context.Context, onlyIfFree bool) (*predecessor, error) {
	commit, s := w.commit, w.session
	// Notify and Warn must be called before w waits. And a request that waits counts toward maxRequests, which a busy
	// session needs for others. With several endpoints, a creation must not wait either: it cannot be hedged, and the
	// wait would hide a silent member.
	mayWait := s.options.Notify == nil && s.options.Warn == nil && len(s.store.inFlight) < maxRequests/2 && !s.store.canHedge()
	switch {
	case w.deniedKey != "":
		commit = w.commitAsFallback
	case !onlyIfFree && w.hasTurns() && mayWait:
		commit = w.untilTurn
	}
	return w.enqueue(ctx, onlyIfFree, commit)
}

// enqueue enters the queue and returns the entry directly ahead, nil if there is none. With onlyIfFree it enters only
// an empty queue and returns ErrLocked otherwise.
func (w *waiter) enqueue(ctx context.Context, onlyIfFree bool, commit committer) (ahead *predecessor, err error) {
	if w.revision != 0 { // find has seen it in the queue
		if ahead, err = w.ahead(ctx); ahead != nil && onlyIfFree {
			return nil, ErrLocked
		}
		return ahead, err
	}
	_, plain := w.queue.(prefixQueue)
	for {
		t := txn.Txn{If: w.when, Then: slices.Concat(w.queue.reads(w.entry), w.puts, w.otherKinds.ops())}
		if onlyIfFree {
			if t.If, err = w.queue.free(ctx, w.entry); err != nil {
				return nil, err
			}
		}
		switch created, err := w.create(ctx, t, commit); {
		case err != nil:
			return nil, err
		case w.revision != 0:
			w.otherKinds.takeAnswers(created.TxnResponse)
			if ahead, err = w.aheadAtEntry(ctx, created); ahead != nil && onlyIfFree {
				return nil, ErrLocked // a named attempt waits already, or a key in etcd's layout came after the read of free
			}
			return ahead, err
		case onlyIfFree && plain:
			return nil, ErrLocked
		case onlyIfFree: // another entry came after the read of free: try again
		case w.session.kind.servesOneCall() && w.mirror != "":
			// An earlier hold of this lease lost only its key in etcd's layout. Delete its other key.
			if _, err := w.session.store.commit(ctx, txn.When(txn.Absent(w.key), txn.DeletePrefixes(w.mirror)...)); err != nil {
				return nil, err
			}
		default:
			return nil, w.lost()
		}
	}
}

// aheadAtEntry returns the entry that w waits for when it has entered the queue. It uses what the creation has read.
func (w *waiter) aheadAtEntry(ctx context.Context, created reply) (*predecessor, error) {
	switch {
	case !created.Succeeded: // the key was there
		w.joined = w.session.kind.servesOneCall()
		return w.ahead(ctx)
	case created.turn != nil:
		w.lastHeader.Store(created.turn)
		return nil, nil
	}
	ahead, err := w.queue.ahead(ctx, w.entry, created.TxnResponse)
	if ahead == nil {
		return nil, err
	}

	// The count of a read is that of all keys, whatever the limit.
	if _, plain := w.queue.(prefixQueue); plain {
		ahead.queued = created.Responses[0].GetResponseRange().GetCount()
	} else if w.outlivesMirror { // it needs no watch of its mirror, so only the queue of recipes counts
		ahead.queued = created.Responses[1].GetResponseRange().GetCount()
	}
	return ahead, err
}

// ahead reads which entry w waits for. If w has left the queue, the error is a *LostError.
func (w *waiter) ahead(ctx context.Context) (*predecessor, error) {
	resp, err := w.read(ctx, w.queue.reads(w.entry)...)
	if err != nil {
		return nil, err
	}
	return w.queue.ahead(ctx, w.entry, resp)
}

// settle waits until w is first. After an error, it abandons w. ctx ends with caller and with w.
func (w *waiter) settle(caller, ctx context.Context, ahead *predecessor, err error) error {
	if err == nil || errors.Is(err, ErrLocked) {
		w.warn(ctx, w.otherKinds)
	}
	if err == nil && ahead != nil {
		w.notifyWaiting()
		err = w.wait(ctx, ahead)
	}
	if err == nil && !w.session.kind.servesOneCall() {
		w.watchOwn(w.revision, ownWatchDelay)
	}
	if err == nil {
		err = w.session.Valid()
	}
	if err == nil {
		err = context.Cause(ctx) // the caller has given up
	}
	if err != nil {
		return w.failed(w.giveUp(caller, err))
	}
	return nil
}

// wait returns nil when w is first in the queue. It watches only the entry directly ahead, so a release wakes one
// waiter.
func (w *waiter) wait(ctx context.Context, ahead *predecessor) (err error) {
	switch {
	case w.hasTurns():
		if turn := w.awaitTurn(ctx); turn != nil {
			w.lastHeader.Store(turn)
			return nil
		}
		ahead, err = w.ahead(ctx)
	case w.usesTurnAsHint(ahead):
		w.awaitTurn(ctx)
		ahead, err = w.ahead(ctx)
	}
	for ahead != nil && err == nil {
		if err := w.awaitGone(ctx, *ahead); err != nil {
			return err
		}
		ahead, err = w.ahead(ctx)
	}
	return err
}

// hasTurns reports whether the store can answer a transaction at the moment when w is first: coord.v1.Turns. That takes
// two messages, while a watch takes five more.
func (w *waiter) hasTurns() bool {
	_, plain := w.queue.(prefixQueue)
	return plain && reportsTurns(w.session)
}

// reportsTurns reports whether the session should call coord.v1.Turns. A new session that can hedge the call tries it before
// it knows the store, because its watch could be at a silent member. etcd refuses the call, and nothing else happens.
func reportsTurns(s *Session) bool {
	return s.store.isDirect() && (s.store.isCoordd.Load() || (!s.store.isKnown.Load() && s.store.canHedge()))
}

// usesTurnAsHint reports whether a lock in both layouts should wait for its turn in the queue of recipes, because that
// wait takes fewer messages than a watch, and can be hedged. The turn grants nothing: a key in etcd's queue may be ahead.
func (w *waiter) usesTurnAsHint(ahead *predecessor) bool {
	return w.outlivesMirror && reportsTurns(w.session) && strings.HasPrefix(ahead.key, w.queue.ownPrefix())
}

// awaitTurn waits for one try until w is first in the queue of recipes. It returns nil if no turn came, for whatever reason.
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

// awaitGone waits until p may be gone. That is a hint: the caller must read again.
func (w *waiter) awaitGone(ctx context.Context, p predecessor) error {
	from, to := w.watchRange(p)
	opts, coordd := []clientv3.OpOption{clientv3.WithRange(to), clientv3.WithFilterPut()}, w.session.store.isCoordd.Load()
	if coordd {
		opts = append(opts, clientv3.WithRev(p.seen+1))
	}
	for resp := range w.session.watches.Await(ctx, from, opts...) {
		// If the revisions are equal, p existed when the watch began.
		if resp.Err() == nil && resp.Created && !coordd && resp.Header.Revision != p.seen {
			now, err := w.read(ctx, clientv3.OpGet(p.key, clientv3.WithKeysOnly()))
			if err != nil || txn.Key(now, 0).GetCreateRevision() != p.revision {
				return err
			}
		}
		if news := watch.After(p.seen, resp.Events); watch.Mentions(news, p.key) || watch.Mentions(news, w.key) {
			return nil
		}
	}
	return txn.Pause(ctx, w.session.client, watch.RetryDelay)
}

const (
	shortQueue    = 32              // bounds how many unrelated keys a waiter watches
	maxWatchDelay = 5 * time.Second // bounds how late a waiter in a longer queue watches its own key
)

// watchRange returns the range in which to watch p. If possible, it covers w's key too, so that the events of both
// arrive in order: the time begins each attempt's name, so few keys are between the two, and never more than the queue
// had. Otherwise to is "", and w's key gets a watch of its own. In a long queue that would double the cost of waiting, so
// the longer the queue, the later it begins. The waiter sees the loss of its position at the latest when p is gone.
func (w *waiter) watchRange(p predecessor) (from, to string) {
	switch {
	case p.queued > shortQueue:
		w.watchOwn(0, min(time.Duration(p.queued)*ownWatchDelay, maxWatchDelay))
	case p.queued == 0 || w.inEtcdLayout() || !strings.HasPrefix(p.key, strings.TrimSuffix(w.key, w.attempt())):
		w.watchOwn(w.revision, ownWatchDelay)
	default:
		return min(p.key, w.key), max(p.key, w.key) + "\x00"
	}
	return p.key, ""
}
