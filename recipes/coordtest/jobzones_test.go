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

func TestLateStartInAnotherZoneRunsOnceTheLastScheduleIsDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hold := newUser(t, coordtest.Start(t), 60).lock(t, "job")
		run := func(zone string) (bool, error) {
			hourly := must.Get(schedule.Parse("hourly", must.Get(time.LoadLocation(zone))))
			return scheduledRuns["JobStart"](t.Context(), hold, recipes.JobStart{Schedule: hourly, Time: time.Now()})
		}
		must.Get(run("UTC"))

		time.Sleep(45 * time.Minute)
		if ran, err := run("Asia/Kolkata"); ran || !errors.Is(err, recipes.ErrZoneDiffers) {
			t.Errorf("before the next hour: ran is %t, %v", ran, err)
		}
		time.Sleep(30 * time.Minute)
		if ran, err := run("Asia/Kolkata"); !ran || err != nil {
			t.Errorf("after the next hour: ran is %t, %v", ran, err)
		}
	})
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

// runOnHosts returns the times at which the job runs. Each start first announces its schedule. The starts are ahead of the
// store's clock, because it takes long to simulate days.
func runOnHosts(t *testing.T, text string, hosts []zonedHost, run scheduledRun) string {
	const step = 30 * time.Minute
	ctx, client, begin := t.Context(), coordtest.Start(t).NewClient(t).Client, time.Now().AddDate(1, 0, 0)

	var runs []string
	for elapsed := time.Duration(0); elapsed < hosts[len(hosts)-1].until; elapsed += step {
		due := begin.Add(elapsed)
		for _, h := range hosts {
			times := must.Get(schedule.Parse(text, must.Get(time.LoadLocation(h.zone))))
			isUp := h.from <= elapsed && elapsed < h.until
			if !isUp || !times.Latest(due).Equal(due) {
				continue
			}

			start := recipes.JobStart{Schedule: times, Time: due}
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
