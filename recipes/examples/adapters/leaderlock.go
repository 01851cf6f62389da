package adapters

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/metrics/server"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

// LeaderLock is a lock for the leader election of client-go, which controller-runtime uses too. The leader holds a
// recipes.Mutex, so coordctl locks shows it. One LeaderLock serves one term, as a controller leads once and then exits.
//
// The elector stops its work up to RenewDeadline and RetryPeriod after the last Update that succeeded. So Update succeeds
// only while the hold is sure to last for another LeaseDuration, which must be longer than those two together. That does not
// cover a process that is paused or a lock that is broken: for those, send the token of Hold with each write.
type LeaderLock struct {
	name, identity string
	sessions       *recipes.SessionProvider

	mu   sync.Mutex
	hold *recipes.Hold // nil until the term begins
}

var _ resourcelock.Interface = (*LeaderLock)(nil)

// NewLeaderLock returns the lock with this name, for a candidate with an identity of its own and the elector's
// LeaseDuration. A leader that crashes keeps the lock for up to twice that time.
func NewLeaderLock(client *clientv3.Client, name, identity string, leaseDuration time.Duration) *LeaderLock {
	// A session renews after a third of its TTL, so it has more than leaseDuration left while the store answers.
	options := &recipes.SessionOptions{Identity: identity, TTLSeconds: int64(2 * leaseDuration / time.Second)}
	return &LeaderLock{name: name, identity: identity, sessions: recipes.NewSessionProvider(client, options)}
}

// Hold returns the hold of the term, with its fencing token; nil before the term.
func (l *LeaderLock) Hold() *recipes.Hold {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.hold
}

// Close lets the next candidate lead at once. Call it when the leader's work has stopped.
func (l *LeaderLock) Close() error { return l.sessions.Close() }

// Get returns who leads. The record never expires: the store decides when a term ends, not the candidates' clocks.
func (l *LeaderLock) Get(ctx context.Context) (*resourcelock.LeaderElectionRecord, []byte, error) {
	session, err := l.sessions.Session(ctx)
	if err != nil {
		return nil, nil, err
	}
	places, err := recipes.NewMutex(session, l.name, nil).Places(ctx)
	if err != nil {
		return nil, nil, err
	}
	if len(places) == 0 {
		return nil, nil, apierrors.NewNotFound(schema.GroupResource{Resource: "locks"}, l.name)
	}
	record := &resourcelock.LeaderElectionRecord{HolderIdentity: places[0].Holder.Identity, LeaseDurationSeconds: math.MaxInt32}
	return record, []byte(places[0].Key), nil
}

// Create begins the term, if nobody leads. A term that has ended does not begin again: another candidate may have led since.
func (l *LeaderLock) Create(ctx context.Context, record resourcelock.LeaderElectionRecord) error {
	if l.Hold() != nil {
		return l.Update(ctx, record)
	}
	session, err := l.sessions.Session(ctx)
	if err != nil {
		return err
	}
	hold, err := recipes.NewMutex(session, l.name, nil).TryLock(ctx)
	if err != nil {
		return err
	}
	if err := outlasts(hold, record); err != nil {
		return errors.Join(err, hold.Unlock(ctx))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hold = hold
	return nil
}

// Update confirms the term. A record without a holder ends it.
func (l *LeaderLock) Update(ctx context.Context, record resourcelock.LeaderElectionRecord) error {
	switch hold := l.Hold(); {
	case hold == nil:
		return recipes.ErrLocked
	case record.HolderIdentity == "":
		return hold.Unlock(ctx)
	default:
		return outlasts(hold, record)
	}
}

// outlasts returns an error unless the hold lasts as long as the elector will count on it.
func outlasts(hold *recipes.Hold, record resourcelock.LeaderElectionRecord) error {
	if err := hold.Valid(); err != nil {
		return err
	}
	if left, needed := hold.Remaining(), time.Duration(record.LeaseDurationSeconds)*time.Second; left < needed {
		return fmt.Errorf("the lock is certain for %v more, less than the lease duration of %v", left.Round(time.Millisecond), needed)
	}
	return nil
}

// RecordEvent does nothing: the elector logs the same.
func (l *LeaderLock) RecordEvent(string) {}

// Identity names this candidate.
func (l *LeaderLock) Identity() string { return l.identity }

// Describe names the lock in the elector's log.
func (l *LeaderLock) Describe() string { return "lock " + l.name }

// LeadWithClientGo waits for the leadership, and runs work until it returns, ctx ends or the leadership is lost. The context
// of work carries the fencing token.
func LeadWithClientGo(ctx context.Context, client *clientv3.Client, name, identity string, work func(context.Context) error) error {
	lock := NewLeaderLock(client, name, identity, leaseDuration)
	defer lock.Close() // after work. ReleaseOnCancel would release before the elector tells it to stop
	elected := make(chan context.Context, 1)
	elector, err := leaderelection.NewLeaderElector(leaderelection.LeaderElectionConfig{
		Lock: lock, LeaseDuration: leaseDuration, RenewDeadline: 10 * time.Second, RetryPeriod: 2 * time.Second,
		Callbacks: leaderelection.LeaderCallbacks{OnStartedLeading: func(term context.Context) { elected <- term }, OnStoppedLeading: func() {}},
	})
	if err != nil {
		return err
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	running.Go(func() { elector.Run(ctx) })
	select {
	case <-ctx.Done():
		return ctx.Err()
	case term := <-elected:
		defer context.AfterFunc(lock.Hold().Context(), stop)() // sooner than the elector, if the lock is broken
		err := work(fence.NewContext(term, lock.Hold().Token()))
		if term.Err() != nil && ctx.Err() == nil {
			return errors.Join(err, errTermEnded)
		}
		return errors.Join(err, lock.Hold().Valid())
	}
}

var errTermEnded = errors.New("the leadership has ended: the store did not confirm it in time")

// leaseDuration is the default of controller-runtime, and what the controllers of Kubernetes use.
const leaseDuration = 15 * time.Second

// LeadWithManager runs a manager of controller-runtime, whose controllers work only while it leads. setup adds them. After
// an error, exit: a manager that has lost the leadership does not wait for its controllers.
func LeadWithManager(
	ctx context.Context, client *clientv3.Client, name, identity string, config *rest.Config, setup func(manager.Manager) error,
) error {
	lock := NewLeaderLock(client, name, identity, leaseDuration)
	m, err := manager.New(config, manager.Options{
		LeaderElection: true, LeaderElectionResourceLockInterface: lock, LeaseDuration: new(leaseDuration),
		Metrics: server.Options{BindAddress: "0"}, // none; add your own options
	})
	if err != nil {
		return err
	}
	if err := setup(m); err != nil {
		return err
	}
	if err := m.Start(ctx); err != nil {
		return err // the lock stays until the process has ended
	}
	return lock.Close()
}
