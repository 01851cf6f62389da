package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/rpc"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/e2e/holders"
	"github.com/coordd/coordd/e2e/lincheck"
	"github.com/coordd/coordd/e2e/trial"
	"github.com/coordd/coordd/recipes"
)

const (
	lockTTLSeconds = 3
	lockUsers      = 3 // per worker
	slotLimit      = 3 // initial limit of the semaphore
	stuckOneIn     = 40
	sessionMarks   = "locks/session/"
	// Holders record their visits in a key of the lock's name below these; see history.Lock.
	visits, etcdVisits = "locks/visits/", "locks/visits-in-etcd-layout/"
)

// lock is a lock that the users of workers acquire.
type lock struct {
	name, prefix string
	use          func(lockUser, context.Context) // acquires the lock in any way, uses it and releases it
	model        lincheck.Model                  // of the users' operations
	shared       bool                            // it may have several holders
}

// The names of the locks that need special treatment. recipes.LockAll acquires the two mutexes together.
const mutex0, mutex1, bothLayouts, semaphore = "m0", "m1", "b0", "s0"

var locks = []lock{
	{mutex0, recipes.DefaultLockPrefix, lockUser.lockMutex, lincheck.RWMutex(), false},
	{mutex1, recipes.DefaultLockPrefix, lockUser.lockMutex, lincheck.RWMutex(), false},
	{bothLayouts, recipes.DefaultLockPrefix, lockUser.lockInBothLayouts, lincheck.RWMutex(), false},
	{"r0", recipes.DefaultLockPrefix, lockUser.readOrWrite, lincheck.RWMutex(), true},
	{semaphore, recipes.DefaultSemaphorePrefix, lockUser.takeSlots, lincheck.Semaphore(slotLimit), true},
	{"e0", recipes.DefaultElectionPrefix, lockUser.lead, lincheck.Election(), false},
}

func (l lock) path() string { return l.prefix + "/" + l.name }

// Note is something that a worker reports: a completed operation, a time at which a holder believed
// that it held the lock, or a complaint.
type Note struct {
	Lock      string
	Op        *lincheck.Op
	Who       string        // the holder that believed
	Believed  time.Duration // at this time or later
	Complaint string
}

// notes collects the reports of all workers, so that they survive the workers.
type notes struct {
	mu  sync.Mutex
	all []Note
}

// Add is called by workers.
func (n *notes) Add(note Note, _ *bool) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.all = append(n.all, note)
	return nil
}

// WorkerOptions configure a worker.
type WorkerOptions struct {
	Endpoints []string
	Socket    string // of the resource and the notes
	FastBy    int64  // seconds by which the store expires leases too early on this worker's clock
	MaxDrift  float64
	LockDelay time.Duration
}

// worker is a process whose users acquire one lock after the other. They share a session, and get a
// new one if it is lost.
type worker struct {
	WorkerOptions
	parent *rpc.Client
	stop   func()       // returns when all users have released their locks
	stuck  sync.RWMutex // read-locked by each stuck request until the store has answered it
}

// Start starts the users.
func (w *worker) Start(o WorkerOptions, _ *bool) (err error) {
	w.WorkerOptions = o
	if w.parent, err = rpc.Dial("unix", o.Socket); err != nil {
		return err
	}
	w.stop = ticking(func(ctx context.Context) {
		w.session(ctx)
		trial.Pause(ctx, 100*time.Millisecond)
	})
	return nil
}

// Settle stops the users. It returns when they have released their locks and no stuck request can create a key later.
func (w *worker) Settle(bool, *bool) error {
	w.stop()
	w.stuck.Lock()
	defer w.stuck.Unlock()
	return nil
}

// session runs the users in one session. If ctx ends, it leaves the session open, because its end
// would delete keys that the users failed to release.
func (w *worker) session(ctx context.Context) {
	client, err := newClient(w.Endpoints, append(holders.FastStore(w.FastBy), w.stuckRequests(ctx))...)
	if err != nil {
		return
	}
	opening := within(ctx, 10*time.Second)
	s, err := recipes.NewSession(opening, client, &recipes.SessionOptions{TTLSeconds: lockTTLSeconds + w.FastBy, MaxDrift: w.MaxDrift, LockDelay: w.LockDelay})
	if err != nil {
		client.Close()
		return
	}
	if _, err := client.Put(opening, fmt.Sprintf("%s%016x", sessionMarks, int64(s.Lease())), "", clientv3.WithLease(s.Lease())); err == nil {
		var users sync.WaitGroup
		for range lockUsers {
			users.Go(func() {
				for ctx.Err() == nil && s.Valid() == nil {
					l, patience := locks[rand.N(len(locks))], ctx
					if rand.N(5) == 0 { // give up soon
						patience = within(ctx, rand.N(200*time.Millisecond))
					}
					l.use(lockUser{w, client, s, l.name}, patience)
					trial.Pause(ctx, rand.N(80*time.Millisecond))
				}
			})
		}
		users.Wait()
	}
	if ctx.Err() == nil {
		s.Close()
		client.Close()
	}
}

// stuckRequests delays some transactions, as if they were stuck in the network: the client gets a
// connection error at once and retries. Others arrive in time but their reply is lost. Once users ends, no request gets
// stuck.
func (w *worker) stuckRequests(users context.Context) grpc.DialOption {
	broken := status.Error(codes.Unavailable, "the connection broke")
	return grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		fate := rand.N(stuckOneIn)
		if txn, ok := req.(*pb.TxnRequest); !ok || !ofRecipes(txn) || fate > 1 || users.Err() != nil {
			return invoke(ctx, method, req, reply, cc, opts...)
		}
		if fate == 1 {
			if err := invoke(ctx, method, req, reply, cc, opts...); err != nil {
				return err
			}
			return broken
		}
		outgoing, _ := metadata.FromOutgoingContext(ctx)
		late := metadata.NewOutgoingContext(lasting(20*time.Second), outgoing)
		w.stuck.RLock()
		time.AfterFunc(rand.N(2*lockTTLSeconds*time.Second), func() {
			defer w.stuck.RUnlock()
			invoke(late, method, req, &pb.TxnResponse{}, cc) // no caller waits for the reply
		})
		return broken
	})
}

// ofRecipes reports whether a transaction changes data of the recipes.
func ofRecipes(txn *pb.TxnRequest) bool {
	for _, op := range txn.Success {
		if strings.HasPrefix(string(op.GetRequestPut().GetKey()), "/coordd/") || op.GetRequestDeleteRange() != nil {
			return true
		}
	}
	return false
}
