package recipes_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/coordtest"
)

// A leader that is cut off hears of it at least its grace period before its successor starts.
func TestGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const grace = 5 * time.Second
		server := coordtest.Start(t)
		client := server.NewClient(t)
		s, err := recipes.NewSession(t.Context(), client.Client, &recipes.SessionOptions{TTLSeconds: 10, GracePeriod: grace})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Detach()
		term, err := recipes.NewElection(s, "scheduler", nil).Campaign(t.Context(), "first")
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if err := term.Valid(); err != nil {
			t.Fatalf("without a fault: %v", err)
		}
		told := make(chan time.Time, 1)
		context.AfterFunc(term.Context(), func() { told <- time.Now() })
		client.Partition()
		defer client.Heal()
		if _, err := recipes.NewElection(openSession(t, server.NewClient(t).Client, 60), "scheduler", nil).Campaign(t.Context(), "second"); err != nil {
			t.Fatal(err)
		}
		if started := time.Now(); started.Sub(<-told) < grace {
			t.Errorf("the leader had less than %v to stop", grace)
		}
	})
}

func TestGracePeriodOutOfRange(t *testing.T) {
	for _, o := range []recipes.SessionOptions{
		{GracePeriod: -1}, {GracePeriod: 5*time.Second + 1}, {GracePeriod: 5 * time.Second, MaxDrift: 0.5},
	} {
		if o.Defaults(); o.Validate() == nil {
			t.Errorf("a grace period of %v with a drift of %g is valid", o.GracePeriod, o.MaxDrift)
		}
	}
}

// The store stops answering just when a job has finished. The record waits for it while the lock lasts, also in a program
// that is then told to stop.
func TestRunIsRecordedAfterAnOutage(t *testing.T) {
	for outage, told := range map[time.Duration]time.Duration{30 * time.Second: time.Hour, 8 * time.Second: time.Second} {
		synctest.Test(t, func(t *testing.T) {
			client, due := coordtest.Start(t).NewClient(t), time.Now()
			job := recipes.NewMutex(openSession(t, client.Client, 60), "nightly", nil)
			ctx, stop := context.WithTimeout(t.Context(), told)
			defer stop()
			for _, want := range []bool{true, false} {
				ran, err := job.RunOnce(ctx, due, func(context.Context, *recipes.Hold) error {
					client.Partition()
					time.AfterFunc(outage, func() {
						client.Break() // what was sent meanwhile is lost
						client.Heal()
					})
					return nil
				})
				if ctx = t.Context(); ran != want || err != nil {
					t.Fatalf("with an outage of %v, RunOnce = %t, %v, want %t", outage, ran, err, want)
				}
			}
		})
	}
}

func TestRunDoesNotRepeatWorkThatClosesItsSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		runs := 0
		err := recipes.Run(t.Context(), coordtest.Start(t).NewClient(t).Client, nil, func(ctx context.Context, s *recipes.Session) error {
			if runs++; runs > 1 {
				return errors.New("again")
			}
			defer s.Close()
			return recipes.NewMutex(s, "invoice", nil).WithHold(ctx, func(context.Context, *recipes.Hold) error { return nil })
		})
		if err != nil {
			t.Errorf("the work ran %d times, and Run returned %v", runs, err)
		}
	})
}

// An outage begins during a release, and outlasts the session. The worker starts again afterwards.
func TestRunContinuesAfterAnOutageDuringARelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, runs := coordtest.Start(t).NewClient(t), 0
		err := recipes.Run(t.Context(), client.Client, nil, func(ctx context.Context, s *recipes.Session) error {
			return recipes.NewMutex(s, "invoice", nil).WithHold(ctx, func(context.Context, *recipes.Hold) error {
				if runs++; runs == 1 {
					client.Partition()
					time.AfterFunc(time.Minute, client.Heal)
				}
				return nil
			})
		})
		if runs != 2 || err != nil {
			t.Errorf("the work ran %d times, want 2; Run returned %v", runs, err)
		}
	})
}
