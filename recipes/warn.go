package recipes

import (
	"context"
	"fmt"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// A lock, a semaphore and an election of one name do not exclude each other, because programs may nest them. More often
// such a mix is a mistake, so the caller that comes second is warned.

// warn tells SessionOptions.Warn where the caller disagrees with the store. It is called after the caller has written
// its key, or has found that of another: of two callers that start at the same moment, at least one sees the other.
// kinds is the query that this write has included, or nil. storedLimit is the limit that a semaphore has just read, or 0.
func (o *object) warn(ctx context.Context, kinds *kindQuery, storedLimit int64) {
	s := o.session
	if s.options.Warn == nil {
		return
	}
	for _, warning := range o.readDisagreements(ctx, kinds, storedLimit) {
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
func (o *object) readDisagreements(ctx context.Context, kinds *kindQuery, storedLimit int64) (warnings []error) {
	var err error
	if o.limit > 0 && storedLimit == 0 {
		storedLimit, err = o.readLimit(ctx)
	}
	if differs := o.compareLimit(storedLimit); differs != nil && err == nil {
		warnings = append(warnings, fmt.Errorf("%w, for %q; `coordctl semaphore limit` changes it", differs, o.name()))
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

// kindQuery finds the other kinds as which somebody holds a name. Its methods accept nil, which asks nothing.
type kindQuery struct {
	kinds    []string
	prefixes []string // of the holders of each kind

	isAnswered bool
	inUse      []string // the answer
}

// otherKinds returns the query for the name of o, or nil if no other kind can have that name.
func (o *object) otherKinds() *kindQuery {
	const others = 2
	q := &kindQuery{kinds: make([]string, 0, others), prefixes: make([]string, 0, others)}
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
			q.prefixes = append(q.prefixes, path+k.holders)
		}
	}
	if !hasDefaultPrefix {
		return nil
	}
	return q
}

// holders returns the prefixes that are all empty if no other kind is in use.
func (q *kindQuery) holders() []string {
	if q == nil {
		return nil
	}
	return q.prefixes
}

// ops returns the reads that answer q.
func (q *kindQuery) ops() (reads []clientv3.Op) {
	for _, prefix := range q.holders() {
		reads = append(reads, clientv3.OpGet(prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithLimit(1)))
	}
	return reads
}

// takeAnswers answers q from a transaction that ends with its ops, if that has succeeded.
func (q *kindQuery) takeAnswers(resp *clientv3.TxnResponse) {
	if q == nil || !resp.Succeeded {
		return
	}

	q.isAnswered = true
	answers := resp.Responses[len(resp.Responses)-len(q.kinds):]
	for i, kind := range q.kinds {
		if txn.First(answers[i:]) != nil {
			q.inUse = append(q.inUse, kind)
		}
	}
}

// takeNoneInUse answers q after a transaction has compared that its holders are empty.
func (q *kindQuery) takeNoneInUse() {
	if q != nil {
		q.isAnswered = true
	}
}

// readOtherKindsInUse returns the other kinds as which somebody holds the name. It reads them unless q has the answers.
func (o *object) readOtherKindsInUse(ctx context.Context, q *kindQuery) []string {
	if q == nil {
		q = o.otherKinds()
	}
	if q == nil {
		return nil
	}

	if !q.isAnswered {
		resp, err := o.session.store.read(ctx, q.ops()...)
		if err != nil {
			return nil
		}
		q.takeAnswers(resp)
	}
	return q.inUse
}
