package coordtest_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/coordtest"
)

func TestConsumersOfOneSessionDoNotFight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const items = 200
		queue, sent := newProducer(t, coordtest.Start(t))
		for range items {
			_, err := queue.Put(t.Context(), []byte("mail"))
			testenv.Must(t, err)
		}
		sent.Store(0)

		inCrowd(items, func(int) {
			delivery, err := queue.Claim(within(t, time.Minute))
			if err == nil {
				err = delivery.Ack(t.Context())
			}
			if err != nil {
				t.Error(err)
			}
		})

		if n := sent.Load(); n > 7*items { // racing against all others takes about ten each
			t.Errorf("%d items took %d transactions", items, n)
		}
		if n, err := queue.Len(t.Context()); n != 0 || err != nil {
			t.Errorf("the queue has %d items left: %v", n, err)
		}
	})
}

func TestConsumersOfOneSessionWaitInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const consumers = 20
		queue, _ := newProducer(t, coordtest.Start(t))
		served := make(chan int, consumers)
		for i := range consumers {
			go func() {
				if _, err := queue.Claim(within(t, time.Minute)); err != nil {
					t.Error(err)
				}
				served <- i
			}()
			time.Sleep(100 * time.Millisecond)
		}

		for want := range consumers {
			_, err := queue.Put(t.Context(), []byte("mail"))
			testenv.Must(t, err)
			if got := <-served; got != want {
				t.Errorf("item %d went to consumer %d", want, got)
			}
		}
	})
}

// The first consumers wait in the store, and the last two in the process.
func TestConsumerOutlastsThoseThatGiveUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		queue, _ := newProducer(t, coordtest.Start(t))
		claim := func(limit time.Duration, result chan<- error) {
			go func() {
				_, err := queue.Claim(within(t, limit))
				result <- err
			}()
			time.Sleep(50 * time.Millisecond)
		}

		const first = 20
		early, hasty, patient := make(chan error, first), make(chan error), make(chan error)
		for range first {
			claim(5*time.Second, early)
		}
		claim(time.Second, hasty)
		claim(time.Minute, patient)

		if err := <-hasty; !errors.Is(err, context.DeadlineExceeded) || len(early) > 0 {
			t.Errorf("a consumer has not ended at its own deadline: %v", err)
		}
		for range first {
			if err := <-early; !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("one of the first consumers: %v", err)
			}
		}

		_, err := queue.Put(t.Context(), []byte("mail"))
		testenv.Must(t, err)
		testenv.Must(t, <-patient)
	})
}

func TestClaimThatEndsAfterItsReadDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := coordtest.Start(t)
		producer, _ := newProducer(t, server)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		// The caller gives up as the answer to its read arrives. A request that is sent afterwards still reaches the store.
		config := server.NewLine().Config()
		config.DialOptions = append(config.DialOptions, grpc.WithChainUnaryInterceptor(
			func(call context.Context, method string, r, answer any, conn *grpc.ClientConn, send grpc.UnaryInvoker, o ...grpc.CallOption) error {
				err := send(context.WithoutCancel(call), method, r, answer, conn, o...)
				if strings.Contains(fmt.Sprint(r), "mails") {
					cancel()
				}
				return err
			}))
		client, err := clientv3.New(config)
		testenv.Must(t, err)
		defer client.Close()
		session, err := recipes.NewSession(t.Context(), client, nil)
		testenv.Must(t, err)
		defer session.Close()

		_, err = producer.Put(t.Context(), []byte("mail"))
		testenv.Must(t, err)
		if _, err := recipes.NewQueue(session, "mails", nil).Claim(ctx); !errors.Is(err, context.Canceled) {
			t.Fatalf("the cancelled Claim returned %v", err)
		}

		delivery, err := producer.Claim(within(t, time.Minute))
		testenv.Must(t, err)
		if delivery.Claims != 1 {
			t.Errorf("the first delivery has %d claims", delivery.Claims)
		}
	})
}

// Otherwise an item could reach MaxClaims without ever being delivered.
func TestClaimThatTimesOutDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		queue, _ := newProducer(t, coordtest.Start(t))
		for limit := time.Millisecond; limit < 30*time.Millisecond; limit += time.Millisecond {
			_, err := queue.Put(t.Context(), []byte("mail"))
			testenv.Must(t, err)

			delivery, err := queue.Claim(within(t, limit))
			if err != nil {
				delivery, err = queue.Claim(within(t, time.Minute))
			}
			testenv.Must(t, err)
			if delivery.Claims != 1 {
				t.Errorf("after a limit of %v, the first delivery has %d claims", limit, delivery.Claims)
			}
			testenv.Must(t, delivery.Ack(t.Context()))
		}
	})
}
