package recipes

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/hedging"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// A recipe reaches the store in one of three ways:
//
//	requester.read    reads in one snapshot
//	requester.commit  sends a transaction that is safe to repeat
//	entry.create      puts the keys of an attempt, which must know how many of its requests are unanswered
//
// All three repeat their request until it is answered. One round of that loop is a try, which has a timeout. While its member
// is silent, a try of read or commit sends copies to other members; one of create gives up early instead.
//
// A step that must read and decide again in each try passes a function to
// requester.repeat, and calls send and get in it.

const (
	// maxRequests bounds how many requests of a session are in flight. Thousands of goroutines may call at the same moment.
	// If all of them ran at once, a renewal would wait for each of them at every step, from the timer to the reply.
	maxRequests = 100

	maxTryTime     = 5 * time.Second
	oneCallTryTime = time.Hour // the caller has a limit of its own
)

// requester sends the requests of a session. It is safe for concurrent use.
type requester struct {
	session  *Session
	inFlight localTurns // has a value for each try; renewals do not count, and for releases see removalBound
	budget   retryBudget

	// translatesKeys says that the client's KV is not etcd's plain one, and so may translate keys, as for a namespace.
	translatesKeys bool

	// isCoordd says that the store is coordd, as the header of each keepalive stream tells. coordd starts a watch at a past
	// revision at once, and reports turns. On etcd such a watch waits until the store catches it up, up to 100 ms. So there a
	// watch starts at the present, and a read follows it. That works on coordd too.
	isCoordd atomic.Bool
	isKnown  atomic.Bool // such a header has arrived
}

// read performs reads in one snapshot.
func (r *requester) read(ctx context.Context, reads ...clientv3.Op) (*clientv3.TxnResponse, error) {
	return r.commit(ctx, txn.Txn{Then: reads})
}

// commit sends a transaction that is safe to repeat, until it is answered.
func (r *requester) commit(ctx context.Context, t txn.Txn) (resp *clientv3.TxnResponse, err error) {
	if s := r.session; s.kind.servesOneCall() && s.lease == clientv3.NoLease { // it holds nothing that a late copy could harm
		resp, _, err = txn.Hedged(s.client)(ctx, t)
		return resp, err
	}

	err = r.repeat(ctx, func(ctx context.Context) (err error) {
		resp, _, err = r.send(ctx, t)
		return err
	})
	return resp, err
}

// send is one try of commit. copied reports that more than one member has got the transaction.
func (r *requester) send(ctx context.Context, t txn.Txn) (resp *clientv3.TxnResponse, copied bool, err error) {
	isFree := t.OnlyReads() // the first copy of a read costs the store little
	mayCopy := func() bool {
		allowed := t.Urgent || isFree || r.budget.spend()
		isFree = false
		return allowed
	}

	var copies atomic.Int32
	resp, err = hedge(ctx, r, mayCopy, func(ctx context.Context, _ bool) (*clientv3.TxnResponse, error) {
		copies.Add(1)
		return t.Commit(ctx, r.session.client)
	})
	return resp, copies.Load() > 1, err
}

// get is one try of a range request. It is hedged too, because with as many requests in a step as endpoints, each try of the
// step would reach the member that hangs.
func (r *requester) get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	return hedge(ctx, r, always, func(ctx context.Context, _ bool) (*clientv3.GetResponse, error) {
		return r.session.client.Get(ctx, key, opts...)
	})
}

// repeat tries a step until it is answered, is refused permanently or finds ownership lost, or until ctx ends. The step must be
// safe to repeat.
func (r *requester) repeat(ctx context.Context, step func(context.Context) error) error {
	return r.repeatWithin(ctx, r.inFlight, step)
}

// repeatWithin is repeat, whose tries count against the given bound.
func (r *requester) repeatWithin(ctx context.Context, inFlight localTurns, step func(context.Context) error) error {
	s := r.session
	if s.kind.servesOneCall() {
		err := step(ctx)
		if errors.Is(err, context.Canceled) && ctx.Err() != nil {
			return context.Cause(ctx) // such as the loss of the entry
		}
		return err
	}

	var backoff time.Duration
	for {
		err := r.tryWithin(ctx, inFlight, step)
		if storeerr.Is(err, rpctypes.ErrLeaseNotFound) {
			s.end(ErrLeaseGone)
			return context.Cause(s.ctx)
		}
		if err == nil || storeerr.IsPermanent(err) || isDefinite(err) {
			return err
		}
		if storeerr.Is(err, rpctypes.ErrCompacted) { // only the caller can choose a later revision
			return err
		}

		backoff = nextBackoff(backoff, err)
		if err := r.pauseAfter(ctx, backoff, err); err != nil {
			return err
		}
		if backoff > minBackoff && !isTransientRefusal(err) {
			r.skipSilentMember(ctx)
		}
	}
}

// repeatWhileAway is repeat for a step that does not depend on the session's lease, as when the session opens or closes. It
// returns every answer of the store, and never ends the session.
func (r *requester) repeatWhileAway(ctx context.Context, step func(context.Context) error) error {
	var backoff time.Duration
	for {
		err := r.try(ctx, step)
		if !storeerr.IsTransient(err) {
			return err
		}

		backoff = nextBackoff(backoff, err)
		if err := r.pauseAfter(ctx, backoff, err); err != nil {
			return err
		}
	}
}

// persistent returns txn.Hedged within repeatWhileAway, for code that also works without a session.
func (r *requester) persistent() txn.Sender {
	send := txn.Hedged(r.session.client)
	if r.session.kind.servesOneCall() {
		return send
	}

	return func(ctx context.Context, t txn.Txn) (resp *clientv3.TxnResponse, repeated bool, err error) {
		err = r.repeatWhileAway(ctx, func(ctx context.Context) (err error) {
			var copied bool
			resp, copied, err = send(ctx, t)
			wasCutOff := storeerr.IsTransient(err) && storeerr.MayHaveApplied(err)
			repeated = repeated || copied || wasCutOff
			return err
		})
		return resp, repeated, err
	}
}

// try runs a step once. A member without a leader refuses it at once, so that the next try can go to another one.
func (r *requester) try(ctx context.Context, step func(context.Context) error) error {
	return r.tryWithin(ctx, r.inFlight, step)
}

// tryWithin is try, which counts against the given bound. The timeout begins when the bound has room.
func (r *requester) tryWithin(ctx context.Context, inFlight localTurns, step func(context.Context) error) error {
	select {
	case inFlight <- struct{}{}:
		defer inFlight.release()
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	ctx, cancel := context.WithTimeout(ctx, r.timeout())
	defer cancel()

	// This is clientv3.WithRequireLeader, without its copy of the metadata.
	return step(metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader))
}

// pauseAfter waits after a try that has failed. If ctx ends before, the error also says why a member has refused that try.
func (r *requester) pauseAfter(ctx context.Context, d time.Duration, failed error) error {
	err := txn.Pause(ctx, r.session.client, d)
	isLate := errors.Is(err, context.DeadlineExceeded)
	switch {
	case err == nil:
		return nil
	case isLate && storeerr.Is(failed, rpctypes.ErrAuthFailed):
		return fmt.Errorf("%w while waiting for a new password: %w", err, rpctypes.ErrAuthFailed)
	case isLate && errors.Is(failed, storeerr.ErrNoUsers):
		return fmt.Errorf("%w: %w", err, failed)
	case isTransientRefusal(failed):
		return fmt.Errorf("%w (last answer: %v)", err, failed)
	}
	return err
}

// skipSilentMember lets the next request go to the endpoint after one that does not answer. In a client of clientv3.New,
// all requests take turns at the endpoints, and renewals have the same period as tries. So without this, each try of a
// request can reach the same member.
func (r *requester) skipSilentMember(ctx context.Context) {
	if !r.canHedge() {
		return
	}

	client := r.session.client
	for range client.Endpoints() {
		probe, cancel := context.WithTimeout(ctx, r.hedgeDelay())
		_, err := client.Get(probe, EpochKey, clientv3.WithCountOnly())
		cancel()
		if err != nil {
			return
		}
	}
}

// hedge calls send, and again after each hedgeDelay without an answer, if mayCopy allows it. It returns the first answer.
func hedge[T any](ctx context.Context, r *requester, mayCopy func() bool, send func(ctx context.Context, first bool) (T, error)) (T, error) {
	if !r.canHedge() {
		return send(ctx, true)
	}
	return hedging.Race(ctx, r.hedgeDelay(), r.hedgeDelay(), mayCopy, send)
}

// always lets hedge send any number of copies. Renewals and the steps that finish work have no time to lose.
func always() bool { return true }

// timeout limits one try, so that the next one can leave a silent member.
func (r *requester) timeout() time.Duration {
	if r.session.kind.servesOneCall() {
		return oneCallTryTime
	}
	return min(r.session.validity()/3, maxTryTime)
}

// hedgeDelay is the time between two copies of a request. At least six fit into a try.
func (r *requester) hedgeDelay() time.Duration { return min(r.session.validity()/20, hedging.MaxDelay) }

// canHedge reports whether a request that is sent again can reach another member.
func (r *requester) canHedge() bool {
	return !r.session.kind.servesOneCall() && txn.Endpoints(r.session.client) > 1
}

// isDirect reports whether the session may call the store's services itself. They do not know keys that the client's KV
// translates, and a client without a connection is coordd's own.
func (r *requester) isDirect() bool {
	return !r.session.kind.servesOneCall() && !r.translatesKeys && r.session.client.ActiveConnection() != nil
}

// isConnected reports whether the client has a connection to a member, or needs none.
func (r *requester) isConnected() bool {
	conn := r.session.client.ActiveConnection()
	return conn == nil || conn.GetState() == connectivity.Ready
}
