package coordtest_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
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

		if n := sent.Load(); n > 3*items { // a read, the claim and the acknowledgement
			t.Errorf("%d items took %d transactions", items, n)
		}
		if n, err := queue.Len(t.Context()); n != 0 || err != nil {
			t.Errorf("the queue has %d items left: %v", n, err)
		}
	})
}

func TestConsumersOfOneSessionWaitInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const consumers = 5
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

// Of three consumers with one session, the first waits in the store and the others in the process.
func TestConsumerOutlastsThoseThatGiveUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		queue, _ := newProducer(t, coordtest.Start(t))
		claim := func(limit time.Duration) <-chan error {
			result := make(chan error, 1)
			go func() {
				_, err := queue.Claim(within(t, limit))
				result <- err
			}()
			time.Sleep(100 * time.Millisecond)
			return result
		}
		inStore, inProcess, patient := claim(3*time.Second), claim(time.Second), claim(time.Minute)

		if err := <-inProcess; !errors.Is(err, context.DeadlineExceeded) || len(inStore) > 0 {
			t.Errorf("the second consumer has not ended at its own deadline: %v", err)
		}
		if err := <-inStore; !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the first consumer: %v", err)
		}

		_, err := queue.Put(t.Context(), []byte("mail"))
		testenv.Must(t, err)
		testenv.Must(t, <-patient)
	})
}
