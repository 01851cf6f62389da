package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/coordtest"
)

func openSession(t *testing.T, c *clientv3.Client, ttlSeconds int64) *recipes.Session {
	t.Helper()
	s, err := recipes.NewSession(t.Context(), c, &recipes.SessionOptions{TTLSeconds: ttlSeconds})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

func dial(t *testing.T, config clientv3.Config) *clientv3.Client {
	t.Helper()
	client, err := clientv3.New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

// The store is far away, and the client creates one watch after the other. So the last of many waiters begins to watch
// long after a request would have timed out. No watch is created twice.
func TestManyWatchesFarAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const locks = 100
		server, creations := coordtest.Start(t), &farWatches{keys: map[string]int{}}
		config := server.NewLine().Config()
		config.DialOptions = append(config.DialOptions, creations.option())
		client := dial(t, config)
		client.KV = struct{ clientv3.KV }{client.KV} // may translate keys, so the session waits with watches
		waiter := openSession(t, client, 3)
		holder := openSession(t, server.NewClient(t).Client, 60)
		var waiting sync.WaitGroup
		var holds recipes.Holds
		for i := range locks {
			hold, err := recipes.NewMutex(holder, fmt.Sprint(i), nil).Lock(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			holds = append(holds, hold)
			waiting.Go(func() {
				if _, err := recipes.NewMutex(waiter, fmt.Sprint(i), nil).Lock(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(30 * time.Second) // of the bubble's clock
		if err := holds.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		waiting.Wait()
		for key, times := range creations.keys {
			if strings.HasPrefix(key, recipes.DefaultLockPrefix) && times > 1 {
				t.Errorf("the watch of %s was created %d times", key, times)
			}
		}
	})
}

// farWatches counts the requests for watches of each key, and delays the answer to each.
type farWatches struct{ keys map[string]int }

func (w *farWatches) option() grpc.DialOption {
	return grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		stream, err := streamer(ctx, desc, cc, method, opts...)
		if err == nil && strings.HasSuffix(method, "/Watch") {
			stream = farStream{stream, w}
		}
		return stream, err
	})
}

type farStream struct {
	grpc.ClientStream
	watches *farWatches
}

func (s farStream) SendMsg(m any) error {
	if create := m.(*pb.WatchRequest).GetCreateRequest(); create != nil {
		s.watches.keys[string(create.Key)]++ // one stream at a time sends
	}
	return s.ClientStream.SendMsg(m)
}

func (s farStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if err == nil && m.(*pb.WatchResponse).Created {
		time.Sleep(100 * time.Millisecond)
	}
	return err
}

// The store hangs. A call still returns at its deadline, and little later.
func TestDeadlineWhileTheStoreHangs(t *testing.T) {
	const late = 200 * time.Millisecond
	for what, acquire := range map[string]func(context.Context, *recipes.Session) error{
		"Lock": func(ctx context.Context, s *recipes.Session) error {
			_, err := recipes.NewMutex(s, "one", nil).Lock(ctx)
			return err
		},
		"Acquire": func(ctx context.Context, s *recipes.Session) error {
			_, err := recipes.NewSemaphore(s, "one", &recipes.SemaphoreOptions{Limit: 1}).Acquire(ctx, 1)
			return err
		},
	} {
		for _, hangsFirst := range []bool{true, false} {
			synctest.Test(t, func(t *testing.T) {
				server := coordtest.Start(t)
				client := server.NewClient(t)
				s := openSession(t, client.Client, 60)
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				if hangsFirst {
					client.Partition()
				} else {
					if err := acquire(t.Context(), openSession(t, server.NewClient(t).Client, 60)); err != nil {
						t.Fatal(err)
					}
					time.AfterFunc(time.Second/2, client.Partition)
				}
				begun := time.Now()
				err := acquire(ctx, s)
				if took := time.Since(begun); !errors.Is(err, context.DeadlineExceeded) || took > time.Second+late {
					t.Errorf("%s with a second's deadline returned after %v: %v", what, took, err)
				}
				client.Heal()
			})
		}
	}
}

// The waiters that have waited longest are dead. What becomes free goes to a live one, and not only when the leases of the
// dead end.
func TestDeadWaitersStopNobody(t *testing.T) {
	type waiter func(context.Context, *recipes.Session) error
	one := &recipes.SemaphoreOptions{Limit: 1}
	for what, c := range map[string]struct {
		wait waiter
		take func(t *testing.T, s *recipes.Session) (free func()) // takes what the waiters want, if it is there
	}{
		"queue": {
			func(ctx context.Context, s *recipes.Session) error {
				_, err := recipes.NewQueue(s, "mails", nil).Claim(ctx)
				return err
			},
			func(t *testing.T, s *recipes.Session) func() {
				return func() {
					if _, err := recipes.NewQueue(s, "mails", nil).Put(t.Context(), []byte("mail")); err != nil {
						t.Error(err)
					}
				}
			},
		},
		"semaphore": {
			func(ctx context.Context, s *recipes.Session) error {
				_, err := recipes.NewSemaphore(s, "partner", one).Acquire(ctx, 1)
				return err
			},
			func(t *testing.T, s *recipes.Session) func() {
				hold, err := recipes.NewSemaphore(s, "partner", one).Acquire(t.Context(), 1)
				if err != nil {
					t.Fatal(err)
				}
				return func() { _ = hold.Unlock(t.Context()) } // if it fails, the waiter times out
			},
		},
		"election": {
			func(ctx context.Context, s *recipes.Session) error {
				_, err := recipes.NewElection(s, "chief", nil).Campaign(ctx, "v")
				return err
			},
			func(t *testing.T, s *recipes.Session) func() {
				leadership, err := recipes.NewElection(s, "chief", nil).Campaign(t.Context(), "v")
				if err != nil {
					t.Fatal(err)
				}
				return func() { _ = leadership.Resign(t.Context()) } // if it fails, the waiter times out
			},
		},
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := coordtest.Start(t)
				ctx, stop := context.WithCancel(t.Context())
				var waiting sync.WaitGroup
				wait := func(client *coordtest.Client, served func(nth int)) {
					s := openSession(t, client.Client, 60)
					for nth := range 3 {
						time.Sleep(time.Second)
						waiting.Go(func() {
							if err := c.wait(ctx, s); err == nil {
								served(nth)
							}
						})
					}
				}
				free := c.take(t, openSession(t, server.NewClient(t).Client, 60))
				var dead []*coordtest.Client
				for range 5 {
					dead = append(dead, server.NewClient(t))
					wait(dead[len(dead)-1], func(int) { t.Error("a dead waiter was served") })
				}
				served := make(chan int, 3)
				wait(server.NewClient(t), func(nth int) { served <- nth })
				time.Sleep(time.Second)
				for _, client := range dead {
					client.Partition()
				}
				begun := time.Now()
				free()
				if nth := <-served; nth != 0 || time.Since(begun) >= time.Second { // of the bubble's clock
					t.Errorf("live waiter %d was served first, after %v", nth, time.Since(begun))
				}
				stop()
				for _, client := range dead {
					client.Heal()
				}
				waiting.Wait()
			})
		})
	}
}
