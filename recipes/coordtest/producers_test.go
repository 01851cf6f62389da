package coordtest_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/coordtest"
)

// newProducer returns the queue of a process of its own, and the number of its transactions.
func newProducer(t *testing.T, server *coordtest.Server) (*recipes.Queue, *atomic.Int64) {
	client, transactions := newSlowClient(t, server, 5*time.Millisecond)
	session, err := recipes.NewSession(t.Context(), client.Client, nil)
	testenv.Must(t, err)
	t.Cleanup(func() { session.Close() })
	transactions.Store(0)
	return recipes.NewQueue(session, "mails", nil), transactions
}

func TestProducersDoNotFight(t *testing.T) {
	const items = 200
	for processes, most := range map[int]int64{1: items / 10, 20: 2 * items} {
		t.Run(fmt.Sprint(processes), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := coordtest.Start(t)
				queues, sent := make([]*recipes.Queue, processes), make([]*atomic.Int64, processes)
				for i := range queues {
					queues[i], sent[i] = newProducer(t, server)
				}

				inCrowd(items, func(i int) {
					if _, err := queues[i%processes].Put(within(t, time.Minute), []byte("mail")); err != nil {
						t.Error(err)
					}
				})

				var transactions int64
				for _, n := range sent {
					transactions += n.Load()
				}
				t.Logf("%d items took %d transactions", items, transactions)
				if transactions > most {
					t.Errorf("want at most %d transactions", most)
				}
				if n, err := queues[0].Len(t.Context()); n != items || err != nil {
					t.Errorf("the queue has %d items, want %d: %v", n, items, err)
				}
			})
		})
	}
}

func TestBusyProducerStarvesNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := coordtest.Start(t)
		busy, _ := newProducer(t, server)
		other, sent := newProducer(t, server)
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go func() {
			for ctx.Err() == nil {
				_, _ = busy.Put(ctx, nil) // it fails when the test ends
			}
		}()

		const items = 20
		for range items {
			time.Sleep(7 * time.Millisecond)
			_, err := other.Put(within(t, time.Minute), nil)
			testenv.Must(t, err)
		}
		if n := sent.Load(); n > 3*items {
			t.Errorf("%d items took %d transactions", items, n)
		}
	})
}
