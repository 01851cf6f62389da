package recipes

import (
	"context"
	"fmt"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// A lock, a semaphore and an election of one name do not exclude each other, because programs may nest them. More often
// such a mix is a mistake, so the caller that comes second is warned.

// warn tells SessionOptions.Warn where the caller disagrees with the store. It is called after the caller has written
// its key, or has found that of another: of two callers that start at the same moment, at least one sees the other.
// kinds is the query that this write has included, or nil.
func (o *object) warn(ctx context.Context, kinds *kindQuery) {
	s := o.session
	if s.options.Warn == nil {
		return
	}
	for _, warning := range o.readDisagreements(ctx, kinds) {
		warnOnce(s, warning)
	}
}

// toldWarnings has the text of each error that SessionOptions.Warn has heard.
type toldWarnings struct{ sync.Map }

// warnOnce passes a warning to SessionOptions.Warn, unless the session has done so before.
func warnOnce(s *Session, warning error) {
	if s.options.Warn == nil {
		return
	}
	if _, told := stateOf[toldWarnings](s).LoadOrStore(warning.Error(), true); !told {
		s.options.Warn(warning)
	}
}

// readDisagreements returns the warnings for an acquisition. It returns none for keys that it cannot read: a warning
// is not worth a failure.
func (o *object) readDisagreements(ctx context.Context, kinds *kindQuery) (warnings []error) {
	if o.limit > 0 {
		if stored, err := o.readLimit(ctx); err == nil && stored != o.limit {
			warnings = append(warnings, fmt.Errorf("%w, for %q", o.compareLimit(stored), o.name()))
		}
	}
	for _, kind := range o.readOtherKindsInUse(ctx, kinds) {
		warnings = append(warnings, fmt.Errorf("%w: the %s %q may run beside the %s of that name", ErrKindDiffers, o.what, o.name(), kind))
	}
	return warnings
}

// compareLimit returns ErrLimitDiffers if the caller expects another limit than the stored one.
func (o *object) compareLimit(stored int64) error {
	if o.limit == 0 || o.limit == stored {
		return nil
	}
	return fmt.Errorf("%w: %d, not %d", ErrLimitDiffers, stored, o.limit)
}

// kindQuery finds the other kinds as which somebody holds a name.
type kindQuery struct {
	kinds   []string
	reads   []clientv3.Op    // one for each kind
	answers []*pb.ResponseOp // to reads; nil until a transaction has made them
}

// otherKinds returns the query for the name of o, or nil if no other kind can have that name.
func (o *object) otherKinds() *kindQuery {
	const others = 2
	q := &kindQuery{kinds: make([]string, 0, others), reads: make([]clientv3.Op, 0, others)}
	name, hasDefaultPrefix := o.name(), o.inEtcdLayout()
	for _, k := range []struct{ name, prefix, holders string }{
		{lockKind, DefaultLockPrefix, keys.QueueDir},
		{semaphoreKind, DefaultSemaphorePrefix, keys.HoldersDir},
		{electionKind, DefaultElectionPrefix, keys.HoldersDir},
	} {
		switch path, err := keys.Path(k.prefix, name); {
		case err != nil:
			return nil
		case path == o.path:
			hasDefaultPrefix = true
		case k.name != o.what:
			q.kinds = append(q.kinds, k.name)
			q.reads = append(q.reads, clientv3.OpGet(path+k.holders, clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithLimit(1)))
		}
	}
	if !hasDefaultPrefix {
		return nil
	}
	return q
}

// ops returns the reads of q, which may be nil.
func (q *kindQuery) ops() []clientv3.Op {
	if q == nil {
		return nil
	}
	return q.reads
}

// takeAnswers keeps the answers of a transaction that ends with the reads of q, if it has succeeded. q may be nil.
func (q *kindQuery) takeAnswers(resp *clientv3.TxnResponse) {
	if q != nil && resp.Succeeded {
		q.answers = resp.Responses[len(resp.Responses)-len(q.reads):]
	}
}

// readOtherKindsInUse returns the other kinds as which somebody holds the name. It reads them unless q has the answers.
func (o *object) readOtherKindsInUse(ctx context.Context, q *kindQuery) (inUse []string) {
	if q == nil {
		q = o.otherKinds()
	}
	if q == nil {
		return nil
	}

	if q.answers == nil {
		resp, err := o.session.store.read(ctx, q.reads...)
		if err != nil {
			return nil
		}
		q.takeAnswers(resp)
	}

	for i, kind := range q.kinds {
		if txn.First(q.answers[i:]) != nil {
			inUse = append(inUse, kind)
		}
	}
	return inUse
}
