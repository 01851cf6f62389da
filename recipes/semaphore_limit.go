package recipes

import (
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// A limit that SetLimit has stored is a decision for all callers. One that the first use has stored is only what that
// caller asked for, so a later caller with a lower limit keeps to its own. The first grant creates both keys.Limit and
// keys.Grants, so their revisions tell the two cases apart.

// limits are a semaphore's limits as one caller sees them.
type limits struct {
	stored    int64
	effective int64 // that the caller keeps to; at most stored
}

// room returns how many slots of the stored limit must be free before the caller may take weight: those that it takes,
// and those above its own limit.
func (l limits) room(weight int64) int64 { return weight + l.stored - l.effective }

// check returns an error if no release can make room for weight.
func (l limits) check(weight int64) error {
	if weight > l.effective {
		return fmt.Errorf("%w: %d of %d", ErrWeightExceedsLimit, weight, l.effective)
	}
	return nil
}

// EffectiveLimit returns the limit that the acquisitions of s keep to, or ErrNoLimit. It is the result of Limit, or a
// lower SemaphoreOptions.Limit if that applies.
func (s *Semaphore) EffectiveLimit(ctx context.Context) (int64, error) {
	resp, err := s.query(ctx, "semaphore", s.limitReads()...)
	if err != nil {
		return 0, err
	}
	found, err := s.limitsIn(resp.Responses)
	return found.effective, err
}

// limitReads returns the reads for limitsIn.
func (s *Semaphore) limitReads() []clientv3.Op {
	return []clientv3.Op{clientv3.OpGet(s.path + keys.Limit), clientv3.OpGet(s.path + keys.Grants)}
}

// limitsIn returns the limits, or ErrNoLimit. read begins with the answers to limitReads.
func (s *Semaphore) limitsIn(read []*pb.ResponseOp) (limits, error) {
	key, grants := txn.First(read), txn.First(read[1:])
	stored, err := parseLimit(key)
	if err != nil {
		return limits{}, err
	}

	isFromFirstUse := key.ModRevision == grants.GetCreateRevision()
	if isFromFirstUse && s.limit > 0 {
		return limits{stored: stored, effective: min(stored, s.limit)}, nil
	}
	return limits{stored: stored, effective: stored}, nil
}

// parseLimit returns the limit in a semaphore's key, which may be nil.
func parseLimit(kv *mvccpb.KeyValue) (int64, error) {
	if kv == nil {
		return 0, ErrNoLimit
	}
	return keys.ParseLimit(kv)
}
