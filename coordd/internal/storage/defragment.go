package storage

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/recipes/retry"
)

// errStoreReplaced ends a defragmentation because the store is being replaced or closed.
var errStoreReplaced = errors.New("coordd: the defragmentation stopped because the store was replaced or closed")

// defragmenter prevents a defragmentation while other code replaces or closes the store's file. Both hold the mutex.
type defragmenter struct {
	sync.Mutex
	overtaking atomic.Int32 // callers of hold that wait for the end of a defragmentation
}

// hold stops a running defragmentation and allows no new one until resume is called.
func (d *defragmenter) hold() (resume func()) {
	d.overtaking.Add(1)
	defer d.overtaking.Add(-1)
	d.Lock()
	return d.Unlock
}

// Defragment defragments the store. It pauses after each step for as long as the step took, so that its load on disk
// and CPU does not raise the latency of requests.
func (s *Storage) Defragment(ctx context.Context, progress func(done, total int64)) error {
	if !s.defragmenter.TryLock() {
		return backend.ErrBusy
	}
	defer s.defragmenter.Unlock()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	last := time.Now()
	err := s.Store.Defragment(ctx, func(done, total int64) {
		progress(done, total)
		if s.defragmenter.overtaking.Load() > 0 {
			cancel(errStoreReplaced)
		}
		retry.Sleep(ctx, time.Since(last))
		last = time.Now()
	})
	if err != nil && errors.Is(context.Cause(ctx), errStoreReplaced) {
		return errStoreReplaced
	}
	return err
}
