package main

import (
	"context"
	"fmt"
	"math"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/fence"
)

const (
	// lockUser is the name, password and role of the clients in the rows "headline:".
	lockUser = "shop"
	// lockPrefix begins the names that lockUser may lock. On coordd it has them as from --lock-prefix.
	lockPrefix = "shop/"
	// dataPrefix begins the keys that lockUser may write. On coordd a lock with such a name is in both layouts.
	dataPrefix = "bench/"
)

// headlineSetup returns the workloads that compare the lock that each system recommends: recipes.WithLock on coordd, and
// concurrency.Mutex on etcd.
func headlineSetup() setup {
	twoRequests := alone(requests, 2)
	all := []*workload{
		{Name: "headline: 64 free locks", measure: freeLocks(lockPrefix), targets: []target{
			twoRequests, atLeast(perSecond, 1.8), atMost(cpuPerOp, 0.65), atMost(clientCPU, 2.1),
		}},
		{Name: "headline: 64 free locks in both layouts", measure: freeLocks(dataPrefix), targets: []target{
			twoRequests, atLeast(perSecond, 1.55),
		}},
		{Name: "headline: a lone lock", measure: loneLock, targets: []target{twoRequests, atLeast(perSecond, 1.45), alone(twoPuts, 1.45)}},
	}
	for _, waiters := range []int{2, 16, 256} {
		w := &workload{Name: fmt.Sprintf("headline: handovers, %d waiters", waiters), measure: handovers(waiters)}
		if waiters == 16 {
			w.targets = []target{atLeast(perSecond, 4)}
		}
		all = append(all, w)
	}
	return setup{members: 3, secure: true, prepare: createLockUser, workloads: all}
}

// createLockUser gives lockUser the least permissions that the system's lock needs, and dataPrefix.
func createLockUser(t *experiment.T, s *system) {
	root := s.admin(t)
	must.Get(root.RoleAdd(t, lockUser))

	prefixes := []string{lockPrefix}
	if s.name != "etcd" {
		prefixes = append(admin.KeyPrefixes(lockPrefix), admin.KeyPrefixes(dataPrefix)...)
		must.Get(root.RoleGrantPermission(t, lockUser, recipes.EpochKey, "", clientv3.PermissionType(clientv3.PermRead)))
	}
	for _, prefix := range append(prefixes, dataPrefix) {
		must.Get(root.RoleGrantPermission(t, lockUser, prefix, clientv3.GetPrefixRangeEnd(prefix), clientv3.PermissionType(clientv3.PermReadWrite)))
	}

	must.Get(root.UserAdd(t, lockUser, lockUser))
	must.Get(root.UserGrantRole(t, lockUser, lockUser))
	for _, m := range s.Members { // with this, each member has applied the changes before
		must.Get(cluster.Login(t, m.ClientURL))
	}
}

const freeLockGoroutines, freeLockClients = 64, 8

// freeLocks measures goroutines that share some clients. Each takes and releases a lock of its own.
func freeLocks(prefix string) measure {
	return func(t *experiment.T, s *system) result {
		p := newLockProgram(t, s, freeLockClients)
		locks := make([]func(int), freeLockGoroutines)
		for i := range locks {
			locks[i] = p.locker(p.clients[i%freeLockClients], fmt.Sprint(prefix, "free-", i))
		}
		return p.drive(locks)
	}
}

// loneLock measures one lock on an idle store, and compares it with two puts of the same client.
func loneLock(t *experiment.T, s *system) result {
	p := newLockProgram(t, s, 1)
	r := p.drive([]func(int){p.locker(p.clients[0], lockPrefix+"alone")})
	r[twoPuts] = r[p50] / medianOfTwoPuts(t, s, p.clients[0])
	return r
}

// handovers measures clients that all want the same lock, and ask for it again when they have released it. Each is a
// client of its own, so that all of them wait in the store.
func handovers(waiters int) measure {
	return func(t *experiment.T, s *system) result {
		p := newLockProgram(t, s, waiters)
		locks := make([]func(int), waiters)
		for i, client := range p.clients {
			locks[i] = p.locker(client, lockPrefix+"contended")
		}
		return p.drive(locks)
	}
}

// lockProgram is the clients of one measurement.
type lockProgram struct {
	t       *experiment.T
	system  *system
	clients []*clientv3.Client
	sent    requestCounter
}

func newLockProgram(t *experiment.T, s *system, clients int) *lockProgram {
	p := &lockProgram{t: t, system: s}
	for i := range clients {
		client := p.connect(i)
		t.Cleanup(func() { client.Close() })
		p.clients = append(p.clients, client)
	}
	return p
}

// connect returns the i-th client. On coordd it is like one of recipes.Connect, and knows all members. On etcd it calls one
// member, because a watch fails at a member that has not applied its login yet.
func (p *lockProgram) connect(i int) *clientv3.Client {
	if p.system.name == "etcd" {
		config := cluster.Config(p.system.server(i).ClientURL)
		config.Username, config.Password, config.DialOptions = lockUser, lockUser, p.sent.dialOptions()
		return must.Get(clientv3.New(config))
	}

	config := must.Get(connection.Configure(p.system.Endpoints(), connection.Identity{User: lockUser, Password: lockUser}))
	config.TLS = cluster.TLS()
	config.DialOptions = append(config.DialOptions, p.sent.dialOptions()...)
	return must.Get(connection.New(config))
}

// locker returns the call that takes and releases a lock. On etcd it has a session of its own, which stays open.
func (p *lockProgram) locker(client *clientv3.Client, name string) func(int) {
	t := p.t
	if p.system.name != "etcd" {
		return func(int) {
			t.Check(recipes.WithLock(t, client, name, func(context.Context, fence.Token) error { return nil }))
		}
	}

	mutex := concurrency.NewMutex(must.Get(concurrency.NewSession(client)), name)
	return func(int) {
		t.Check(mutex.Lock(t))
		t.Check(mutex.Unlock(t))
	}
}

// drive calls all lockers without pauses. It leaves out the first lock of each, in which WithLock opens its session.
func (p *lockProgram) drive(lockers []func(int)) result {
	p.t.Each(len(lockers), func(i int) { lockers[i](0) })

	var locks atomic.Int64
	counted := make([]func(int), len(lockers))
	for i, lock := range lockers {
		counted[i] = func(i int) {
			lock(i)
			locks.Add(1)
		}
	}

	before := p.sent.Load()
	r := driveCalls(p.t, p.system, counted, p.system.duration)
	perLock := float64(p.sent.Load()-before) / float64(locks.Load())
	r[requests] = math.Round(perLock*10) / 10 // the count also has the renewals of the sessions
	return r
}

// requestCounter counts the calls of clients, and the messages that they send on streams.
type requestCounter struct{ atomic.Int64 }

func (c *requestCounter) dialOptions() []grpc.DialOption {
	return []grpc.DialOption{grpc.WithChainUnaryInterceptor(c.countCall), grpc.WithChainStreamInterceptor(c.countStream)}
}

func (c *requestCounter) countCall(
	ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	c.Add(1)
	return invoke(ctx, method, request, reply, conn, opts...)
}

func (c *requestCounter) countStream(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	stream, err := open(ctx, desc, conn, method, opts...)
	if err != nil {
		return nil, err
	}
	return countedStream{stream, c}, nil
}

type countedStream struct {
	grpc.ClientStream
	sent *requestCounter
}

func (s countedStream) SendMsg(m any) error {
	s.sent.Add(1)
	return s.ClientStream.SendMsg(m)
}
