package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/recipes/internal/keys"
)

// awaitPutCalls returns once n calls of Put wait for their result.
func awaitPutCalls(q *Queue, n int) {
	key := producerKey{q.session.client, q.path}
	p := producers.join(key, newProducer)
	defer producers.leave(key)
	for waiting := 0; waiting != n; time.Sleep(time.Millisecond) {
		p.mu.Lock()
		waiting = len(p.waiting)
		p.mu.Unlock()
	}
}

// A call sends the items of others, and gives up before it has the answer. Each of the others is put once all the same.
func TestNextPutContinuesAnAmbiguousBatch(t *testing.T) {
	for _, applied := range []bool{true, false} {
		t.Run(fmt.Sprint("applied ", applied), func(t *testing.T) {
			onEachStoreWithFaults(t, func(f *fixture, faults *faults) {
				const others = 5
				q := f.workQueue(f.session)
				ctx, giveUp := context.WithCancel(f.Context())
				defer giveUp()

				// The first try is refused when all calls wait, so the second has all items.
				hasTurn := make(chan struct{}, 1)
				faults.set(func(c context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
					if len(req.GetSuccess()) < others+2 {
						hasTurn <- struct{}{}
						awaitPutCalls(q, others+1)
						return rpctypes.ErrGRPCNoLeader
					}
					faults.set(nil)
					if applied {
						_ = send(c) // the items show whether it has worked
					}
					giveUp()
					return lostReply()
				})
				first := later(func() error { return second(q.Put(ctx, []byte("first"))) })
				<-hasTurn

				items := make([]string, others)
				var calls sync.WaitGroup
				for i := range others {
					calls.Go(func() {
						item, err := q.Put(f.Context(), fmt.Append(nil, i))
						if err != nil {
							f.Error(err)
						}
						items[i] = q.path + keys.ItemsDir + item
					})
				}
				calls.Wait()
				if err := <-first; err != nil && !errors.Is(err, context.Canceled) {
					f.Errorf("the call that gave up returned %v", err)
				}

				keys := f.below(q.path + keys.ItemsDir)
				isMissing := func(item string) bool { return !slices.Contains(keys, item) }
				if len(keys) != others+1 || slices.ContainsFunc(items, isMissing) {
					f.Errorf("the queue has\n%s\nbut the calls have put\n%s", strings.Join(keys, "\n"), strings.Join(items, "\n"))
				}
			})
		})
	}
}

func TestLargeItemsShareNoTransaction(t *testing.T) {
	f := newFixture(t)
	q := f.workQueue(f.session)
	var calls sync.WaitGroup
	for range 5 {
		calls.Go(func() {
			if _, err := q.Put(t.Context(), make([]byte, MaxValueBytes)); err != nil {
				t.Error(err)
			}
		})
	}
	calls.Wait()
}

// The store refuses each transaction with the large item, as a quota does.
func TestPutGetsNoRefusalOfAnotherItem(t *testing.T) {
	onEachStoreWithFaults(t, func(f *fixture, faults *faults) {
		values := []string{"a", "b", "large", "c"}
		q := f.workQueue(f.session)
		var first sync.Once
		faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
			var err error
			first.Do(func() { // so the second try has all items
				awaitPutCalls(q, len(values))
				err = rpctypes.ErrGRPCNoLeader
			})
			if err != nil {
				return err
			}
			if strings.Contains(req.String(), "large") {
				return rpctypes.ErrGRPCNoSpace
			}
			return send(ctx)
		})

		var calls sync.WaitGroup
		for _, value := range values {
			calls.Go(func() {
				if _, err := q.Put(f.Context(), []byte(value)); (err != nil) != (value == "large") {
					f.Errorf("Put of %q returned %v", value, err)
				}
			})
		}
		calls.Wait()
		if keys := f.below(q.path + keys.ItemsDir); len(keys) != len(values)-1 {
			f.Errorf("the queue has %q, want all items but the large one", keys)
		}
	})
}
