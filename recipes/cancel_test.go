package recipes

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"time"
)

// A program may use one session for its whole life. Acquisitions that are cancelled at any moment, before the request
// is sent or answered or while they wait, must leave no keys while the session lives.
func TestCancelledAcquisitionsLeaveNothing(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		lock, places := f.mutex(f.session, "one"), f.semaphore(f.session, 1)
		etcds := NewMutex(f.session, f.options.Prefix+"/etcd", &MutexOptions{EtcdLayout: true})
		held := []*Hold{f.lock(lock), f.mustHold(places.Acquire(f.Context(), 1)), f.lock(etcds)}
		random := rand.New(rand.NewPCG(1, 2))
		var waiting sync.WaitGroup
		for range 300 {
			timeout := time.Duration(random.Int64N(int64(4 * time.Millisecond)))
			for _, acquire := range []func(context.Context) (*Hold, error){lock.Lock, acquire(places, 1), etcds.Lock} {
				waiting.Go(func() {
					ctx, cancel := context.WithTimeout(f.Context(), timeout)
					defer cancel()
					if _, err := acquire(ctx); err == nil {
						f.Error("a second caller acquired a hold that is in use")
					}
				})
			}
		}
		waiting.Wait()
		for _, h := range held {
			f.unlock(h)
		}
		f.awaitKeys(f.options.Prefix+"/etcd/", 0)
		f.awaitKeys(lock.path+"/", 0)
		f.awaitKeys(places.path+"/", 2) // the limit and the grants key
	})
}
