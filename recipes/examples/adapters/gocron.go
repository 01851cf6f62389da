package adapters

import (
	"context"
	"errors"
	"log"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/coordd/coordd/recipes"
)

// Schedule runs job at the times of a crontab line in UTC, on one of the hosts that call it, until ctx ends. period is the
// shortest time between two runs: for "0 * * * *" an hour. A line with six fields begins with the seconds.
func Schedule(ctx context.Context, sessions *recipes.SessionProvider, name, line string, period time.Duration, job func(context.Context) error) error {
	scheduler, err := gocron.NewScheduler(gocron.WithLocation(time.UTC))
	if err != nil {
		return err
	}
	_, err = scheduler.NewJob(gocron.CronJob(line, true), gocron.NewTask(func(ctx context.Context) {
		if err := OncePer(ctx, period, sessions, name, job); err != nil {
			log.Printf("job %s: %v", name, err)
		}
	}))
	if err == nil {
		scheduler.Start()
		<-ctx.Done()
	}
	return errors.Join(err, scheduler.Shutdown())
}

// OncePer runs job unless a host has run it in the present period. Periods are counted in UTC, so 24 hours begin at midnight
// UTC. A host whose clock is wrong fires at another moment, but finds the same period on its clock.
//
// gocron's own Locker only keeps runs from overlapping: a host that fires after a short job has ended runs it again. Nor can
// a Locker stop a job. Here the context of job ends when the lock is lost, and another host takes over. It also carries the
// fencing token.
func OncePer(ctx context.Context, period time.Duration, sessions *recipes.SessionProvider, name string, job func(context.Context) error) error {
	scheduled := time.Now().Truncate(period)
	opening, cancel := context.WithTimeout(ctx, period) // during an outage, tasks must not pile up
	defer cancel()
	for {
		session, err := sessions.Session(opening)
		if err != nil {
			return err
		}
		ran, err := recipes.NewMutex(session, name, nil).RunOnce(ctx, scheduled, func(ctx context.Context, _ *recipes.Hold) error {
			return job(ctx)
		})
		if ran || !errors.Is(err, recipes.ErrLost) { // otherwise the session ended before this host's turn
			return err
		}
	}
}
