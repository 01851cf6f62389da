// Package admission refuses requests that would overload a member, and bounds what one client can have of it. Package rpc
// asks it first, and then checks the request itself.
package admission

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/proto/coordv1"
)

// Controller refuses requests for keys when more of them arrive than this member can answer in time. It refuses requests
// of the KV service before it decodes them. It always admits requests about leases, members, users, alarms and the
// state of a member: the cluster needs them to keep working.
//
// A refusal costs about an eighth of an answer. If the CPU is the limit, ten times the load that a member can
// serve keeps it busy with refusals alone. Only limits on clients help then: --max-concurrent-streams sets them for
// each connection.
type Controller struct {
	reads, writes *limiter
	lag           func() raftnode.Lag
	backlog       backlog
	refusedBehind atomic.Uint64
	clientID      func(context.Context) string
}

// NewController returns a controller. clientID names the client of a call; clients get equal shares under overload.
func NewController(lag func() raftnode.Lag, clientID func(context.Context) string) *Controller {
	return &Controller{reads: newLimiter(time.Now()), writes: newLimiter(time.Now()), lag: lag, clientID: clientID}
}

// Acquire admits a call or refuses it, without waiting. The caller must call Release on the result.
func (a *Controller) Acquire(ctx context.Context, method string) (Permit, error) {
	p := Permit{Start: time.Now()}
	left := 2 * maxQueueDelay
	if deadline, ok := ctx.Deadline(); ok {
		if left = deadline.Sub(p.Start); left <= 0 {
			return p, status.FromContextError(context.DeadlineExceeded).Err()
		}
	}
	switch method {
	case pb.KV_Range_FullMethodName:
		p.limiter = a.reads
	case pb.KV_Put_FullMethodName, pb.KV_DeleteRange_FullMethodName, pb.KV_Txn_FullMethodName, coordv1.Turns_Enter_FullMethodName,
		coordv1.Fallbacks_Commit_FullMethodName, coordv1.Recovery_Restore_FullMethodName:
		if lag := a.lag(); lag.Behind && !a.backlog.add(lag) {
			a.refusedBehind.Add(1)
			return p, rpctypes.ErrGRPCRequestTooManyRequests
		}
		p.limiter = a.writes
	default:
		return p, nil
	}
	if p.clientID = a.clientID(ctx); !p.limiter.acquire(p.Start, left, p.clientID) {
		return p, rpctypes.ErrGRPCRequestTooManyRequests
	}
	return p, nil
}

// SetLimits sets the limits of calls in flight, until the next measurement changes them. Tests provoke refusals with it.
func (a *Controller) SetLimits(reads, writes int64) {
	a.reads.limit.Store(reads)
	a.writes.limit.Store(writes)
}

// Busy reports whether requests for keys are in flight.
func (a *Controller) Busy() bool { return a.reads.inFlight.Load()+a.writes.inFlight.Load() > 0 }

// backlog counts the writes that a member has admitted since it fell behind. One slow sync is no overload, so a few writes
// may wait for it. They count even after their callers have given up, because their entries stay in memory.
type backlog struct {
	mu     sync.Mutex
	period time.Duration // identifies the period behind: Lag.Lost grows at the end of each
	writes int
}

// add counts a write, unless the backlog is full.
func (b *backlog) add(lag raftnode.Lag) (added bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if lag.Lost > b.period {
		b.period, b.writes = lag.Lost, 0
	}
	if b.writes == minLimit {
		return false
	}
	b.writes++
	return true
}

// Permit counts an admitted call as in flight.
type Permit struct {
	limiter  *limiter // nil: the call is not limited
	clientID string
	Start    time.Time // when the call arrived
}

// Release frees the permit. Further calls do nothing. The latency of a call that was not answered is not measured.
func (p *Permit) Release(answered bool) {
	if p.limiter == nil {
		return
	}
	now := time.Now()
	p.limiter.release(now, p.clientID, now.Sub(p.Start), answered)
	p.limiter = nil
}

// Stats describes the limiter of reads, or that of writes.
type Stats struct {
	InFlight, Limit int64
	Refused         uint64
	MinLatency      time.Duration // in the last interval with responses
}

// Stats returns the state of the limiters, and how many writes were refused because this member applies too slowly.
func (a *Controller) Stats() (reads, writes Stats, refusedBehind uint64) {
	return a.reads.stats(), a.writes.stats(), a.refusedBehind.Load()
}
