package coordtest_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/coordtest"
)

func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

func TestProvidedSessionComesBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := coordtest.Start(t).NewClient(t)
		provider := recipes.NewSessionProvider(client.Client, nil)
		defer provider.Close()
		lock := func() (*recipes.Session, *recipes.Hold) {
			t.Helper()
			var calls sync.WaitGroup
			var sessions [5]*recipes.Session
			for i := range sessions {
				calls.Go(func() { sessions[i], _ = provider.Session(t.Context()) })
			}
			calls.Wait()
			if s := sessions[0]; s == nil || sessions != [5]*recipes.Session{s, s, s, s, s} {
				t.Fatalf("concurrent calls got the sessions %v", sessions)
			}
			hold, err := recipes.NewMutex(sessions[0], "l", nil).Lock(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return sessions[0], hold
		}
		first, lost := lock()
		client.Partition()
		<-lost.Context().Done()
		if _, err := provider.Session(within(t, time.Minute)); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("during the outage, Session returned %v", err)
		}
		client.Heal()
		second, _ := lock()
		if err := provider.Close(); err != nil || second == first {
			t.Errorf("Close returned %v; the sessions are %p and %p", err, first, second)
		}
		if leases, err := client.Leases(t.Context()); err != nil || len(leases.Leases) > 0 {
			t.Errorf("after Close, the leases are %v, %v", leases, err)
		}
		if _, err := provider.Session(t.Context()); !errors.Is(err, recipes.ErrSessionClosed) {
			t.Errorf("after Close, Session returned %v", err)
		}
	})
}

// One call that waits for the store keeps neither another one from its deadline nor Close from returning.
func TestProviderWithoutAStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := coordtest.Start(t).NewClient(t)
		client.Partition()
		defer client.Heal()
		events := make(chan recipes.Event, 100)
		provider := recipes.NewSessionProvider(client.Client, &recipes.SessionOptions{Notify: func(e recipes.Event) { events <- e }})
		var patient sync.WaitGroup
		defer patient.Wait()
		defer provider.Close()
		patient.Go(func() {
			if _, err := provider.Session(t.Context()); !errors.Is(err, recipes.ErrSessionClosed) {
				t.Errorf("the call without a deadline returned %v", err)
			}
		})
		if e := <-events; e.State != recipes.Unavailable || e.Kind != "session" || e.Err == nil {
			t.Errorf("while a call waits for the store, Notify reported %+v", e)
		}
		if _, err := provider.Session(within(t, time.Second)); !errors.Is(err, context.DeadlineExceeded) || len(events) != 1 {
			t.Errorf("Session returned %v, with %d events", err, len(events))
		}
	})
}

// The holders of a lost session keep their grace period, although the program has its next session.
func TestProviderRevokesNoLostSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := coordtest.Start(t).NewClient(t)
		provider := recipes.NewSessionProvider(client.Client, &recipes.SessionOptions{TTLSeconds: 600, GracePeriod: 5 * time.Minute})
		defer provider.Close()
		first, err := provider.Session(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		client.Partition()
		<-first.Context().Done()
		client.Heal()
		if _, err := provider.Session(t.Context()); err != nil {
			t.Fatal(err)
		}
		if lease, err := client.TimeToLive(t.Context(), first.Lease()); err != nil || lease.TTL <= 0 {
			t.Errorf("the lease of the lost session is %+v, %v", lease, err)
		}
	})
}

func TestNotifyTellsFailuresApart(t *testing.T) {
	type acquire func(context.Context, *recipes.Session) error
	semaphore := func(s *recipes.Session) *recipes.Semaphore {
		return recipes.NewSemaphore(s, "n", &recipes.SemaphoreOptions{Limit: 1})
	}
	for kind, c := range map[string]struct{ wait, try acquire }{
		"lock": {
			func(ctx context.Context, s *recipes.Session) error {
				return errOf(recipes.NewMutex(s, "n", nil).Lock(ctx))
			},
			func(ctx context.Context, s *recipes.Session) error {
				return errOf(recipes.NewMutex(s, "n", nil).TryLock(ctx))
			},
		},
		"semaphore": {
			func(ctx context.Context, s *recipes.Session) error { return errOf(semaphore(s).Acquire(ctx, 1)) },
			func(ctx context.Context, s *recipes.Session) error { return errOf(semaphore(s).TryAcquire(ctx, 1)) },
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			server, events := coordtest.Start(t), make(chan recipes.Event, 100)
			client, options := server.NewClient(t), &recipes.SessionOptions{Notify: func(e recipes.Event) { events <- e }}
			holder, errHolder := recipes.NewSession(t.Context(), server.NewClient(t).Client, nil)
			s, err := recipes.NewSession(t.Context(), client.Client, options)
			if err := errors.Join(err, errHolder); err != nil || c.wait(t.Context(), holder) != nil {
				t.Fatal(err)
			}
			defer holder.Close()
			defer s.Close()
			want := func(err error, states ...recipes.State) {
				t.Helper()
				if len(events) != len(states) {
					t.Fatalf("%s: %v came with %d events, want %v", kind, err, len(events), states)
				}
				for _, state := range states {
					if state == recipes.TimedOut && (recipes.IsOutage(err) || !errors.Is(err, context.DeadlineExceeded)) {
						t.Errorf("%s: %v is an outage, or no deadline", kind, err)
					}
					if e := <-events; e.State != state || (e.Err == nil) != (state == recipes.Waiting) {
						t.Errorf("%s: for %v, Notify reported %+v; want %s", kind, err, e, state)
					}
				}
			}
			want(c.try(t.Context(), s), recipes.Busy)
			want(c.wait(within(t, time.Second), s), recipes.Waiting, recipes.TimedOut)
			want(c.wait(within(t, 0), s), recipes.TimedOut)
			want(errOf(semaphore(s).Acquire(t.Context(), 2)), recipes.Failed)

			client.Partition()
			defer client.Heal()
			want(c.try(within(t, time.Second), s), recipes.Unavailable)
			want(errOf(recipes.NewMutex(s, "n", nil).RunOnce(within(t, time.Second), time.Now(), nil)), recipes.Unavailable)
			want(c.wait(t.Context(), s), recipes.Unavailable) // until the session expires
			want(c.try(t.Context(), s), recipes.Unavailable)
			want(errOf(recipes.NewSession(within(t, time.Second), client.Client, options)), recipes.Unavailable)
		})
	}
}

func errOf[T any](_ T, err error) error { return err }
