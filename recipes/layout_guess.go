package recipes

import (
	"context"
	"errors"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// By default, a Mutex has a key in etcd's layout if its user may write that key. InPermittedLayout finds that out with a
// request that is denied, and the warning about other kinds needs a read. To save both, a session guesses that a lock has the
// layout of the one before, and enters the queue with one request, which also has the reads for the warning.
//
// Safety does not depend on the guess, because the store checks it with each request:
//
//   - LayoutBoth is right whenever the store permits the request.
//   - LayoutOwn is sent as a call of coord.v1.Fallbacks, which is answered only if the user may not write the key in etcd's
//     layout. coordd/internal/api/rpc/fallback.go has the argument. A store or proxy without that service refuses the call.
//
// Each try of the request is such a call. So a try that finds the key of an earlier one, whose reply was lost, has checked
// the permission again. After a refusal, the attempt is abandoned with whatever it may have written, and a new one begins in
// InPermittedLayout. A refusal never chooses a layout itself: the user may only lack the permission for the warning's reads.
//
// The fast path of an election guesses in the same way whether its user may write the leader key.

// guessPause is how long a session does not guess after a wrong guess. So guesses waste few requests if its names have
// different permissions, or if the members have not been upgraded yet.
const guessPause = time.Minute

// layoutGuess is what a session remembers of its locks and elections.
type layoutGuess struct {
	mu          sync.Mutex
	last        *Layout // nil before the first lock
	pausedUntil time.Time
}

// next returns the layout to try first, if there is one.
func (g *layoutGuess) next(now time.Time) (_ Layout, ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.last == nil || now.Before(g.pausedUntil) {
		return 0, false
	}
	return *g.last, true
}

func (g *layoutGuess) remember(layout Layout) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.last = &layout
}

func (g *layoutGuess) pause(now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.pausedUntil = now.Add(guessPause)
}

// likelyLayout returns the session's guess, if it has one that its store can check.
func likelyLayout(s *Session) (_ Layout, ok bool) {
	layout, ok := stateOf[layoutGuess](s).next(time.Now())
	canBeChecked := layout == LayoutBoth || mayCommitFallbacks(s)
	return layout, ok && canBeChecked
}

// inLikelyLayout is inPermittedLayout, but it tries the session's guess first.
func (l *lock) inLikelyLayout(enter func(in *lock) error) error {
	guess := stateOf[layoutGuess](l.session)
	if layout, ok := likelyLayout(l.session); ok {
		guessed := l.in(layout)
		guessed.isGuess = true
		if err := enter(guessed); !isWrongGuess(err) {
			return err
		}
		guess.pause(time.Now())
	}

	return l.inPermittedLayout(func(layout Layout) error {
		err := enter(l.in(layout))
		if err == nil || errors.Is(err, ErrLocked) {
			guess.remember(layout)
		}
		return err
	})
}

// mayCommitFallbacks reports whether it is worth calling coord.v1.Fallbacks. A new session may not know its store yet.
func mayCommitFallbacks(s *Session) bool {
	return s.store.isDirect() && (s.store.isCoordd.Load() || !s.store.isKnown.Load())
}

// isWrongGuess reports whether the store has refused a request that it might accept without the guess.
func isWrongGuess(err error) bool {
	kind := storeerr.KindOf(err)
	return kind == storeerr.Denied || kind == storeerr.Rejected || kind == storeerr.Unsupported
}

// committer returns e.commit or, unless deniedKey is "", a committer that needs the user to be denied that key.
func (e *entry) committer(deniedKey string) committer {
	if deniedKey == "" {
		return e.commit
	}
	return func(ctx context.Context, t txn.Txn) (reply, error) {
		client := e.session.client
		fallbacks := fallbackKV{service: coordv1.NewFallbacksClient(client.ActiveConnection()), deniedKey: deniedKey}
		return e.commitThrough(ctx, clientv3.NewKVFromKVClient(fallbacks, client), t)
	}
}

// fallbackKV is a KVClient that sends transactions to coord.v1.Fallbacks.
type fallbackKV struct {
	pb.KVClient // nil: no other method is called
	service     coordv1.FallbacksClient
	deniedKey   string
}

// Txn commits the transaction if the user may not write deniedKey.
func (kv fallbackKV) Txn(ctx context.Context, txn *pb.TxnRequest, options ...grpc.CallOption) (*pb.TxnResponse, error) {
	return kv.service.Commit(ctx, &coordv1.FallbackRequest{Txn: txn, DeniedKey: []byte(kv.deniedKey)}, options...)
}
