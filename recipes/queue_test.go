package recipes

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
)

func (f *fixture) workQueue(s *Session) *Queue {
	return NewQueue(s, "work", &QueueOptions{Prefix: f.options.Prefix})
}

func (f *fixture) put(q *Queue, values ...string) {
	f.Helper()
	for _, v := range values {
		if _, err := q.Put(f.Context(), []byte(v)); err != nil {
			f.Fatal(err)
		}
	}
}

func (f *fixture) claim(q *Queue) *Delivery {
	f.Helper()
	d, err := q.Claim(f.Context())
	if err != nil {
		f.Fatal(err)
	}
	return d
}

func (f *fixture) ack(d *Delivery) {
	f.Helper()
	if err := d.Ack(f.Context()); err != nil {
		f.Fatal(err)
	}
}

func TestItemsAreDeliveredInOrderAndAgain(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		q, ctx := f.workQueue(f.session), f.Context()
		if _, err := q.TryClaim(ctx); !errors.Is(err, ErrLocked) {
			f.Fatalf("TryClaim of an empty queue: %v", err)
		}
		f.put(q, "a", "b")
		crashing := openSession(f.T, f.client, 60)
		a, b := f.claim(f.workQueue(crashing)), f.claim(q)
		if string(a.Value) != "a" || string(b.Value) != "b" || a.Claims != 1 {
			f.Fatalf("Claim returned %q (claim %d) and %q, want a (claim 1) and b", a.Value, a.Claims, b.Value)
		}
		f.ack(b)
		if _, err := f.client.Revoke(ctx, crashing.Lease()); err != nil {
			f.Fatal(err)
		}
		again := f.claim(q)
		if string(again.Value) != "a" || again.Claims != 2 {
			f.Errorf("Claim returned %q (claim %d), want a (claim 2)", again.Value, again.Claims)
		}
		if order, err := a.Token().Compare(again.Token()); err != nil || order >= 0 {
			f.Errorf("token %s is not below the next token %s", a.Token(), again.Token())
		}
		<-a.Context().Done()
		if err := a.Ack(ctx); !errors.Is(err, ErrLost) {
			f.Errorf("Ack of a consumer without a lease: %v, want ErrLost", err)
		}
		f.put(q, "c")
		f.unlock(again.Hold) // returns the item to the queue
		f.ack(f.claim(q))
		if last := f.claim(q); string(last.Value) != "a" || last.Claims != 3 {
			f.Errorf("Claim returned %q (claim %d), want a (claim 3)", last.Value, last.Claims)
		} else {
			f.ack(last)
		}
		if n, err := q.Len(ctx); n != 0 || err != nil {
			f.Errorf("Len = %d, %v, want 0", n, err)
		}
	})
}

func TestConsumersWaitInTurn(t *testing.T) {
	f := newFixture(t)
	q := f.workQueue(f.session)
	type claimed struct {
		who int
		d   *Delivery
		err error
	}
	done := make(chan claimed, 2)
	for who := range 2 {
		consumer := f.workQueue(openSession(t, f.client, 60))
		go func() {
			d, err := consumer.Claim(t.Context())
			done <- claimed{who, d, err}
		}()
		f.awaitKeys(q.path+keys.QueueDir, who+1)
	}
	for want := range 2 {
		f.put(q, fmt.Sprint(want))
		got := <-done
		if got.err != nil || got.who != want || string(got.d.Value) != fmt.Sprint(want) {
			t.Fatalf("consumer %d got %v, %v", got.who, got.d, got.err)
		}
		f.ack(got.d)
	}
}

// The oldest unclaimed item is behind more claimed items than a consumer reads at first.
func TestClaimBehindManyClaims(t *testing.T) {
	f := newFixture(t)
	q := f.workQueue(f.session)
	for i := range 2*firstItems + 3 {
		f.put(q, fmt.Sprint(i))
		if d := f.claim(q); string(d.Value) != fmt.Sprint(i) {
			t.Fatalf("Claim returned %q, want %d", d.Value, i)
		}
	}
}

// Although answers are lost, every item is put once, claimed by one consumer at a time and acknowledged.
func TestQueueWithLostAnswers(t *testing.T) {
	var faults faults
	f := newFixture(t, faults.option())
	faults.set(everyNthReplyLostOf(5, func(*pb.TxnRequest) bool { return true }))
	q := f.workQueue(f.session)
	const producers, consumers, each = 3, 3, 10
	var mu sync.Mutex
	acked := map[string]int{}
	ctx, cancel := context.WithCancel(t.Context())
	var producing, consuming sync.WaitGroup
	left := make(chan struct{}, 2*producers*each)
	for p := range producers {
		producing.Go(func() {
			for i := range each {
				if _, err := q.Put(ctx, fmt.Appendf(nil, "%d/%d", p, i)); err != nil {
					t.Error(err)
					left <- struct{}{}
				}
			}
		})
	}
	for range consumers {
		consuming.Go(func() {
			for {
				d, err := q.Claim(ctx)
				if err != nil {
					return
				}
				if err := d.Ack(t.Context()); err != nil && !errors.Is(err, ErrLost) {
					t.Error(err)
				}
				mu.Lock()
				acked[string(d.Value)]++
				mu.Unlock()
				left <- struct{}{}
			}
		})
	}
	producing.Wait()
	for range producers * each {
		<-left
	}
	faults.set(nil)
	cancel()
	consuming.Wait()
	var twice []string
	for item, times := range acked {
		if times > 1 {
			twice = append(twice, item)
		}
	}
	if len(twice) > 0 || len(acked) < producers*each {
		t.Errorf("%d items acknowledged, %s twice", len(acked), strings.Join(twice, " "))
	}
}

// While a Put gets no answer, others put items and a consumer finishes them all.
func TestPutFindsOutAfterItsItemIsGone(t *testing.T) {
	for _, applied := range []bool{true, false} {
		var faults faults
		f := newFixture(t, faults.option())
		q, ofOthers := f.workQueue(f.session), f.workQueue(openSession(t, dial(t, f.client.Endpoints()[0]), 60))
		faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
			if !strings.Contains(req.String(), "in doubt") {
				return send(ctx)
			}
			if faults.set(nil); applied {
				_ = send(ctx)
				f.ack(f.claim(q))
			}
			for range 3 {
				f.put(ofOthers, "other")
				f.ack(f.claim(q))
			}
			return lostReply()
		})
		if _, err := q.Put(t.Context(), []byte("in doubt")); err != nil {
			t.Fatalf("Put whose first try was applied (%t): %v", applied, err)
		}
		if n, err := q.Len(t.Context()); (n == 0) != applied || err != nil {
			t.Errorf("after a first try that was applied (%t), the queue has %d items: %v", applied, n, err)
		}
	}
}

// An item that cannot be processed does not block the others, and goes to the failed queue after MaxClaims claims.
func TestBadItem(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		ctx := f.Context()
		q := NewQueue(f.session, "work", &QueueOptions{
			Prefix: f.options.Prefix, RetryDelay: time.Hour, MaxClaims: 3, FailedTo: "failed",
		})
		f.put(q, "bad", "1", "2")
		var claimed []string
		for n := range 5 {
			if n >= 3 {
				f.endRetryDelay(q)
			}
			d := f.claim(q)
			claimed = append(claimed, fmt.Sprint(string(d.Value), d.Claims))
			if string(d.Value) != "bad" {
				f.ack(d)
				continue
			}
			f.unlock(d.Hold)
			if n, err := q.Len(ctx); err != nil || d.Claims < 3 && n == 0 {
				f.Fatalf("Len = %d after claim %d, %v", n, d.Claims, err)
			}
		}
		if want := "[bad1 11 21 bad2 bad3]"; fmt.Sprint(claimed) != want {
			f.Errorf("Claim returned %v, want %v", claimed, want)
		}
		if n, err := q.Len(ctx); n != 0 || err != nil {
			f.Errorf("Len = %d, %v, want 0", n, err)
		}
		failed := f.claim(NewQueue(f.session, "failed", &QueueOptions{Prefix: f.options.Prefix}))
		if string(failed.Value) != "bad" || failed.Claims != 1 {
			f.Errorf("the failed queue returned %q (claim %d), want bad (claim 1)", failed.Value, failed.Claims)
		}
		f.ack(failed)
	})
}

// endRetryDelay checks that a lease of the retry delay withholds the queue's only item, and ends that lease.
func (f *fixture) endRetryDelay(q *Queue) {
	f.Helper()
	if _, err := q.TryClaim(f.Context()); !errors.Is(err, ErrLocked) {
		f.Fatalf("TryClaim within the retry delay: %v, want ErrLocked", err)
	}
	claims, err := f.client.Get(f.Context(), q.path+keys.ClaimsDir, clientv3.WithPrefix())
	if err != nil || len(claims.Kvs) != 1 {
		f.Fatalf("the claims are %v, %v, want one", claims, err)
	}
	lease := clientv3.LeaseID(claims.Kvs[0].Lease)
	if delay, err := f.client.TimeToLive(f.Context(), lease); err != nil || float64(delay.GrantedTTL) != q.retryDelay.Seconds() {
		f.Fatalf("the lease of the retry delay is %v, %v", delay, err)
	}
	if _, err := f.client.Revoke(f.Context(), lease); err != nil {
		f.Fatal(err)
	}
}

// An item whose consumers die also goes to the failed queue.
func TestItemThatEndsItsConsumersFails(t *testing.T) {
	f := newFixture(t)
	options := &QueueOptions{Prefix: f.options.Prefix, MaxClaims: 2, FailedTo: "failed"}
	f.put(f.workQueue(f.session), "bad", "good")
	for range 2 {
		s := openSession(t, f.client, 60)
		if d := f.claim(NewQueue(s, "work", options)); string(d.Value) != "bad" {
			t.Fatalf("Claim returned %q, want bad", d.Value)
		}
		s.Close()
	}
	if d := f.claim(NewQueue(f.session, "work", options)); string(d.Value) != "good" {
		t.Errorf("Claim returned %q, want good", d.Value)
	}
	if d := f.claim(NewQueue(f.session, "failed", &QueueOptions{Prefix: f.options.Prefix})); string(d.Value) != "bad" {
		t.Errorf("the failed queue returned %q, want bad", d.Value)
	}
}

// Each request that returns an item to the queue loses its first reply. There is still only one item.
func TestItemIsReturnedOnce(t *testing.T) {
	onEachStoreWithFaults(t, func(f *fixture, faults *faults) {
		q := f.workQueue(f.session)
		f.put(q, "a")
		d := f.claim(q)
		faults.set(everyWriteAnsweredLate())
		f.unlock(d.Hold)
		faults.set(nil)
		if n, err := q.Len(f.Context()); n != 1 || err != nil {
			f.Errorf("Len = %d, %v, want 1", n, err)
		}
		f.ack(f.claim(q))
	})
}

// A consumer that is told to stop gives its item back. That does not count as a failure, however often it happens.
func TestInterruptedClaimsDoNotCount(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		options := &QueueOptions{Prefix: f.options.Prefix, MaxClaims: 2, FailedTo: "failed", RetryDelay: time.Hour}
		f.put(f.workQueue(f.session), "good")
		for what, end := range map[string]func(context.Context, *Session, *Delivery) error{
			"Unlock": func(_ context.Context, _ *Session, d *Delivery) error { return d.Unlock(f.Context()) },
			"Close":  func(_ context.Context, s *Session, _ *Delivery) error { return s.Close() },
			"Unlock with the cancelled context, and Close": func(ctx context.Context, s *Session, d *Delivery) error {
				_ = d.Unlock(ctx)
				return s.Close()
			},
		} {
			for range 3 {
				s := openSession(f.T, f.client, 60)
				running, stop := context.WithCancel(f.Context())
				d, err := NewQueue(s, "work", options).Claim(running)
				if err != nil {
					f.Fatal(err)
				}
				if d.Claims != 1 {
					f.Errorf("before %s, Claims = %d, want 1", what, d.Claims)
				}
				stop()
				if err := end(running, s, d); err != nil {
					f.Errorf("%s: %v", what, err)
				}
			}
		}
		// A limit for the wait is no interruption.
		longCtx, stop := context.WithTimeout(f.Context(), time.Hour)
		d, err := NewQueue(f.session, "work", &QueueOptions{Prefix: f.options.Prefix}).Claim(longCtx)
		if err != nil {
			f.Fatal(err)
		}
		stop()
		f.unlock(d.Hold)
		if again := f.claim(f.workQueue(f.session)); again.Claims != 2 {
			f.Errorf("after a failure, Claims = %d, want 2", again.Claims)
		}
	})
}
