package main

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/e2e/history"
)

// requestTimeout limits one request of the load.
const requestTimeout = 2 * time.Second

// Outcome is what a user knows about a request.
type Outcome int

// The outcomes. A request that Failed certainly changed nothing.
const (
	OK Outcome = iota
	Failed
	Unknown
)

// journal records what the users of a run did and the responses that they got. It is safe for
// concurrent use.
type journal struct {
	begin time.Time

	mu      sync.Mutex
	replies []history.Reply // and requests with unknown outcomes
	tenures []*history.Tenure
	counts  [3]int // of all requests, by Outcome
}

func (j *journal) now() time.Duration { return time.Since(j.begin) }

// count counts a request that has ended with err, and returns its outcome.
func (j *journal) count(err error, writes bool) Outcome {
	outcome := outcomeOf(err, writes)
	j.mu.Lock()
	defer j.mu.Unlock()
	j.counts[outcome]++
	return outcome
}

// total returns the number of requests by outcome.
func (j *journal) total() [3]int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.counts
}

// refusals are the errors that a server returns before it changes anything.
var refusals = []error{
	rpctypes.ErrTooManyRequests, rpctypes.ErrCompacted, rpctypes.ErrLeaseNotFound, rpctypes.ErrNoSpace,
	rpctypes.ErrPermissionDenied, rpctypes.ErrInvalidAuthToken, rpctypes.ErrAuthOldRevision, rpctypes.ErrUserEmpty,
	rpctypes.ErrUnhealthy, rpctypes.ErrMemberNotEnoughStarted, rpctypes.ErrMemberLearnerNotReady, rpctypes.ErrMemberNotLearner,
	rpctypes.ErrMemberNotFound, rpctypes.ErrTooManyLearners,
}

func outcomeOf(err error, writes bool) Outcome {
	switch {
	case err == nil:
		return OK
	case !writes,
		slices.ContainsFunc(refusals, func(refusal error) bool { return errors.Is(err, refusal) }),
		strings.Contains(err.Error(), "Error while dialing"): // the request was never sent
		return Failed
	}
	return Unknown
}

// note counts a request to the registers and records it, unless it failed: then it proves nothing.
func (j *journal) note(r history.Reply, err error, writes bool) {
	if j.count(err, writes) == Failed {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.replies = append(j.replies, r)
}

func (j *journal) addTenure(t *history.Tenure) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.tenures = append(j.tenures, t)
}
