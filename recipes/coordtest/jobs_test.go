package coordtest_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/coordtest"
	"github.com/coordd/coordd/recipes/schedule"
)

// startMinutely starts a job as cron does. The channel gets the due time if the job has run, or else why not.
func (u *user) startMinutely(t *testing.T) <-chan string {
	start := recipes.JobStart{Schedule: must.Get(schedule.Parse("minutely", time.UTC)), Time: time.Now()}
	done := make(chan string, 1)
	go func() {
		defer close(done)
		hold, err := start.Lock(t.Context(), u.mutex("job"))
		switch {
		case errors.Is(err, recipes.ErrSuperseded):
			done <- "superseded"
		case recipes.IsOutage(err):
			done <- "outage"
		case err != nil:
			done <- err.Error()
		default:
			due, ran, err := start.Run(t.Context(), hold, func(context.Context, time.Time) error { return nil })
			must.Succeed(errors.Join(err, hold.Unlock(t.Context())))
			if ran {
				done <- due.Format("15:04")
			}
		}
	}()
	return done
}

func TestStartsDoNotPileUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUser(t, coordtest.Start(t), 60)
		hung := u.lock(t, "job")
		var starts []<-chan string
		for range 3 {
			starts = append(starts, u.startMinutely(t))
			time.Sleep(time.Minute)
		}
		plain := u.lockLater(t.Context(), "job")   // it is newer, but will not run the job
		time.Sleep(2*time.Minute + 58*time.Second) // a new start would already belong to 00:06
		got := []string{<-starts[0], <-starts[1]}
		must.Succeed(hung.Unlock(t.Context()))
		got = append(got, <-starts[2])
		if want := []string{"superseded", "superseded", "00:05"}; !slices.Equal(got, want) {
			t.Errorf("the starts end with %q, want %q", got, want)
		}
		must.Succeed((<-plain).err)
	})
}

func TestOnlyAStaleStartFailsInAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := coordtest.Start(t)
		newUser(t, server, 3600).lock(t, "job")
		u := newUser(t, server, 3600)
		done := u.startMinutely(t)
		time.Sleep(time.Second)
		u.Partition()
		defer u.Heal()
		if got := <-done; got != "outage" || time.Now().UTC().Minute() != 1 {
			t.Errorf("the start ends at %v with %q, want an outage after the next due time", time.Now(), got)
		}
	})
}
