package connection_test

import (
	"context"
	"errors"
	"io"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/internal/hedging"
)

// countingMember is a member that counts its calls, and that a test can make ill.
type countingMember struct {
	member
	calls   atomic.Int32
	illness atomic.Pointer[func(context.Context) error] // how it answers; nil: healthy
}

func newCountingMember() *countingMember {
	m := new(countingMember)
	m.answer = func(ctx context.Context) error {
		m.calls.Add(1)
		if illness := m.illness.Load(); illness != nil {
			return (*illness)(ctx)
		}
		return nil
	}
	return m
}

func (m *countingMember) fail(illness func(context.Context) error) { m.illness.Store(&illness) }

func silence(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

// cluster is a client that is connected to several members.
type cluster struct {
	*testing.T
	client  *clientv3.Client
	members []*countingMember
}

func newCluster(t *testing.T, size int, options ...grpc.DialOption) *cluster {
	c, byAddress := &cluster{T: t}, map[string]*member{}
	for i := range size {
		m := newCountingMember()
		c.members = append(c.members, m)
		byAddress["m"+strconv.Itoa(i)+":1"] = &m.member
	}

	c.client = connect(t, connection.Identity{}, byAddress, options...)
	c.client.ActiveConnection().Connect()
	synctest.Wait()
	return c
}

// calledBy returns the members that get a call while f runs.
func (c *cluster) calledBy(f func()) (called []*countingMember) {
	for _, m := range c.members {
		m.calls.Store(0)
	}
	f()
	for _, m := range c.members {
		if m.calls.Load() > 0 {
			called = append(called, m)
		}
	}
	return called
}

func (c *cluster) put(ctx context.Context) (*clientv3.PutResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return c.client.Put(ctx, "k", "v")
}

func (c *cluster) putMany() {
	for range 10 {
		if _, err := c.put(c.Context()); err != nil {
			c.Fatal(err)
		}
	}
}

// serving returns the member that gets the client's requests. It fails the test unless there is exactly one.
func (c *cluster) serving() *countingMember {
	c.Helper()
	called := c.calledBy(c.putMany)
	if len(called) != 1 {
		c.Fatalf("the requests have gone to %d members, want one", len(called))
	}
	return called[0]
}

func TestClientLeavesOnlyAMemberThatFails(t *testing.T) {
	for name, row := range map[string]struct {
		answer func(context.Context) error
		leaves bool
	}{
		"silent":     {silence, true},
		"no leader":  {answering(rpctypes.ErrGRPCNoLeader).answer, true},
		"overloaded": {answering(rpctypes.ErrGRPCRequestTooManyRequests).answer, true},
		"behind":     {answering(rpctypes.ErrGRPCFutureRev).answer, true},
		"denied":     {answering(rpctypes.ErrGRPCPermissionDenied).answer, false},
		"no lease":   {answering(rpctypes.ErrGRPCLeaseNotFound).answer, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3)
			first := c.serving()
			first.fail(row.answer)

			var err error
			if called := c.calledBy(func() { _, err = c.put(t.Context()) }); err == nil || len(called) != 1 || first.calls.Load() != 1 {
				t.Errorf("%s: the put has reached %d members and returned %v, want one call and its error", name, len(called), err)
			}

			first.illness.Store(nil)
			if left := c.serving() != first; left != row.leaves {
				t.Errorf("%s: the client has left the member: %t, want %t", name, left, row.leaves)
			}
		})
	}
}

// forward answers as a follower answers a write.
func forward(ctx context.Context) error {
	return grpc.SetTrailer(ctx, metadata.Pairs(coordv1.ForwardedTrailer, "true"))
}

// lead makes all other members forward. leader may be nil.
func (c *cluster) lead(leader *countingMember) {
	for _, m := range c.members {
		m.fail(forward)
	}
	if leader != nil {
		leader.illness.Store(nil)
	}
}

func TestWriterFollowsTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		for i, leader := range c.members {
			c.lead(leader)
			time.Sleep(time.Minute)
			c.putMany()
			if c.serving() != leader {
				t.Errorf("a minute after member %d became the leader, the writes go to another one", i)
			}
		}
	})
}

func TestWriterWithoutTheLeaderSettles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		first := c.serving()
		c.lead(nil)
		c.putMany()
		if c.serving() != first {
			t.Error("all members forward, and the client has not returned to its first choice")
		}
	})
}

func TestWriterPrefersAFollowerToALeaderThatHasFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		leader := c.members[0]
		c.lead(leader)
		c.putMany()

		leader.fail(silence)
		if _, err := c.put(t.Context()); err == nil {
			t.Fatal("a silent member has answered")
		}
		if called := c.calledBy(c.putMany); slices.Contains(called, leader) {
			t.Error("the followers have sent the client back to the silent member")
		}
	})
}

func TestHedgedRequestTriesEachMemberOnce(t *testing.T) {
	for healthy := range 5 {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 5)
			for i, m := range c.members {
				if i != healthy {
					m.fail(silence)
				}
			}

			if _, err := recipes.Hedge(t.Context(), c.client, c.put); err != nil {
				t.Fatal(err)
			}
			for i, m := range c.members {
				if calls := m.calls.Load(); calls > 1 {
					t.Errorf("member %d has got %d copies, want at most one", i, calls)
				}
			}
			if c.serving() != c.members[healthy] {
				t.Error("the client has not moved to the member that answered")
			}
		})
	}
}

// During an election the live members refuse copies, and so move behind the dead leader.
func TestCopiesAvoidAMemberThatOwesAnAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		for _, m := range c.members {
			m.fail(answering(rpctypes.ErrGRPCNoLeader).answer)
		}
		dead := c.members[0]
		dead.fail(silence)
		time.AfterFunc(2*time.Second, func() { c.members[1].illness.Store(nil) })

		if _, err := recipes.Hedge(t.Context(), c.client, c.put); err != nil || dead.calls.Load() != 1 {
			t.Errorf("the request returns %v after %d calls of the dead member, want success after one", err, dead.calls.Load())
		}
	})
}

// The chance that 60 fair choices miss one of three members is below 1 in 10^10.
const choices = 60

func TestClientsSpreadOverTheMembers(t *testing.T) {
	chosen := map[int]bool{}
	for range choices {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3)
			chosen[slices.Index(c.members, c.serving())] = true
		})
	}
	if len(chosen) != 3 {
		t.Errorf("%d clients use only the members %v", choices, chosen)
	}
}

func TestClientReturnsToMembersThatHaveFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		for range 2 { // as in a rolling restart
			m := c.serving()
			m.fail(silence)
			if _, err := c.put(t.Context()); err == nil {
				t.Fatal("a silent member has answered")
			}
			m.illness.Store(nil)
		}

		chosen := map[*countingMember]bool{}
		for range choices {
			time.Sleep(time.Minute)
			chosen[c.serving()] = true
		}
		if len(chosen) != 3 {
			t.Errorf("in an hour the client has used %d members, want all three", len(chosen))
		}
	})
}

// openStreams opens as many streams as there are members, and returns the members that they reach.
func (c *cluster) openStreams(ctx context.Context) []*countingMember {
	return c.calledBy(func() {
		for range c.members {
			stream, err := pb.NewWatchClient(c.client.ActiveConnection()).Watch(ctx)
			if err != nil {
				c.Fatal(err)
			}
			if _, err := stream.Recv(); !errors.Is(err, io.EOF) {
				c.Fatal(err)
			}
		}
	})
}

// A watch that finds its member behind opens a new stream to get away from it.
func TestStreamsGoToAllMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if called := newCluster(t, 3).openStreams(t.Context()); len(called) != 3 {
			t.Errorf("three streams have reached %d members, want all", len(called))
		}
	})
}

func TestStreamsCanFollowRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		if called := c.openStreams(hedging.FollowRequests(t.Context())); len(called) != 1 || called[0] != c.serving() {
			t.Errorf("the streams have reached %d members, want only the one that serves the requests", len(called))
		}
	})
}

func TestServiceConfigOfTheCallerWins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, grpc.WithDefaultServiceConfig(`{"loadBalancingPolicy": "round_robin"}`))
		if called := c.calledBy(c.putMany); len(called) != 3 {
			t.Errorf("round robin has reached %d members, want all three", len(called))
		}
	})
}

// The interceptors of the caller come first, so they see one request however many members it passes.
func TestInterceptorOfTheCallerSeesOneRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		seen := 0
		c := newCluster(t, 3, grpc.WithChainUnaryInterceptor(func(
			ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
		) error {
			seen++
			return invoke(ctx, method, request, reply, conn, opts...)
		}))
		c.serving().fail(answering(status.Error(codes.Unavailable, storeerr.JoiningText)).answer)

		seen = 0
		if _, err := c.put(t.Context()); err != nil || seen != 1 {
			t.Errorf("the put returns %v, and the interceptor has seen %d requests; want success and one", err, seen)
		}
	})
}
