package recipes

import (
	"context"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// A lock, a semaphore and an election of one name do not exclude each other, because programs may nest them. More often
// such a mix is a mistake, so the caller that comes second is warned.

// warn tells SessionOptions.Warn where the caller disagrees with the store. It is called after the caller has written
// its key, or has found that of another: of two callers that start at the same moment, at least one sees the other.
func (o *object) warn(ctx context.Context) {
	s := o.session
	if s.options.Warn == nil {
		return
	}
	for _, warning := range o.readDisagreements(ctx) {
		s.warnOnce(warning)
	}
}

// warnOnce passes a warning to SessionOptions.Warn, unless the session has done so before.
func (s *Session) warnOnce(warning error) {
	if s.options.Warn == nil {
		return
	}
	if _, told := s.warned.LoadOrStore(warning.Error(), true); !told {
		s.options.Warn(warning)
	}
}

// readDisagreements returns the warnings for an acquisition. It returns none for keys that it cannot read: a warning
// is not worth a failure.
func (o *object) readDisagreements(ctx context.Context) (warnings []error) {
	if o.limit > 0 {
		if stored, err := o.readLimit(ctx); err == nil && stored != o.limit {
			warnings = append(warnings, fmt.Errorf("%w, for %q", o.compareLimit(stored), o.name()))
		}
	}
	for _, kind := range o.readOtherKindsInUse(ctx) {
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

// readOtherKindsInUse returns the other kinds as which somebody holds the name.
func (o *object) readOtherKindsInUse(ctx context.Context) (inUse []string) {
	var kinds []string
	var reads []clientv3.Op
	hasDefaultPrefix := o.inEtcdLayout()
	for _, k := range []struct{ name, prefix, holders string }{
		{lockKind, DefaultLockPrefix, queueDir},
		{semaphoreKind, DefaultSemaphorePrefix, holdersDir},
		{electionKind, DefaultElectionPrefix, holdersDir},
	} {
		switch path, err := pathOf(k.prefix, o.name()); {
		case err != nil:
			return nil
		case path == o.path:
			hasDefaultPrefix = true
		case k.name != o.what:
			kinds = append(kinds, k.name)
			reads = append(reads, clientv3.OpGet(path+k.holders, clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithLimit(1)))
		}
	}
	if !hasDefaultPrefix {
		return nil
	}
	resp, err := o.session.read(ctx, reads...)
	if err != nil {
		return nil
	}
	for i, kind := range kinds {
		if keyOf(resp, i) != nil {
			inUse = append(inUse, kind)
		}
	}
	return inUse
}
