package recipes

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// Three hosts start the job for the same scheduled time, while it runs or later. It runs once, whatever it returns.
func TestJobRunsOncePerScheduledTime(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		due, failed := time.Date(2026, 1, 31, 3, 0, 0, 0, time.Local), errors.New("the job failed")
		for range 2 {
			var runs, failures atomic.Int32
			run := func() {
				ran, err := f.mutex(openSession(f.T, f.client, 60), "nightly").RunOnce(f.Context(), due, func(context.Context, *Hold) error {
					runs.Add(1)
					return failed
				})
				if ran != errors.Is(err, failed) {
					f.Errorf("RunOnce = %t, %v, want the job's error only if it ran", ran, err)
				}
				if ran {
					failures.Add(1)
				}
			}
			var together sync.WaitGroup
			for range 3 {
				together.Go(run)
			}
			together.Wait()
			run()
			if runs.Load() != 1 || failures.Load() != 1 {
				f.Errorf("the job ran %d times for %s, %d calls returned its error; want 1 and 1", runs.Load(), due, failures.Load())
			}
			due = due.Add(24 * time.Hour)
		}
	})
}

// A waiter takes over when the host that runs the job dies.
func TestJobOfADeadHostIsRunAgain(t *testing.T) {
	f := newFixture(t)
	due, dying := time.Now(), openSession(t, f.client, 60)
	started := make(chan struct{})
	died := later(func() error {
		_, err := f.mutex(dying, "nightly").RunOnce(t.Context(), due, func(ctx context.Context, _ *Hold) error {
			close(started)
			<-ctx.Done()
			return nil
		})
		return err
	})
	<-started
	taken := later(func() error {
		ran, err := f.mutex(f.session, "nightly").RunOnce(t.Context(), due, func(context.Context, *Hold) error { return nil })
		if err == nil && !ran {
			err = errors.New("RunOnce did not run the job again")
		}
		return err
	})
	f.awaitQueue(f.mutex(f.session, "nightly"), 2)
	if _, err := f.client.Revoke(t.Context(), dying.Lease()); err != nil {
		t.Fatal(err)
	}
	if err := <-taken; err != nil {
		t.Error(err)
	}
	if err := <-died; !errors.Is(err, ErrLost) {
		t.Errorf("RunOnce on the dead host returned %v, want ErrLost", err)
	}
}

// A host is told to stop in the middle of the job. Whatever the job returns then, the next host runs it.
func TestInterruptedJobIsRunAgain(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		due := time.Now()
		for what, result := range map[string]func(context.Context) error{
			"its context's error": context.Context.Err,
			"nil":                 func(context.Context) error { return nil },
			"an error of its own": func(context.Context) error { return errors.New("signal: terminated") },
		} {
			job := f.mutex(f.session, "nightly "+what)
			stopping, stop := context.WithCancel(f.Context())
			ran, err := job.RunOnce(stopping, due, func(ctx context.Context, _ *Hold) error {
				stop()
				<-ctx.Done()
				return result(ctx)
			})
			if !ran || !errors.Is(err, context.Canceled) {
				f.Errorf("the interrupted job returned %s, and RunOnce %t, %v", what, ran, err)
			}
			for _, want := range []bool{true, false} {
				ran, err := job.RunOnce(f.Context(), due, func(context.Context, *Hold) error { return nil })
				if ran != want || err != nil {
					f.Errorf("after a job that returned %s, RunOnce = %t, %v, want %t", what, ran, err, want)
				}
			}
		}
	})
}

// A host whose clock is years ahead has run the job. The others report that, and SetLastRun corrects it.
func TestJobRunByAFastClock(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		job, now := f.mutex(f.session, "nightly"), time.Now()
		run := func(due time.Time) (bool, error) {
			return job.RunOnce(f.Context(), due, func(context.Context, *Hold) error { return nil })
		}
		if ran, err := run(now.AddDate(20, 0, 0)); !ran || err != nil {
			f.Fatalf("RunOnce = %t, %v", ran, err)
		}
		if ran, err := run(now); ran || !errors.Is(err, ErrRanInFuture) {
			f.Errorf("RunOnce = %t, %v, want ErrRanInFuture", ran, err)
		}
		h := f.lock(job)
		if err := h.SetLastRun(f.Context(), now.Add(-time.Minute)); err != nil {
			f.Fatal(err)
		}
		f.unlock(h)
		if ran, err := run(now); !ran || err != nil {
			f.Errorf("after the correction, RunOnce = %t, %v, want true", ran, err)
		}
	})
}

// A job that stops because its hold has ended is not recorded, although the store still has the lease and the guard passes.
func TestJobThatSawItsLossIsNotRecorded(t *testing.T) {
	f := newFixture(t)
	due, s := time.Now(), openSession(t, f.client, 60)
	_, err := f.mutex(s, "nightly").RunOnce(t.Context(), due, func(context.Context, *Hold) error {
		s.deadline.Store(0)
		return nil
	})
	if !errors.Is(err, ErrInterrupted) || !errors.Is(err, ErrSessionExpired) {
		t.Errorf("RunOnce: %v, want that it was interrupted by the end of the session", err)
	}
	s.Close()
	if last, err := f.lock(f.mutex(f.session, "nightly")).LastRun(t.Context()); !last.IsZero() || err != nil {
		t.Errorf("LastRun = %v, %v", last, err)
	}
}
