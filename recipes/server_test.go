package recipes

import (
	"context"
	"flag"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/internal/keys"
)

// stores has the stores for tests, by name. TestMain sets "coordd" and "etcd". Each test uses its
// own prefix.
var stores = map[string]*store{}

// realCoordd is for tests of what only coordd has, also with -on-etcd.
var realCoordd = new(store)

// coorddIsEtcd reports whether the store named "coordd" is an etcd: see TestMain.
func coorddIsEtcd() bool { return flag.Lookup("on-etcd").Value.String() == "true" }

// store runs one server for all tests that use it.
type store struct {
	run  func() (endpoint string, stop func(), err error)
	once sync.Once

	endpoint string
	stop     func()
	err      error
}

func (s *store) start() (endpoint string, err error) {
	s.once.Do(func() { s.endpoint, s.stop, s.err = s.run() })
	return s.endpoint, s.err
}

// needStore returns the store with a name.
func needStore(tb testing.TB, name string) *store {
	tb.Helper()
	if name == "etcd" {
		testenv.NeedBuilt(tb, testenv.Etcd)
	}
	return stores[name]
}

func startServer(tb testing.TB) (endpoint string) { return startStore(tb, "coordd") }

func startStore(tb testing.TB, name string) (endpoint string) {
	tb.Helper()
	endpoint, err := needStore(tb, name).start()
	if err != nil {
		tb.Fatalf("start of the store for %s: %v", tb.Name(), err)
	}
	return endpoint
}

// onEachStore runs a test on coordd and on etcd.
func onEachStore(t *testing.T, test func(*fixture)) {
	for name := range stores {
		t.Run(name, func(t *testing.T) { test(newFixtureOn(t, name)) })
	}
}

func newClient(endpoint string, opts ...grpc.DialOption) (*clientv3.Client, error) {
	config := cluster.Config(endpoint)
	config.DialOptions = opts
	return clientv3.New(config)
}

func dial(tb testing.TB, endpoint string, opts ...grpc.DialOption) *clientv3.Client {
	tb.Helper()
	c, err := newClient(endpoint, opts...)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { c.Close() })
	return c
}

func openSession(tb testing.TB, c *clientv3.Client, ttlSeconds int64) *Session {
	tb.Helper()
	s, err := NewSession(tb.Context(), c, &SessionOptions{TTLSeconds: ttlSeconds})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { s.Close() })
	return s
}

// fixture is a client, a session and a prefix that only this test uses.
type fixture struct {
	*testing.T
	client  *clientv3.Client
	session *Session
	options *MutexOptions
	began   int64 // the revision before the test; 0 in a store of its own
}

func newFixture(t *testing.T, opts ...grpc.DialOption) *fixture {
	return newFixtureOn(t, "coordd", opts...)
}

func newFixtureOn(t *testing.T, store string, opts ...grpc.DialOption) *fixture {
	t.Helper()
	f := &fixture{T: t, client: dial(t, startStore(t, store), opts...), options: &MutexOptions{Prefix: "/" + t.Name() + "/" + keys.NewAttempt()}}
	f.session = openSession(t, f.client, 60)
	f.began = currentRevision(t, f.client.Endpoints()[0])
	if store == "coordd" {
		f.session.awaitStore(t)
	}
	return f
}

// awaitStore returns when the session knows that its store is coordd.
func (s *Session) awaitStore(t *testing.T) {
	for !coorddIsEtcd() && !s.store.isCoordd.Load() {
		if err := s.Valid(); err != nil || t.Context().Err() != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Millisecond)
	}
}

// newOwnStoreFixture starts a store for a test that changes something for all users of the store.
func newOwnStoreFixture(t *testing.T) *fixture { return newOwnStoreFixtureOn(t, "coordd") }

// onEachOwnStore runs a test on a coordd and on an etcd, which no other test uses.
func onEachOwnStore(t *testing.T, test func(*fixture)) {
	for name := range stores {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(newOwnStoreFixtureOn(t, name))
		})
	}
}

func newOwnStoreFixtureOn(t *testing.T, store string) *fixture {
	return needStore(t, store).ownFixture(t)
}

// ownFixture starts another server of this kind.
func (s *store) ownFixture(t *testing.T) *fixture {
	t.Helper()
	endpoint, stop, err := s.run()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stop)
	f := &fixture{T: t, client: dial(t, endpoint), options: &MutexOptions{}}
	f.session = openSession(t, f.client, 60)
	return f
}

func (f *fixture) mutex(s *Session, name string) *Mutex { return NewMutex(s, name, f.options) }

func (f *fixture) lock(m *Mutex) *Hold {
	f.Helper()
	h, err := m.Lock(f.Context())
	if err != nil {
		f.Fatal(err)
	}
	return h
}

func (f *fixture) unlock(h *Hold) {
	f.Helper()
	if err := h.Unlock(f.Context()); err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) revision() int64 {
	f.Helper()
	resp, err := f.client.Get(f.Context(), "/")
	if err != nil {
		f.Fatal(err)
	}
	return resp.Header.Revision
}

// currentRevision asks with a client of its own, so that tests which count or disturb requests do not see it.
func currentRevision(t *testing.T, endpoint string) int64 {
	t.Helper()
	resp, err := dial(t, endpoint).Get(t.Context(), "/")
	if err != nil {
		t.Fatal(err)
	}
	return resp.Header.Revision
}

// commitsSince counts the commits after a revision. It leaves out those that only delete keys of earlier tests, whose
// leases can expire at any time.
func (f *fixture) commitsSince(revision int64) int64 {
	f.Helper()
	now := f.revision()
	if now == revision {
		return 0
	}
	ctx, cancel := context.WithCancel(f.Context())
	defer cancel()
	commits := map[int64]bool{}
	client := dial(f.T, f.client.Endpoints()[0])
	for resp := range client.Watch(ctx, "\x00", clientv3.WithFromKey(), clientv3.WithRev(revision+1)) {
		var last int64
		for _, e := range resp.Events {
			last = e.Kv.ModRevision
			if last <= now && (e.Type == clientv3.EventTypePut || f.deletesOwnKey(client, e)) {
				commits[last] = true
			}
		}
		if last >= now {
			return int64(len(commits))
		}
	}
	f.Fatalf("the watch ended before revision %d", now)
	return 0
}

// deletesOwnKey reports whether the key of a deletion was created during this test. It does not rely on PrevKv, which a busy
// etcd can omit from the first events of a watch.
func (f *fixture) deletesOwnKey(client *clientv3.Client, e *clientv3.Event) bool {
	f.Helper()
	before, err := client.Get(f.Context(), string(e.Kv.Key), clientv3.WithRev(e.Kv.ModRevision-1))
	if err != nil {
		f.Fatal(err)
	}
	return before.Kvs[0].CreateRevision > f.began
}

// queue returns the queue's keys, oldest first.
func (f *fixture) queue(m *Mutex) []string {
	f.Helper()
	resp, err := f.client.Get(f.Context(), m.path+keys.QueueDir, clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend))
	if err != nil {
		f.Fatal(err)
	}
	var keys []string
	for _, kv := range resp.Kvs {
		keys = append(keys, string(kv.Key))
	}
	return keys
}

// awaitQueue returns once the queue has n entries.
func (f *fixture) awaitQueue(m *Mutex, n int) []string {
	f.Helper()
	f.awaitKeys(m.path+keys.QueueDir, n)
	return f.queue(m)
}

// awaitKeys returns once there are n keys with a prefix.
func (f *fixture) awaitKeys(prefix string, n int) {
	f.Helper()
	ctx, cancel := context.WithCancel(f.Context())
	defer cancel()
	for range f.client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify()) {
		if f.countKeys(prefix) == n {
			return
		}
	}
	f.Fatalf("the watch of %s broke", prefix)
}

func (f *fixture) countKeys(prefix string) int {
	f.Helper()
	resp, err := f.client.Get(f.Context(), prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		f.Fatal(err)
	}
	return int(resp.Count)
}

type outcome struct {
	hold *Hold
	err  error
}

// lockLater locks on another goroutine and delivers the outcome.
func (f *fixture) lockLater(ctx context.Context, m *Mutex) <-chan outcome {
	done := make(chan outcome, 1)
	go func() {
		h, err := m.Lock(ctx)
		done <- outcome{h, err}
	}()
	return done
}
