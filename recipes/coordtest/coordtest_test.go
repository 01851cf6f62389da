package coordtest_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/v3lockpb"
	"github.com/coordd/coordd/recipes/coordtest"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestUnusedServer(t *testing.T) {
	inAndOut(t, func(t *testing.T) { coordtest.Start(t) })
}

func TestServersAreSeparate(t *testing.T) {
	inAndOut(t, func(t *testing.T) {
		a, b := coordtest.Start(t).NewClient(t), coordtest.Start(t).NewClient(t)
		put(t, a, "key", "a")
		if v := get(t, b, "key"); v != "" {
			t.Errorf("the second server has %q, want no value", v)
		}
	})
}

func TestClientsOfOneServer(t *testing.T) {
	inAndOut(t, func(t *testing.T) {
		server := coordtest.Start(t)
		a, b := server.NewClient(t), server.NewClient(t)
		put(t, a, "key", "a")
		a.Partition()
		if v := get(t, b, "key"); v != "a" {
			t.Errorf("the second client reads %q, want a", v)
		}
		put(t, b, "key", "b")
		a.Heal()
		if v := get(t, a, "key"); v != "b" {
			t.Errorf("the client reads %q after Heal, want b", v)
		}
	})
}

func TestLeaseRunsOutByTheBubblesClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := coordtest.Start(t).NewClient(t)
		lease, err := c.Grant(t.Context(), 3600)
		if err != nil {
			t.Fatal(err)
		}
		put(t, c, "key", "value", clientv3.WithLease(lease.ID))
		time.Sleep(time.Hour - time.Second)
		if get(t, c, "key") == "" {
			t.Error("the lease expired before its TTL")
		}
		time.Sleep(2 * time.Second)
		if get(t, c, "key") != "" {
			t.Error("the lease did not expire after its TTL")
		}
	})
}

func TestPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := coordtest.Start(t).NewClient(t)
		put(t, c, "key", "before")
		c.Partition()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		cut := time.Now()
		if _, err := c.Get(ctx, "key"); !errors.Is(err, context.DeadlineExceeded) || time.Since(cut) != time.Minute {
			t.Errorf("Get in a partition returned after %v: %v", time.Since(cut), err)
		}
		c.Break() // the client cannot connect again
		unanswered := make(chan error, 1)
		go func() {
			_, err := c.Get(t.Context(), "key")
			unanswered <- err
		}()
		time.Sleep(time.Hour) // both ends try to connect and give up
		select {
		case err := <-unanswered:
			t.Errorf("Get returned before Heal: %v", err)
		default:
		}
		c.Heal()
		if err := <-unanswered; err != nil {
			t.Error(err)
		}
	})
}

func TestDropReplies(t *testing.T) {
	for how, name := range map[coordtest.Loss]string{coordtest.BreakConnection: "broken", coordtest.StaySilent: "silent"} {
		t.Run(name, func(t *testing.T) {
			inAndOut(t, func(t *testing.T) {
				server := coordtest.Start(t)
				c, other := server.NewClient(t), server.NewClient(t)
				put(t, c, "key", "before")
				c.DropReplies(2, how)
				for _, value := range []string{"one", "two"} {
					ctx, cancel := context.WithCancel(t.Context())
					stop := cancelWhen(ctx, cancel, other, "key", value, how)
					_, err := c.Put(ctx, "key", value)
					if code := status.Code(err); code != codes.Unavailable && code != codes.Canceled && !errors.Is(err, context.Canceled) {
						t.Errorf("Put with a lost reply: %v", err)
					}
					stop()
					if v := get(t, other, "key"); v != value {
						t.Errorf("the store has %q, want %q", v, value)
					}
				}
				put(t, c, "key", "three")
			})
		})
	}
}

// cancelWhen cancels a call that gets no answer, once another client sees its effect.
func cancelWhen(ctx context.Context, cancel func(), c *coordtest.Client, key, value string, how coordtest.Loss) (stop func()) {
	if how != coordtest.StaySilent {
		return cancel
	}
	created, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for resp := range c.Watch(ctx, key, clientv3.WithCreatedNotify()) {
			if resp.Created {
				close(created)
			}
			for _, e := range resp.Events {
				if string(e.Kv.Value) == value {
					cancel()
				}
			}
		}
	}()
	<-created
	return func() {
		cancel()
		<-done
	}
}

func TestWatchResumes(t *testing.T) {
	inAndOut(t, func(t *testing.T) {
		server := coordtest.Start(t)
		watcher, writer := server.NewClient(t), server.NewClient(t)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		events := watcher.Watch(ctx, "key", clientv3.WithCreatedNotify())
		<-events
		put(t, writer, "key", "1")
		watcher.Break()
		put(t, writer, "key", "2")
		watcher.Partition()
		put(t, writer, "key", "3")
		watcher.Break()
		watcher.Heal()
		put(t, writer, "key", "4")
		var seen []string
		for resp := range events {
			if err := resp.Err(); err != nil {
				t.Fatal(err)
			}
			for _, e := range resp.Events {
				seen = append(seen, string(e.Kv.Value))
			}
			if len(seen) >= 4 {
				break
			}
		}
		if want := []string{"1", "2", "3", "4"}; !slices.Equal(seen, want) {
			t.Errorf("the watch returned %q, want %q", seen, want)
		}
	})
}

func TestPause(t *testing.T) {
	inAndOut(t, func(t *testing.T) {
		server := coordtest.Start(t)
		a, b := server.NewClient(t), server.NewClient(t)
		put(t, a, "key", "before")
		server.Pause()
		server.Pause()
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		if _, err := b.Get(ctx, "key"); err == nil {
			t.Error("a paused server answered a Get")
		}
		answered := make(chan error, 1)
		go func() {
			_, err := a.Put(t.Context(), "key", "after")
			answered <- err
		}()
		server.Resume()
		server.Resume()
		if err := <-answered; err != nil {
			t.Error(err)
		}
		if v := get(t, b, "key"); v != "after" {
			t.Errorf("the store has %q, want after", v)
		}
	})
}

func TestLeasesInAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := coordtest.Start(t)
		short, long := newUser(t, server, 30), newUser(t, server, 300)
		holds := []interface{ Valid() error }{short.lock(t, "short"), long.lock(t, "long")}
		server.Pause()
		time.Sleep(time.Minute)
		if err := holds[0].Valid(); err == nil {
			t.Error("a hold is valid without a renewal for twice its TTL")
		}
		server.Resume()
		synctest.Wait()
		if _, err := short.KeepAliveOnce(t.Context(), short.session.Lease()); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			t.Errorf("KeepAliveOnce of an expired lease: %v", err)
		}
		if err := holds[1].Valid(); err != nil {
			t.Error(err)
		}
	})
}

// failing is a testing.TB that records failures.
type failing struct {
	testing.TB
	failed bool
}

func (f *failing) Errorf(string, ...any) { f.failed = true }

func TestExpireLease(t *testing.T) {
	inAndOut(t, func(t *testing.T) {
		tb := &failing{TB: t}
		server := coordtest.Start(tb)
		c := server.NewClient(t)
		lease, err := c.Grant(t.Context(), 60)
		if err != nil {
			t.Fatal(err)
		}
		put(t, c, "key", "value", clientv3.WithLease(lease.ID))
		server.Pause()
		server.ExpireLease(lease.ID)
		server.Resume()
		if v := get(t, c, "key"); v != "" || tb.failed {
			t.Errorf("ExpireLease failed: %t; the key has the value %q, want none", tb.failed, v)
		}
		if server.ExpireLease(lease.ID); !tb.failed {
			t.Error("ExpireLease of an expired lease did not fail the test")
		}
	})
}

// An idle server lets the bubble's clock advance, so hours pass quickly.
func TestIdleHours(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := coordtest.Start(t).NewClient(t)
		put(t, c, "key", "value")
		synctest.Wait()
		time.Sleep(3 * time.Hour)
		if v := get(t, c, "key"); v != "value" {
			t.Errorf("after three hours, the value is %q", v)
		}
	})
}

func TestExample(t *testing.T) { synctest.Test(t, testLeadershipPassesOn) }

// Programs that use etcd's own library can be tested as well.
func TestEtcdsLibrary(t *testing.T) {
	inAndOut(t, func(t *testing.T) {
		server := coordtest.Start(t)
		elect := func() (*coordtest.Client, *concurrency.Session, *concurrency.Election) {
			c := server.NewClient(t)
			session, err := concurrency.NewSession(c.Client, concurrency.WithTTL(2))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { session.Close() })
			return c, session, concurrency.NewElection(session, "/scheduler")
		}
		a, sessionA, first := elect()
		_, _, second := elect()
		if err := first.Campaign(t.Context(), "first"); err != nil {
			t.Fatal(err)
		}
		a.Partition()
		if err := second.Campaign(t.Context(), "second"); err != nil {
			t.Fatal(err)
		}
		<-sessionA.Done()
		a.Heal()
		if leader, err := first.Leader(t.Context()); err != nil || string(leader.Kvs[0].Value) != "second" {
			t.Errorf("the leader is %v, %v, want second", leader, err)
		}
	})
}

// A client of the lock service waits in the server.
func TestLockService(t *testing.T) {
	inAndOut(t, func(t *testing.T) {
		server := coordtest.Start(t)
		a, b := server.NewClient(t), server.NewClient(t)
		lease, err := a.Grant(t.Context(), 60)
		if err != nil {
			t.Fatal(err)
		}
		locked, err := v3lockpb.NewLockClient(a.ActiveConnection()).Lock(t.Context(), &v3lockpb.LockRequest{Name: []byte("job"), Lease: int64(lease.ID)})
		if err != nil {
			t.Fatal(err)
		}
		got := make(chan error, 1)
		go func() {
			_, err := v3lockpb.NewLockClient(b.ActiveConnection()).Lock(t.Context(), &v3lockpb.LockRequest{Name: []byte("job")})
			got <- err
		}()
		events := a.Watch(t.Context(), "job/", clientv3.WithPrefix(), clientv3.WithRev(locked.Header.Revision+1))
		if resp := <-events; len(resp.Events) != 1 || !resp.Events[0].IsCreate() {
			t.Fatalf("the second client has not entered the queue: %v", resp)
		}
		server.ExpireLease(lease.ID)
		if err := <-got; err != nil {
			t.Error(err)
		}
	})
}

// A program that makes its own client gets a configuration, or only an endpoint.
func TestProgramsWithTheirOwnClients(t *testing.T) {
	s := coordtest.Start(t)
	line := s.NewLine()
	for what, config := range map[string]clientv3.Config{
		"a configuration": line.Config(), "an endpoint": {Endpoints: []string{s.Listen(t)}, Logger: zap.NewNop()},
	} {
		c, err := clientv3.New(config)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if _, err := c.Put(t.Context(), "k", what); err != nil {
			t.Errorf("Put by a client with %s: %v", what, err)
		}
	}
	line.Break()
	c := s.NewClient(t)
	if _, err := c.Get(t.Context(), "k"); err != nil {
		t.Error(err)
	}
}

// TestPlanOfVoters asks for the state of the member, which needs parts that the other services do not.
func TestPlanOfVoters(t *testing.T) {
	c := coordtest.Start(t).NewClient(t)
	if _, err := coordv1.NewVotersClient(c.ActiveConnection()).Plan(t.Context(), &coordv1.PlanRequest{}); err != nil {
		t.Fatal(err)
	}
}
