package recipes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// A limit that SetLimit has stored is a decision for all callers. One that the first use has stored is only what that
// caller asked for, so a later caller with a lower limit keeps to its own. The first grant creates both keys.Limit and
// keys.Grants, so their revisions tell the two cases apart.
//
// A caller with a higher limit raises a first-use limit while the semaphore is idle: nobody holds, waits or is in a lock delay.
// It must create keys.Grants again, and no transaction may both delete and put a key. So it takes two steps:
//
//  1. reopenLimit deletes keys.Grants, and puts the same limit again with the sign keys.LimitReopened.
//  2. Its grant puts the new limit, without the sign, and keys.Grants.
//
// The semaphore has a limit all the time, and the sign keeps it a first-use limit if the caller crashes or another grant comes
// first. The next caller that finds it idle then takes the remaining steps. Until then, a program that ignores the sign takes
// the old limit for that of SetLimit.
//
// No slot is given twice, whichever release writes the grants. Step 1 compares that nobody holds, so it deletes no record of
// a slot in use. A grant of the fast path compares that too. Any other grant compares the mod revisions of both keys. That of
// keys.Grants returns to 0 in step 1, but that of keys.Limit rises then, so no earlier decision or late request applies.

// limits are a semaphore's limits as one caller sees them.
type limits struct {
	stored    int64
	effective int64 // that the caller keeps to; at most stored

	isFromFirstUse bool
	isReopened     bool // a caller has begun to raise it
}

// forCaller returns the limits of a caller with a limit of its own; 0 means none.
func (l limits) forCaller(own int64) limits {
	l.effective = l.stored
	if l.isFromFirstUse && own > 0 {
		l.effective = min(l.stored, own)
	}
	return l
}

// isOutdatedFor reports whether a caller with a limit of its own stores the limit again if the semaphore is idle.
func (l limits) isOutdatedFor(own int64) bool {
	return l.isReopened || l.isFromFirstUse && own > l.stored
}

// firstUseOf returns the limits after a caller with a limit of its own has stored one.
func firstUseOf(stored, own int64) limits {
	return limits{stored: stored, isFromFirstUse: true}.forCaller(own)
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
// lower SemaphoreOptions.Limit if that applies. A higher one counts only after an acquisition has stored it.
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

	found := limits{stored: stored, isReopened: bytes.HasPrefix(key.Value, []byte(keys.LimitReopened))}
	found.isFromFirstUse = found.isReopened || key.ModRevision == grants.GetCreateRevision()
	return found.forCaller(s.limit), nil
}

// errMustReopen is the error of a slotGranter that needs reopenLimit before its grant.
var errMustReopen = errors.New("recipes: the limit must be reopened")

// limitsOfGrant returns the limits that apply to the grant g. If the grant stores a limit, it adds that to g. If that takes
// reopenLimit first, it sets a.reopening.
func (a *slotGranter) limitsOfGrant(g *grant, read []*pb.ResponseOp, isIdle bool) (limits, error) {
	found, err := a.limitsIn(read)
	if errors.Is(err, ErrNoLimit) && a.limit > 0 {
		g.puts = append(g.puts, a.putLimit(a.limit))
		return firstUseOf(a.limit, a.limit), nil
	}
	if err != nil || !isIdle || !found.isOutdatedFor(a.limit) {
		return found, err
	}

	raised := firstUseOf(max(found.stored, a.limit), a.limit)
	stillIdle := []clientv3.Cmp{txn.NoneBelow(a.path + keys.HoldersDir), txn.NoneBelow(a.path + keys.QueueDir)}
	switch hasGrants := txn.First(read[1:]) != nil; {
	case !hasGrants:
		g.when, g.puts = append(g.when, stillIdle...), append(g.puts, a.putLimit(raised.stored))
	case a.hasReopened: // other callers have come first
		return found, nil
	default:
		signed := clientv3.OpPut(a.path+keys.Limit, keys.LimitReopened+strconv.FormatInt(found.stored, 10))
		a.reopening = &txn.Txn{If: append(stillIdle, g.when...), Then: []clientv3.Op{signed, clientv3.OpDelete(a.path + keys.Grants)}}
	}
	return raised, nil
}

// reopenLimit commits a.reopening. The next decision reads whether that has succeeded.
func (a *slotGranter) reopenLimit(ctx context.Context) error {
	t := *a.reopening
	a.reopening, a.hasReopened = nil, true
	_, err := a.session.store.commit(ctx, t)
	return err
}

func (s *Semaphore) putLimit(limit int64) clientv3.Op {
	return clientv3.OpPut(s.path+keys.Limit, strconv.FormatInt(limit, 10))
}

// parseLimit returns the limit in a semaphore's key, which may be nil.
func parseLimit(kv *mvccpb.KeyValue) (int64, error) {
	if kv == nil {
		return 0, ErrNoLimit
	}
	return keys.ParseLimit(kv)
}
