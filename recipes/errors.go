package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Errors to test for with errors.Is.
var (
	// ErrLocked is the error of TryLock, TryAcquire, TryUpgrade and TryClaim, which do not wait, if another attempt
	// holds or waits, and of Barrier.Hold if the barrier is closed.
	ErrLocked = errors.New("recipes: locked")
	// ErrAlreadyHeld is the error of an acquisition within Do or WithHold that would wait for what the same function
	// holds.
	ErrAlreadyHeld = errors.New("recipes: the caller holds it already and would wait for itself")
	// ErrLost matches every *LostError.
	ErrLost = errors.New("recipes: ownership lost")
	// ErrSessionClosed is the reason if ownership ended by Session.Close or Session.Detach.
	ErrSessionClosed = errors.New("recipes: session closed")
	// ErrSessionExpired is the reason if no keepalive was acknowledged in time, by the local clock.
	ErrSessionExpired = errors.New("recipes: session expired")
	// ErrLeaseGone is the reason if the store has no lease of the session. ResumeSession returns it for
	// an unknown lease.
	ErrLeaseGone = errors.New("recipes: session lease is gone")
	// ErrKeyDeleted is the reason if the key in the store is gone although the session lives. It is also the error of
	// continuing an attempt that was given up, and of Session.AskToRelease and Break if the place is gone.
	ErrKeyDeleted = errors.New("recipes: queue entry deleted")
	// ErrEpochChanged is the reason if the store's epoch has changed, as after a restore from a backup.
	ErrEpochChanged = errors.New("recipes: the cluster's epoch has changed")
	// ErrAttemptTaken is the error of an acquisition if another session has the attempt in MutexOptions.Attempt.
	ErrAttemptTaken = errors.New("recipes: the attempt belongs to another session")
	// ErrWeightExceedsLimit is the error of an acquisition that no release can make possible.
	ErrWeightExceedsLimit = errors.New("recipes: weight exceeds the semaphore's limit")
	// ErrNoLimit is the error of using a semaphore that has no limit yet.
	ErrNoLimit = errors.New("recipes: the semaphore has no limit yet")
	// ErrLimitDiffers is the warning for a semaphore whose limit in the store is not SemaphoreOptions.Limit.
	ErrLimitDiffers = errors.New("recipes: the semaphore has another limit")
	// ErrKindDiffers is the warning for a name that others use as another kind: lock, semaphore or election.
	ErrKindDiffers = errors.New("recipes: the name is in use as another kind")
	// ErrNoCandidate is the error of Leadership.Transfer if the key is not a candidate's.
	ErrNoCandidate = errors.New("recipes: no such candidate")
	// ErrUnlocked is the error of a Hold's checks after Unlock was called.
	ErrUnlocked = errors.New("recipes: unlocked")
	// ErrNoLeader is the error of Election.Leader while nobody leads.
	ErrNoLeader = errors.New("recipes: no leader")
	// ErrInvalidName is the error of a name, or an operation's id, that is empty or longer than MaxNameBytes.
	ErrInvalidName = errors.New("recipes: invalid name")
	// ErrBarrierBroken is the error of DoubleBarrier.Enter when a party died or gave up before all were in.
	ErrBarrierBroken = errors.New("recipes: barrier broken")
	// ErrPartiesDiffer is the error of DoubleBarrier.Enter if the parties in the round wait for another number of
	// parties.
	ErrPartiesDiffer = errors.New("recipes: barrier has another number of parties")
	// ErrNoLatch is the error of a latch that is not set, or was deleted.
	ErrNoLatch = errors.New("recipes: no latch")
	// ErrCannotAsk is the error of Session.AskToRelease for a holder that is only in the queue of etcd's locks.
	ErrCannotAsk = errors.New("recipes: the holder uses etcd's lock package, which ignores requests to release")
	// ErrLatchCount is the error of Latch.Set if the latch has another count.
	ErrLatchCount = errors.New("recipes: latch has another count")
)

// LostError says that ownership, or the position in the queue, was lost, not given up.
type LostError struct {
	What string // kind and path, as "lock /coordd/locks/a"; for a session, its lease in hexadecimal
	Err  error  // why: ErrSessionClosed, ErrSessionExpired, ErrLeaseGone, ErrEpochChanged or ErrKeyDeleted
}

// Error says what was lost and why.
func (e *LostError) Error() string { return fmt.Sprintf("recipes: %s lost: %v", e.What, e.Err) }

// Is reports that every LostError matches ErrLost.
func (e *LostError) Is(target error) bool { return target == ErrLost }

// Unwrap returns the reason.
func (e *LostError) Unwrap() error { return e.Err }

// isRefusal reports whether err proves that the request changed nothing. After any other error the store may have applied
// the request, or may still apply it. That includes "no space": etcd also returns it for a request that it has just
// applied.
func isRefusal(err error) bool {
	switch answer, _ := errors.AsType[rpctypes.EtcdError](err); answer.Code() {
	case codes.InvalidArgument, codes.NotFound, codes.PermissionDenied, codes.FailedPrecondition, codes.Unauthenticated:
		return true
	}
	return isTransientRefusal(err)
}

// isTransientRefusal reports whether a member refused a request that another member, or the same one later, may accept.
func isTransientRefusal(err error) bool {
	return errors.Is(err, rpctypes.ErrTooManyRequests) || errors.Is(err, rpctypes.ErrNoLeader)
}

// isUnavailable reports whether no healthy member has answered a request.
func isUnavailable(err error) bool {
	code := status.Code(err)
	if answer, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		code = answer.Code()
	}
	return code == codes.Unavailable || code == codes.DeadlineExceeded || errors.Is(err, context.DeadlineExceeded)
}

// IsOutage reports whether an acquisition, a login or NewSession has failed only because the store was away, overloaded
// or restored. A caller that has not begun its work can try again with a new session, unless its own context has ended.
func IsOutage(err error) bool {
	return isUnavailable(err) || isTransientRefusal(err) || errors.Is(err, ErrSessionExpired) || errors.Is(err, ErrEpochChanged)
}

// isPermanent reports whether a repetition of the request would fail with err again, whatever this try has done.
func isPermanent(err error) bool {
	if isRefusal(err) || errors.Is(err, rpctypes.ErrNoSpace) {
		return !isTransientRefusal(err)
	}
	// Other errors come from the client's connection or from a proxy: the request is too large, for example.
	switch status.Code(err) {
	case codes.InvalidArgument, codes.PermissionDenied, codes.Unauthenticated, codes.ResourceExhausted, codes.Unimplemented,
		codes.FailedPrecondition:
		return true
	}
	return false
}

// isDefinite reports whether err is a definite answer from the store, which a repetition would not change.
func isDefinite(err error) bool {
	answers := []error{ErrLost, ErrLocked, ErrAttemptTaken, ErrNoCandidate, ErrKeyDeleted, ErrNotQueue, ErrInDoubt, ErrAlreadyHeld}
	return slices.ContainsFunc(answers, func(d error) bool { return errors.Is(err, d) })
}

// errReadMore is the error of an granter that must read more before it can decide.
var errReadMore = errors.New("recipes: read more")
