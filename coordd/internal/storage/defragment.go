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
var errStoreReplaced = errors.New("coordd: the defragmentation stopped because the store was replaced or closed, or another one began")

// defragmenter prevents a defragmentation while other code replaces or closes the store's file. Both hold the mutex.
type defragmenter struct {
	sync.Mutex
	overtaking atomic.Int32 // callers of hold that wait for the end of a defragmentation
	requested  sync.Mutex   // held by Defragment
	background atomic.Bool  // DefragmentInBackground runs
}

// hold stops a running defragmentation and allows no new one until resume is called.
func (d *defragmenter) hold() (resume func()) {
	d.overtaking.Add(1)
	defer d.overtaking.Add(-1)
	d.Lock()
	return d.Unlock
}

// Defragment defragments the store. It fails with backend.ErrBusy during another Defragment, and while the store is replaced.
func (s *Storage) Defragment(ctx context.Context, progress func(done, total int64)) error {
	if !s.defragmenter.requested.TryLock() {
		return backend.ErrBusy
	}
	defer s.defragmenter.requested.Unlock()
	if s.defragmenter.background.Load() {
		s.defragmenter.hold()
	} else if !s.defragmenter.TryLock() {
		return backend.ErrBusy
	}
	defer s.defragmenter.Unlock()
	return s.defragment(ctx, progress)
}

// DefragmentInBackground is a Defragment that nobody has requested. It waits for a requested one, and gives way to a later one.
func (s *Storage) DefragmentInBackground(ctx context.Context) error {
	s.defragmenter.background.Store(true)
	defer s.defragmenter.background.Store(false)
	s.defragmenter.Lock()
	defer s.defragmenter.Unlock()
	return s.defragment(ctx, func(_, _ int64) {})
}

// defragment pauses after each step for as long as the step took, so that its load on disk and CPU does not raise the
// latency of requests. It does not pause while the store is idle.
func (s *Storage) defragment(ctx context.Context, progress func(done, total int64)) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	requests := activity{store: s.Store}
	last := time.Now()
	err := s.Store.Defragment(ctx, func(done, total int64) {
		progress(done, total)
		if s.defragmenter.overtaking.Load() > 0 {
			cancel(errStoreReplaced)
		}
		if requests.isBusy(time.Now()) {
			retry.Sleep(ctx, time.Since(last))
		}
		last = time.Now()
	})
	if err != nil && errors.Is(context.Cause(ctx), errStoreReplaced) {
		return errStoreReplaced
	}
	return err
}
