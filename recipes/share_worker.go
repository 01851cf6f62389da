package recipes

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/shardplan"
	"github.com/coordd/coordd/recipes/internal/txn"
	"github.com/coordd/coordd/recipes/retry"
)

// settleTime is how long a worker lets further workers come and go after it has seen one do so. Workers that start
// together then take only their own shares. Further changes do not prolong the time.
const settleTime = 600 * time.Millisecond

// shareWorker is a call of Share during one session.
type shareWorker struct {
	call    *shareCall
	session *Session
	view    *shareView

	registration *Hold // unchanged once tasks have started

	tasks   sync.WaitGroup
	noSpace sync.Once // logs that the store is full

	// These are by shard, and owned by followPlan.
	stops   []context.CancelFunc // ends its task; nil if the worker is not to have it
	adoptAt []time.Time          // when to take it; zero unless it is free and planned for another worker
}

func newShareWorker(call *shareCall, s *Session) *shareWorker {
	return &shareWorker{
		call: call, session: s, view: newShareView(call.name, call.shards),
		stops: make([]context.CancelFunc, call.shards), adoptAt: make([]time.Time, call.shards),
	}
}

// run registers, and works on shards until ctx ends or the registration is lost. It returns why, when the session may be closed.
func (w *shareWorker) run(ctx context.Context) (err error) {
	if w.registration, err = w.register(ctx); err != nil {
		return err
	}

	registered, stop := contexts.Merge(ctx, w.registration.Context())
	defer stop()
	running, end := context.WithCancelCause(registered)
	defer end(nil)
	w.tasks.Go(func() { end(w.view.follow(running, w.registration)) })
	w.followPlan(running)

	// The registration ends first, so that the others wait for the shards whose functions are slow to return.
	cleanup, cancel := contexts.ForCleanup(ctx)
	defer cancel()
	_ = w.registration.Unlock(cleanup) // the end of the session removes it too
	w.awaitTasks()
	return context.Cause(running)
}

// awaitTasks waits for the functions, because closing the session releases their locks. If the session is lost, so are the
// locks. It then waits for at most one TTL, so that a function that hangs costs only its own shard.
func (w *shareWorker) awaitTasks() {
	working, returned := context.WithCancel(context.Background())
	w.call.formerTasks.Go(func() {
		w.tasks.Wait()
		returned()
	})

	select {
	case <-working.Done():
	case <-w.session.Context().Done():
		retry.Sleep(working, w.call.ttl())
	}
}

// register takes the lock of the workers, if all that hold it have the same count: rule 1 in share.go.
func (w *shareWorker) register(ctx context.Context) (*Hold, error) {
	for {
		revision, err := w.view.load(ctx, w.session.store.read)
		if err != nil {
			return nil, err
		}

		registrations := w.view.prefix + workersLock + keys.ReadersDir
		sameCount := clientv3.Compare(clientv3.CreateRevision(registrations).WithPrefix(), "<", revision+1)
		if workers := w.view.registered(); len(workers) > 0 {
			sameCount = txn.CreatedAt(workers[0].Key, workers[0].Revision)
		}

		hold, err := w.newLock(workersLock, sameCount, func() {}).acquire(ctx, fence.Shared, mayWait)
		if errors.Is(err, ErrKeyDeleted) { // the workers have changed since the read
			continue
		}
		if !w.lacksSpace(err) || !retry.Sleep(ctx, restartDelay) {
			return hold, err
		}
	}
}

// newLock returns a lock below the name. Its key carries the count, and is created only if the condition holds.
func (w *shareWorker) newLock(name string, when clientv3.Cmp, onWait func()) *Mutex {
	mutex := NewMutex(w.session, w.call.name+"/"+name, &MutexOptions{Reason: w.call.Reason, NoEtcdKey: true})
	mutex.call = &callOptions{onWait: onWait, shards: w.call.shards, when: []clientv3.Cmp{when}}
	return mutex
}

// lacksSpace reports whether a full store has refused a lock. It logs the first such error.
func (w *shareWorker) lacksSpace(err error) bool {
	if !coordv1.LacksSpace(err) {
		return false
	}
	w.noSpace.Do(func() { slog.Warn("recipes: the worker takes no shards until the store has space", "error", err) })
	return true
}

// followPlan starts and stops the tasks of the shards after each change of the view, until ctx ends. The first change
// comes after the read of rule 3 in share.go.
func (w *shareWorker) followPlan(ctx context.Context) {
	var workers []shardplan.Entry // of the last plan
	var nextAdoption <-chan time.Time
	var settling <-chan time.Time // nil unless the worker waits for further changes of the workers
	for {
		hasSettled := false
		select {
		case <-w.view.changed:
		case <-nextAdoption:
		case <-settling:
			hasSettled = true
		case <-ctx.Done():
			return
		}

		orders, now := w.view.orders(w.session.lease)
		if !slices.Equal(now, workers) {
			workers = now
			w.adoptOverdue(ctx)
			if settling == nil {
				settling = time.After(settleTime)
			}
		}
		if settling != nil && !hasSettled {
			continue
		}
		settling = nil

		nextAdoption = w.decideAdoptions(orders, time.Now())
		for shard, order := range orders {
			w.obey(ctx, shard, order)
		}
	}
}

// adoptOverdue takes the shards that this worker must adopt after a change of the workers.
func (w *shareWorker) adoptOverdue(ctx context.Context) {
	for _, shard := range w.view.overdueFor(w.session.lease) {
		w.adoptAt[shard] = time.Now()
		w.obey(ctx, shard, takeShard)
	}
}

// decideAdoptions replaces each adoptShard: by takeShard if its time has come, and else by leaveShard. It returns when to
// decide again, or nil. Of the workers that adopt a shard, the first gets keepShard next, and the others leaveShard.
func (w *shareWorker) decideAdoptions(orders []shardOrder, now time.Time) <-chan time.Time {
	var pending []time.Time
	for shard, order := range orders {
		if order != adoptShard {
			w.adoptAt[shard] = time.Time{}
			continue
		}
		if w.adoptAt[shard].IsZero() {
			w.adoptAt[shard] = now.Add(w.call.ttl())
		}

		orders[shard] = takeShard
		if now.Before(w.adoptAt[shard]) {
			orders[shard] = leaveShard
			pending = append(pending, w.adoptAt[shard])
		}
	}

	if len(pending) == 0 {
		return nil
	}
	return time.After(slices.MinFunc(pending, time.Time.Compare).Sub(now))
}

// obey starts or stops the task of a shard. A task that starts while the last one is stopping waits for the lock behind it.
func (w *shareWorker) obey(ctx context.Context, shard int, order shardOrder) {
	switch stop := w.stops[shard]; {
	case order == takeShard && stop == nil:
		wanted, stop := context.WithCancel(ctx) //nolint:gosec // a later order calls stop, or else ctx ends
		w.stops[shard] = stop
		w.tasks.Go(func() { w.call.supervise(shard, func() { w.own(ctx, wanted, shard) }) })
	case order == leaveShard && stop != nil:
		stop()
		w.stops[shard] = nil
	}
}

// own is the task of a shard. It holds the shard, and again after each loss, until wanted ends. ctx is that of the worker.
func (w *shareWorker) own(ctx, wanted context.Context, shard int) {
	name := strconv.Itoa(shard)

	for w.call.awaitLostWork(wanted, shard) {
		events := &lockerCall{Locker: w.call.Locker, target: target{lockKind, w.call.name + "/" + name}, began: time.Now()}
		mutex := w.newLock(name, w.registration.Guard(), events.notifyWaiting) // rule 2 in share.go
		hold, err := mutex.Lock(wanted)
		if err != nil {
			events.notifyFailure(wanted, err)
		}

		switch {
		case err == nil:
			w.work(ctx, wanted, shard, hold, events)
		case errors.Is(err, ErrLost):
			_ = w.registration.Verify(wanted) // if that is what was lost, the worker ends without waiting for the event
		case wanted.Err() == nil && !w.lacksSpace(err):
			w.call.finish(explainDenial(err, w.call.name))
		}

		if !retry.Sleep(wanted, restartDelay) {
			return
		}
	}
}

// work calls the function with a hold, and releases it. It ends the call of Share if the function's result counts.
func (w *shareWorker) work(ctx, wanted context.Context, shard int, hold *Hold, events *lockerCall) {
	var result error
	awaitLastEvent, wasStopped := func() {}, true
	defer func() { // also if the function or Notify panics
		cleanup, cancel := contexts.ForCleanup(ctx)
		defer cancel()

		// The function may have met its successor before the worker has heard of the loss. The release finds that out.
		lost, _ := hold.finishWithin(cleanup) // without an answer, the release continues in the background
		awaitLastEvent()
		if !wasStopped && lost == nil {
			w.call.finishShard(shard, result)
		}
	}()
	awaitLastEvent = events.notifyHolding(hold)

	result = hold.call(wanted, carryToken(func(held context.Context, _ *Hold) error {
		working, returned := context.WithCancel(context.Background())
		defer returned()

		// The worker may have waited behind its own hold, which was then lost while its function still runs.
		if !w.call.running[shard].CompareAndSwap(nil, &shardWork{hold: hold, returned: working.Done()}) {
			return nil
		}
		defer w.call.running[shard].Store(nil)
		defer context.AfterFunc(hold.Context(), func() { w.logIfStuck(working, shard) })()

		if err := errors.Join(held.Err(), hold.Valid()); err != nil {
			return err
		}

		var err error
		if w.call.RetryFailedShards {
			w.call.workUntilStopped(held, shard, hold, events)
		} else {
			err = w.call.work(held, shard, hold.Token())
		}
		wasStopped = held.Err() != nil
		return err
	}))
}

// logIfStuck logs a function that is still working a TTL after it has lost its lock. No waiter shows such a function.
func (w *shareWorker) logIfStuck(working context.Context, shard int) {
	if retry.Sleep(working, w.call.ttl()) {
		slog.Error("recipes: the work on a lost shard ignores the end of its context, so this worker leaves that shard to the others",
			"name", w.call.name, "shard", shard)
	}
}
