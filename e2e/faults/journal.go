package main

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/e2e/internal/history"
)

// requestTimeout limits one request of the load.
const requestTimeout = 2 * time.Second

// journal records what the users of a run did and the responses that they got. It is safe for
// concurrent use.
type journal struct {
	begin            time.Time
	answered, failed atomic.Int64 // requests

	mu           sync.Mutex
	replies      []history.Reply // and writes with unknown outcomes
	leaseRecords []*history.LeaseRecord
}

func (j *journal) now() time.Duration { return time.Since(j.begin) }

// count counts a request that has ended with err, and reports whether it was answered.
func (j *journal) count(err error) bool {
	if err != nil {
		j.failed.Add(1)
	} else {
		j.answered.Add(1)
	}
	return err == nil
}

// refusals are the errors that a server returns before it changes anything.
var refusals = []error{
	rpctypes.ErrTooManyRequests, rpctypes.ErrNoSpace,
	rpctypes.ErrPermissionDenied, rpctypes.ErrInvalidAuthToken, rpctypes.ErrAuthOldRevision, rpctypes.ErrUserEmpty,
}

// refused reports whether a request with this error has certainly changed nothing.
func refused(err error) bool {
	return slices.ContainsFunc(refusals, func(refusal error) bool { return errors.Is(err, refusal) }) ||
		strings.Contains(err.Error(), "Error while dialing") // the request was never sent
}

// note counts a request to the registers, and records it if it was answered or may have changed something.
func (j *journal) note(r history.Reply, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.count(err) || r.Writes() && !refused(err) {
		j.replies = append(j.replies, r)
	}
}

func (j *journal) addLeaseRecord(t *history.LeaseRecord) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.leaseRecords = append(j.leaseRecords, t)
}
