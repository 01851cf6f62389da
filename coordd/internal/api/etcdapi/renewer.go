package etcdapi

import (
	"context"
	"slices"
	"sync"

	"github.com/coordd/coordd/proto/coordpb"
)

// maxRenewalBatch bounds the renewals of one call to the leader, and so the size of the log entry that they may need.
const maxRenewalBatch = 4096

// Renewer renews leases for all clients of one member. It sends the renewals that wait to the leader in one call, and
// has one such call in flight. A renewal never joins a call that has begun, so the leader proves that it still leads
// after each renewal of the call has arrived.
//
// A renewal takes up to three steps, and ends with the first that decides it:
//
//  1. A call that needs no log entry. It decides nearly all renewals, also while the disks are slow.
//  2. A call that may write one entry for all of its leases. A lease needs that entry if its renewal is so late that it
//     has got a checkpoint. With an entry for each lease, many late renewals would make all others late too.
//  3. A call for this lease alone, which is repeated until the lease is renewed or gone. This is the way of a lease that is
//     expiring, and of every lease while the leader runs a release that knows no batches.
//
// Its methods may be called concurrently.
type Renewer struct {
	// Go runs a task in the background.
	Go func(task func(AskLeader))

	withoutLog, withLog renewalQueue
}

// AskLeader sends a request to the leader. It may try several times, and calls request for each try. If that returns
// nil, nothing is left to ask for, and AskLeader returns neither a response nor an error.
type AskLeader func(request func() *coordpb.LeaseRenewRequest) (*coordpb.LeaseRenewResponse, error)

// Renewal is the renewal of one lease.
type Renewal struct {
	Done       chan struct{} // closed when TTLSeconds and Err are set
	TTLSeconds int64         // 0 if the lease does not exist
	Err        error

	id        int64
	withdrawn <-chan struct{}
}

func (r *Renewal) end(ttlSeconds int64, err error) {
	r.TTLSeconds, r.Err = ttlSeconds, err
	close(r.Done)
}

func (r *Renewal) isWithdrawn() bool {
	select {
	case <-r.withdrawn:
		return true
	default:
		return false
	}
}

// Start begins to renew a lease, and does not wait. The end of ctx withdraws the renewal, so that a client that has gone
// does not keep its lease alive. Done may then stay open.
func (r *Renewer) Start(ctx context.Context, id int64) *Renewal {
	renewal := &Renewal{Done: make(chan struct{}), id: id, withdrawn: ctx.Done()}
	r.enqueue(&r.withoutLog, renewal)
	return renewal
}

// enqueue adds renewals to a queue, and starts the task that empties the queue unless that runs.
func (r *Renewer) enqueue(q *renewalQueue, renewals ...*Renewal) {
	if wasIdle := q.add(renewals); !wasIdle {
		return
	}
	r.Go(func(ask AskLeader) {
		for batch := q.take(); len(batch) > 0; batch = q.take() {
			r.renewTogether(ask, batch, q == &r.withLog)
		}
	})
}

// renewTogether asks for a batch in one call, and passes the renewals that the leader does not decide to the next step.
func (r *Renewer) renewTogether(ask AskLeader, batch []*Renewal, mayWrite bool) {
	response, err := ask(func() *coordpb.LeaseRenewRequest {
		if batch = slices.DeleteFunc(batch, (*Renewal).isWithdrawn); len(batch) == 0 {
			return nil
		}
		request := &coordpb.LeaseRenewRequest{Ids: make([]int64, len(batch)), MayWrite: mayWrite}
		for i, renewal := range batch {
			request.Ids[i] = renewal.id
		}
		return request
	})

	var late []*Renewal
	ttls := response.GetTtlsSeconds()
	knowsBatches := len(ttls) == len(batch)
	for i, renewal := range batch {
		switch {
		case err != nil:
			renewal.end(0, err)
		case knowsBatches && ttls[i] != undecided:
			renewal.end(ttls[i], nil)
		case knowsBatches && !mayWrite:
			late = append(late, renewal)
		default:
			r.Go(renewal.renewAlone)
		}
	}
	if len(late) > 0 {
		r.enqueue(&r.withLog, late...)
	}
}

// renewAlone asks for one lease.
func (r *Renewal) renewAlone(ask AskLeader) {
	response, err := ask(func() *coordpb.LeaseRenewRequest {
		if r.isWithdrawn() {
			return nil
		}
		return &coordpb.LeaseRenewRequest{Id: r.id}
	})
	if !r.isWithdrawn() { // without a response, the TTL of 0 would say that the lease does not exist
		r.end(response.GetTtlSeconds(), err)
	}
}

// renewalQueue holds the renewals for the next calls. Callers bound it: a stream has about maxParallelRenewals in it,
// and any other call one.
type renewalQueue struct {
	mu      sync.Mutex
	waiting []*Renewal
	isBusy  bool // a task will take them
}

// add appends renewals. If the queue was idle, the caller must start a task that takes them.
func (q *renewalQueue) add(renewals []*Renewal) (wasIdle bool) {
	q.mu.Lock()
	defer q.mu.Unlock()

	q.waiting = append(q.waiting, renewals...)
	wasIdle, q.isBusy = !q.isBusy, true
	return wasIdle
}

// take removes the oldest renewals that are still wanted. If it returns none, the queue is idle, and the task must end.
func (q *renewalQueue) take() (batch []*Renewal) {
	q.mu.Lock()
	defer q.mu.Unlock()

	batch, q.waiting = slices.DeleteFunc(q.waiting, (*Renewal).isWithdrawn), nil
	if len(batch) > maxRenewalBatch {
		batch, q.waiting = batch[:maxRenewalBatch], batch[maxRenewalBatch:]
	}
	q.isBusy = len(batch) > 0
	return batch
}
