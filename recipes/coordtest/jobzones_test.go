package coordtest_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	_ "time/tzdata" // the test does not depend on the time zones of the host

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/coordtest"
	"github.com/coordd/coordd/recipes/schedule"
)

// zonedHost starts a job at each due time of its schedule, from one hour of the test until before another.
type zonedHost struct {
	zone        string
	from, until time.Duration
}

// TestJobOnHostsInSeveralZones begins on the first of a month, at midnight in UTC. Runs are given as the day and the time in UTC.
func TestJobOnHostsInSeveralZones(t *testing.T) {
	const day, nightly = 24 * time.Hour, "0 2 * * *"
	for name, c := range map[string]struct {
		schedule string
		hosts    []zonedHost
		want     string
	}{
		"two zones": {nightly, []zonedHost{{"Europe/Berlin", 0, 3 * day}, {"UTC", 0, 3 * day}}, "1 01:00, 2 01:00, 3 01:00"},
		"three zones": {
			nightly, []zonedHost{{"UTC", 0, 3 * day}, {"America/New_York", 0, 3 * day}, {"Asia/Tokyo", 0, 3 * day}}, "1 02:00, 2 02:00, 3 02:00",
		},
		"the first host dies":    {nightly, []zonedHost{{"Europe/Berlin", 0, day}, {"UTC", 0, 3 * day}}, "1 01:00, 2 02:00, 3 02:00"},
		"the fleet moves west":   {nightly, []zonedHost{{"UTC", 0, day}, {"America/New_York", day, 3 * day}}, "1 02:00, 2 07:00, 3 07:00"},
		"the fleet moves east":   {nightly, []zonedHost{{"UTC", 0, day}, {"Europe/Berlin", day, 4 * day}}, "1 02:00, 3 01:00, 4 01:00"},
		"two names of one clock": {nightly, []zonedHost{{"Europe/Berlin", 0, day}, {"Europe/Paris", day, 2 * day}}, "1 01:00, 2 01:00"},
		"a named zone":           {nightly + " UTC", []zonedHost{{"Asia/Tokyo", 0, day}, {"Europe/Berlin", 0, 2 * day}}, "1 02:00, 2 02:00"},
		"hourly": {
			"hourly", []zonedHost{{"UTC", 0, time.Hour}, {"Europe/Berlin", time.Hour, 2 * time.Hour}, {"UTC", 2 * time.Hour, 3 * time.Hour}},
			"1 00:00, 1 01:00, 1 02:00",
		},
		"hourly, half an hour apart": {
			"hourly", []zonedHost{{"UTC", 0, 2 * time.Hour}, {"Asia/Kolkata", 0, 4 * time.Hour}}, "1 00:00, 1 01:00, 1 02:30, 1 03:30",
		},
	} {
		for door, run := range scheduledRuns {
			t.Run(name+"/"+door, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					if got := runOnHosts(t, c.schedule, c.hosts, run); got != c.want {
						t.Errorf("the job has run at %q, want %q", got, c.want)
					}
				})
			})
		}
	}
}

// scheduledRun runs an empty job for a start.
type scheduledRun func(context.Context, *recipes.Hold, recipes.JobStart) (ran bool, err error)

var scheduledRuns = map[string]scheduledRun{
	"JobStart": func(ctx context.Context, h *recipes.Hold, start recipes.JobStart) (bool, error) {
		_, ran, err := start.Run(ctx, h, func(context.Context, time.Time) error { return nil })
		return ran, err
	},
	"RunScheduled": func(ctx context.Context, h *recipes.Hold, start recipes.JobStart) (bool, error) {
		return h.RunScheduled(ctx, start.Schedule, start.Due(start.Time), func(context.Context) error { return nil })
	},
}

// runOnHosts returns the times at which the job runs. Each start is a little early, and first announces its schedule.
func runOnHosts(t *testing.T, text string, hosts []zonedHost, run scheduledRun) string {
	const step, early = 30 * time.Minute, 5 * time.Second
	ctx, client, begin := t.Context(), coordtest.Start(t).NewClient(t).Client, time.Now()

	var runs []string
	for elapsed := time.Duration(0); elapsed < hosts[len(hosts)-1].until; elapsed += step {
		due := begin.Add(elapsed)
		time.Sleep(time.Until(due) - early)
		for _, h := range hosts {
			times := must.Get(schedule.Parse(text, must.Get(time.LoadLocation(h.zone))))
			isUp := h.from <= elapsed && elapsed < h.until
			if !isUp || !times.Latest(due).Equal(due) {
				continue
			}

			start := recipes.JobStart{Schedule: times, Time: time.Now()}
			session := must.Get(recipes.NewSession(ctx, client, nil))
			must.Succeed(start.Announce(ctx, session, "job"))
			ran, err := run(ctx, must.Get(start.Lock(ctx, recipes.NewMutex(session, "job", nil))), start)
			if err != nil && !errors.Is(err, recipes.ErrZoneDiffers) {
				t.Error(err)
			}
			if ran {
				runs = append(runs, due.UTC().Format("2 15:04"))
			}
			must.Succeed(session.Close())
		}
	}
	return strings.Join(runs, ", ")
}
