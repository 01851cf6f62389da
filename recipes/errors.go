package recipes

import (
	"errors"
	"fmt"
	"slices"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/places"
)

// Errors to test for with errors.Is.
var (
	// ErrLocked is the error of TryLock, TryUpgrade and TryClaim, which do not wait, if somebody holds or waits.
	// TryAcquire returns it if holders and waiters leave too little, and Barrier.Hold if the barrier is closed.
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
	// ErrLeaseGone is the reason if the store has no lease of the session. ResumeHold returns it for
	// a lease that has expired.
	ErrLeaseGone = errors.New("recipes: session lease is gone")
	// ErrKeyDeleted is the reason if the key in the store is gone although the session lives. It is also the error of
	// continuing an attempt that was given up, and of Session.AskToRelease and Break if the place is gone.
	ErrKeyDeleted = places.ErrGone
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
	ErrInvalidName = keys.ErrInvalidName
	// ErrBarrierBroken is the error of DoubleBarrier.Enter when a party died or gave up before the round opened.
	ErrBarrierBroken = errors.New("recipes: barrier broken")
	// ErrPartiesDiffer is the error of DoubleBarrier.Enter if the parties in the round wait for another number of
	// parties.
	ErrPartiesDiffer = errors.New("recipes: barrier has another number of parties")
	// ErrShardsDiffer is the error of Share if other workers use the name with another number of shards.
	ErrShardsDiffer = errors.New("recipes: the workers have another number of shards")
	// ErrNoLatch is the error of a latch that is not set, or was deleted.
	ErrNoLatch = errors.New("recipes: no latch")
	// ErrCannotAsk is the error of Session.AskToRelease for a holder that is only in the queue of etcd's locks.
	ErrCannotAsk = errors.New("recipes: the holder uses etcd's lock package, which ignores requests to release")
	// ErrLatchCount is the error of Latch.Set if the latch has another count.
	ErrLatchCount = errors.New("recipes: latch has another count")
	// ErrInDoubt is the error of Queue.Put when it is unknown whether the item was put: the reply was lost, and the store has
	// compacted its history since. If the item was put, a consumer has finished with it, or with the first item of its commit.
	ErrInDoubt = errors.New("recipes: it is not known whether the item was put")
	// ErrNotQueue means that the path of a queue is in use for something else.
	ErrNotQueue = errors.New("recipes: not a queue")
	// ErrNotSaved is the error of ResumeHold for anything but what Hold.Save returned.
	ErrNotSaved = errors.New("recipes: not a saved hold")
	// ErrWrongToken is the error of a token that does not fit: it is not of a lock, a semaphore or an election, or not of
	// the given name.
	ErrWrongToken = errors.New("recipes: no token of that")
)

// Errors of RunOnce and of jobs.
var (
	// ErrRanInFuture is the error of Mutex.RunOnce if the last run is recorded for a time that is more than an hour in the
	// future: this host's clock is slow, or a host whose clock was fast has run the job. In the second case, correct the
	// record with Hold.SetLastRun.
	ErrRanInFuture = errors.New("recipes: the last run is recorded for a time in the future")
	// ErrInterrupted is in the error of RunOnce if the job's context ended before the job returned. The run is not recorded.
	ErrInterrupted = errors.New("interrupted")
	// ErrScheduleDiffers is a warning, see SessionOptions.Warn: the job's last run had another schedule. See also ErrZoneDiffers.
	ErrScheduleDiffers = errors.New("recipes: the hosts of a job have different schedules")
	// ErrZoneDiffers is the error of a run whose schedule names no time zone, and differs from that of the last run only in the
	// zone. The run would repeat that one, so it is refused until the schedule of the last run is due again.
	ErrZoneDiffers = errors.New("recipes: the hosts of a job have different time zones")
	// ErrCancelled is why the context of a run ends after `coordctl jobs cancel`. The error of that run has both it and ErrInterrupted.
	ErrCancelled = errors.New("the run was cancelled")
	// ErrSuperseded is the error of JobStart.Lock if a start for a later due time has taken over the wait.
	ErrSuperseded = errors.New("recipes: a start for a later due time waits for the job")
	// ErrNoJob is the error for a name under which no job has run or is expected.
	ErrNoJob = errors.New("recipes: no such job")
	// ErrUnstarted is a cause with which a caller ends the context of a run that it does not begin, because this host lacks
	// something that the job needs. The due time stays open, and the job counts as failed until a host begins it.
	ErrUnstarted = errors.New("the job has not started")
	// ErrPostponed is like ErrUnstarted, for a host that would soon interrupt the job. It is no failure.
	ErrPostponed = errors.New("the host is about to reboot or update")
)

// LostError is for finding out why ownership, or the position in the queue, was lost. To test for any loss, use ErrLost.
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

// isTransientRefusal reports whether a member refused a request that another member, or the same one later, may accept.
func isTransientRefusal(err error) bool {
	return storeerr.IsTransient(err) && !storeerr.MayHaveApplied(err)
}

// timeoutError is the error of an acquisition whose deadline has passed through no fault of the store: see TimedOut.
type timeoutError struct{ error }

func (e timeoutError) Unwrap() error { return e.error }

func isTimeout(err error) bool {
	_, ok := errors.AsType[timeoutError](err)
	return ok
}

// IsOutage reports whether an acquisition, a login or NewSession has failed only because the store was away, overloaded
// or restored. A caller that has not begun its work can try again with a new session, unless its own context has ended.
//
// A deadline that passes while the caller waits for other holders is no outage. One that passes before the store's first
// answer is. Both errors match context.DeadlineExceeded.
func IsOutage(err error) bool {
	if isTimeout(err) {
		return false
	}
	return storeerr.IsTransient(err) || errors.Is(err, ErrSessionExpired) || errors.Is(err, ErrEpochChanged)
}

// isDefinite reports whether err is a definite answer from the store, which a repetition would not change.
func isDefinite(err error) bool {
	answers := []error{ErrLost, ErrLocked, ErrAttemptTaken, ErrNoCandidate, ErrKeyDeleted, ErrNotQueue, ErrInDoubt, ErrAlreadyHeld}
	return slices.ContainsFunc(answers, func(d error) bool { return errors.Is(err, d) })
}
