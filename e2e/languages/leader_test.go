//go:build long

package languages

import (
	"net/http"
	"net/http/httputil"
	"net/url"
	"path"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
)

// manyLocks is well above the number of locks after which a client looks for the leader.
const manyLocks = 25

// tap is an endpoint that counts the calls that it passes to a member.
type tap struct {
	url string

	mu    sync.Mutex
	calls map[string]int // by the last part of the path
}

// newTap returns a tap whose answers go through the edits.
func newTap(t *testing.T, m *cluster.Member, edits ...func(*http.Response)) *tap {
	t.Helper()
	member, err := url.Parse(m.ClientURL)
	testenv.Must(t, err)
	proxy, transport := httputil.NewSingleHostReverseProxy(member), &http.Transport{TLSClientConfig: cluster.TLS()}
	t.Cleanup(transport.CloseIdleConnections)
	proxy.Transport = transport
	proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	proxy.ModifyResponse = func(r *http.Response) error {
		for _, edit := range edits {
			edit(r)
		}
		return nil
	}

	p := &tap{calls: map[string]int{}}
	p.url = serveTLS(t, func(w http.ResponseWriter, r *http.Request) {
		p.mu.Lock()
		p.calls[path.Base(r.URL.Path)]++
		p.mu.Unlock()
		proxy.ServeHTTP(w, r)
	})
	return p
}

func (p *tap) count(method string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.calls[method]
}

// wantOnlyProbes checks that the client has sent nothing to this endpoint but at most n questions whether it leads.
func (p *tap) wantOnlyProbes(t *testing.T, n int) {
	t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	total := 0
	for _, calls := range p.calls {
		total += calls
	}
	if total > n || total != p.calls["open"] {
		t.Errorf("%s got the calls %v, want at most %d, all of open", p.url, p.calls, n)
	}
}

// roles returns the leader and the followers.
func (s *site) roles(t *testing.T) (leader *cluster.Member, followers []*cluster.Member) {
	t.Helper()
	leader, err := s.Leader(harness.Context(t), s.root)
	testenv.Must(t, err)
	return leader, slices.DeleteFunc(slices.Clone(s.Members), func(m *cluster.Member) bool { return m == leader })
}

// repeat starts a contender that repeats its call, with the taps as its endpoints.
func (s stage) repeat(t *testing.T, task task, taps ...*tap) *contender {
	t.Helper()
	var endpoints []string
	for _, p := range taps {
		endpoints = append(endpoints, p.url)
	}
	task.Repeat, task.Credentials = true, newCredentials(t, "app", endpoints...)
	return s.start(t, task)
}

// cycle lets a repeating contender take and release its lock n times.
func (c *contender) cycle(t *testing.T, n int) {
	t.Helper()
	for range n {
		c.holds(t)
		c.ask(t, "return", "returned null")
	}
}

// cycleUntilAt cycles until the contender acquires at an endpoint.
func (c *contender) cycleUntilAt(t *testing.T, p *tap) {
	t.Helper()
	harness.AwaitEvery(t, time.Millisecond, c.language+" does not move to the leader", func() bool {
		c.cycle(t, 1)
		return p.count("acquire") > 0
	})
}

// testLeaderSearch checks which clients move to the leader. Its cases share a cluster, and run one at a time.
func testLeaderSearch(t *testing.T, libraries []language) {
	s := newSite(t)
	for name, test := range map[string]func(*testing.T, stage){
		"writer":          testWriterMoves,
		"reader":          testReaderStays,
		"short script":    testShortScriptStays,
		"no header":       testStaysWithoutHeader,
		"failing leader":  testAvoidsLeaderThatCannotCommit,
		"after a failure": testDoesNotReturnToFailedLeader,
		"frozen follower": testSearchPassesFrozenFollower,
	} {
		for _, l := range libraries {
			t.Run(l.name+"/"+name, func(t *testing.T) { test(t, stage{site: s, language: l, lock: t.Name()}) })
		}
	}
	t.Run("frozen leader", func(t *testing.T) { testHoldsOutlastFrozenLeader(t, s, libraries) })
}

func testWriterMoves(t *testing.T, s stage) {
	leader, followers := s.roles(t)
	for position := range s.Members {
		at, others := newTap(t, leader), []*tap{newTap(t, followers[0]), newTap(t, followers[1])}
		s.lock += "+" // the contender before keeps its lock
		c := s.repeat(t, task{}, slices.Insert(slices.Clone(others), position, at)...)
		c.cycleUntilAt(t, at)

		before := at.count("acquire")
		c.cycle(t, manyLocks)
		if got := at.count("acquire") - before; got < manyLocks-1 { // the first may have been counted before
			t.Errorf("the leader is endpoint %d, and got %d of %d acquisitions", position, got, manyLocks)
		}
		others[1].wantOnlyProbes(t, 1)
	}
}

func testReaderStays(t *testing.T, s stage) {
	leader, followers := s.roles(t)
	at := newTap(t, leader)
	c := s.repeat(t, task{Call: "leader"}, newTap(t, followers[0]), at)
	for range manyLocks {
		c.expect(t, "returned null")
	}
	at.wantOnlyProbes(t, 0)
}

func testShortScriptStays(t *testing.T, s stage) {
	leader, followers := s.roles(t)
	at := newTap(t, leader)
	c := s.repeat(t, task{}, newTap(t, followers[0]), at)
	c.cycle(t, 5)
	at.wantOnlyProbes(t, 0)
}

func testStaysWithoutHeader(t *testing.T, s stage) {
	leader, followers := s.roles(t)
	at := newTap(t, leader)
	older := newTap(t, followers[0], func(r *http.Response) { r.Header.Del(coordv1.LeaderHeader) })
	s.repeat(t, task{}, older, at).cycle(t, manyLocks)
	at.wantOnlyProbes(t, 0)
}

func unavailable(r *http.Response) { r.StatusCode = http.StatusServiceUnavailable }

// testAvoidsLeaderThatCannotCommit: the header alone moves no client, and a search that finds nothing is not repeated at once.
func testAvoidsLeaderThatCannotCommit(t *testing.T, s stage) {
	leader, followers := s.roles(t)
	failing, other := newTap(t, leader, unavailable), newTap(t, followers[1])
	c := s.repeat(t, task{}, newTap(t, followers[0]), failing, other)
	c.cycle(t, manyLocks)
	harness.Await(t, "the client does not look for the leader", func() bool { return failing.count("open") > 0 })

	c.cycle(t, manyLocks)
	failing.wantOnlyProbes(t, 1)
	other.wantOnlyProbes(t, 1)
}

func testDoesNotReturnToFailedLeader(t *testing.T, s stage) {
	leader, followers := s.roles(t)
	var once sync.Once
	at := newTap(t, leader, func(r *http.Response) { once.Do(func() { unavailable(r) }) }) // that is the login
	s.repeat(t, task{}, at, newTap(t, followers[0])).cycle(t, manyLocks)
	if n := at.count("open") + at.count("acquire"); n > 0 {
		t.Errorf("the leader got %d calls after it had failed", n)
	}
}

// testSearchPassesFrozenFollower: no call of the application goes to the frozen member, so none can wait for it.
func testSearchPassesFrozenFollower(t *testing.T, s stage) {
	leader, followers := s.roles(t)
	at, frozen := newTap(t, leader), newTap(t, followers[1])
	followers[1].Signal(syscall.SIGSTOP)
	defer followers[1].Signal(syscall.SIGCONT)

	s.repeat(t, task{}, newTap(t, followers[0]), frozen, at).cycleUntilAt(t, at)
	frozen.wantOnlyProbes(t, 1)
}

// testHoldsOutlastFrozenLeader uses the shortest TTL that survives the failure of a member.
func testHoldsOutlastFrozenLeader(t *testing.T, s *site, libraries []language) {
	const ttl = 5
	leader, followers := s.roles(t)
	var holders []*contender
	for _, l := range libraries {
		at := newTap(t, leader)
		own := stage{site: s, language: l, lock: t.Name() + l.name}
		c := own.repeat(t, task{TTL: ttl}, newTap(t, followers[0]), at, newTap(t, followers[1]))
		c.cycleUntilAt(t, at)

		// A session that was opened before the move may still be renewed at the follower.
		for opened := at.count("open"); at.count("open") == opened; {
			c.cycle(t, 1)
		}
		c.holds(t)
		holders = append(holders, c)
	}

	leader.Signal(syscall.SIGSTOP)
	defer leader.Signal(syscall.SIGCONT)
	time.Sleep(ttl * time.Second) // only a renewal at another member can outlast this
	for _, c := range holders {
		c.ask(t, "check", "valid")
		c.ask(t, "return", "returned null")
	}
}
