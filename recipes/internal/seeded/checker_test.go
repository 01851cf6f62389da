package seeded

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/coordd/coordd/recipes"
)

// inHealthyWorld runs f with a worker that holds the lock "it", and returns the violation.
func inHealthyWorld(t *testing.T, p product, f func(*worker, *hold)) (violation string) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(plan{product: p, illness: oneIll})
		defer w.close()
		wk := &worker{program: &program{world: w, name: "p", client: w.newClient("p", w.members...)}, random: w.dice("p")}
		wk.session = wk.open(recipes.SessionOptions{TTLSeconds: ttlSeconds})
		defer w.outside(wk.session.Detach)
		h := wk.granted(wk.lock("it", recipes.DefaultLockPrefix))
		if w.violation != "" {
			t.Fatalf("a violation before anything was wrong: %s", w.violation)
		}
		f(wk, h)
		violation = w.violation
	})
	return violation
}

// lock takes a free lock. To the checkers, locks of one name are the same lock whatever their prefix.
func (wk *worker) lock(name, prefix string) (given *recipes.Hold) {
	_ = wk.do("Lock", func(ctx context.Context) (err error) {
		given, err = recipes.NewMutex(wk.session.Session, name, &recipes.MutexOptions{Prefix: prefix}).Lock(ctx)
		return err
	})
	return given
}

func (w *world) put(key, value string) {
	_, _ = w.commit("test", &pb.PutRequest{Key: []byte(key), Value: []byte(value)}) // commit reports errors
}

func (w *world) delete(by, key string) {
	_, _ = w.commit(by, &pb.DeleteRangeRequest{Key: []byte(key)}) // commit reports errors
}

func TestCheckersFindViolations(t *testing.T) {
	deleted := &recipes.LostError{Err: recipes.ErrKeyDeleted}
	failing := func(err error) func(context.Context) error { return func(context.Context) error { return err } }
	for want, misbehave := range map[string]func(*worker, *hold){
		"both pass": func(wk *worker, _ *hold) { wk.granted(wk.lock("it", "/other")) },
		"both valid": func(wk *worker, h *hold) {
			other := wk.lock("it", "/other")
			h.stands = false
			wk.granted(other)
		},
		"is valid, but its guard fails": func(wk *worker, h *hold) { wk.delete("test", h.Key()) },
		"false loss: the guard":         func(wk *worker, h *hold) { wk.checkBelief(h, deleted) },
		"false loss: nobody":            func(wk *worker, _ *hold) { _ = wk.do("Lock", failing(deleted)) },
		"false loss: the lease":         func(wk *worker, _ *hold) { wk.checkSession(wk.session, recipes.ErrLeaseGone) },
		"tokens out of order": func(wk *worker, h *hold) {
			older, newer := wk.lock("it", "/older"), wk.lock("it", "/newer")
			_ = wk.do("Unlock", h.Unlock)
			wk.granted(newer)
			_ = wk.do("Unlock", newer.Unlock)
			wk.granted(older)
		},
		"Verify confirmed": func(wk *worker, h *hold) {
			wk.delete(operator, h.Key())
			wk.checkVerify(h, h.stands, nil)
		},
		"Verify denied":  func(wk *worker, h *hold) { wk.checkVerify(h, true, deleted) },
		"the standing":   func(wk *worker, h *hold) { wk.checkStanding(h, true, recipes.Stale) },
		"was released":   func(wk *worker, h *hold) { _ = wk.release(h, "Unlock", failing(nil)) },
		"Break returned": func(wk *worker, h *hold) { wk.checkBreak(h.key, nil) },
		"has the slots":  func(wk *worker, h *hold) { wk.checkSlots(h, 2, semaphoreLimit) },

		"did not keep its lease":           func(wk *worker, _ *hold) { wk.checkSession(wk.session, recipes.ErrSessionExpired) },
		"Close succeeded":                  func(wk *worker, _ *hold) { wk.checkClose(wk.session, nil) },
		"although two members are healthy": func(wk *worker, _ *hold) { _ = wk.do("Unlock", failing(errors.New("no answer"))) },
		"without a reason": func(wk *worker, _ *hold) {
			_ = wk.wait("Lock", func() bool { return false }, func(context.Context) error {
				time.Sleep(callBound + time.Second)
				return nil
			})
		},
		"no call has succeeded": func(wk *worker, _ *hold) {
			wk.finished = 0
			wk.checkProgress()
		},

		"runs again":        func(wk *worker, h *hold) { (&runOnce{settled: time.Now()}).checkStart(wk.world, h, time.Now()) },
		"which has not run": func(wk *worker, _ *hold) { new(runOnce).checkResult(wk.world, time.Now(), false, false) },
		"has proclaimed":    func(wk *worker, h *hold) { wk.checkProclaimed(h, "lost") },
		"has not led":       func(wk *worker, _ *hold) { election{}.checkTransfer(wk, "candidate") },
		"reported as the leader": func(wk *worker, _ *hold) {
			key := election{}.leaders() + "former"
			wk.put(key, "")
			former := &mvccpb.KeyValue{Key: []byte(key), ModRevision: wk.store.Revision}
			wk.delete("test", key)
			election{}.checkState(wk.world, wk.store.Revision, recipes.LeaderState{KV: former})
		},
		"2 times": func(wk *worker, _ *hold) {
			wk.put(queuePath+"/items/1", "0")
			wk.put(queuePath+"/items/2", "0")
			(&queue{[]*item{{}}}).checkItems(wk.world)
		},
		"was acknowledged": func(wk *worker, _ *hold) {
			wk.put(queuePath+"/items/1", "0")
			(&queue{[]*item{{acked: true}}}).checkItems(wk.world)
		},
		"is lost":           func(wk *worker, _ *hold) { (&queue{[]*item{{put: true}}}).checkItems(wk.world) },
		"the barrier was":   func(wk *worker, _ *hold) { wk.checkBarrier("Hold", 1, true) },
		"0 of 3 operations": func(wk *worker, _ *hold) { new(latch).checkCount(wk.world, 0, 0) },
		"3 of 3 operations": func(wk *worker, _ *hold) { new(latch).checkCount(wk.world, 1, 3) },
		"never had all":     func(wk *worker, _ *hold) { new(doubleBarrier).checkEntered(wk, 1) },
		"had ended before": func(wk *worker, _ *hold) {
			for _, party := range []string{"a", "b", "c"} {
				wk.put(recipes.DefaultDoubleBarrierPrefix+"/it/g/0000000000000001/m/"+party, `{"reason": "dead"}`)
			}
			wk.round = 1
			(&doubleBarrier{calls: []*enterCall{{reason: "dead", ended: wk.store.Revision - 1}}}).checkEntered(wk, 1)
		},
		"still has a party": func(wk *worker, _ *hold) {
			(&doubleBarrier{working: map[int64][]*session{1: {wk.session}}}).checkLeft(wk.world, 1)
		},
	} {
		t.Run(want, func(t *testing.T) {
			if got := inHealthyWorld(t, coordd, misbehave); !strings.Contains(got, want) {
				t.Errorf("the violation is %q", got)
			}
		})
	}
}
