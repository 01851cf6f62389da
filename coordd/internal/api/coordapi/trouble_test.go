package coordapi

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/schedule"
	"github.com/coordd/coordd/recipes/services"
)

// troubled returns a member with jobs that have failed long ago, and a service without a leader.
func troubled(t *testing.T, jobs int, extensive bool) (*harness, *recipes.Session) {
	r := newHarness(t, func(c *rpc.Config) { c.Extensive = extensive })
	session, err := recipes.NewSession(t.Context(), r.Client, nil)
	testenv.Must(t, err)
	t.Cleanup(func() { _ = session.Close() })
	for i := range jobs {
		failJob(t, session, fmt.Sprintf("job%03d", i))
	}
	testenv.Must(t, services.NewCandidacy(session, "scheduler", "m1").Enroll(t.Context()))
	return r, session
}

func failJob(t *testing.T, session *recipes.Session, name string) {
	daily, err := schedule.Parse("daily", time.UTC)
	testenv.Must(t, err)
	failure := errors.New("no space")
	err = recipes.NewMutex(session, name, nil).WithHold(t.Context(), func(ctx context.Context, h *recipes.Hold) error {
		_, err := h.RunScheduled(ctx, daily, time.Unix(86400, 0), func(context.Context) error { return failure })
		return err
	})
	if !errors.Is(err, failure) {
		t.Fatal(err)
	}
}

// scrape returns the values of a gauge by its only label.
func (r *harness) scrape(t *testing.T, metric string) map[string]float64 {
	families, err := r.server.Metrics.Gather()
	testenv.Must(t, err)
	values := map[string]float64{}
	for _, family := range families {
		for _, m := range family.GetMetric() {
			if family.GetName() == metric {
				values[m.GetLabel()[0].GetValue()] = m.GetGauge().GetValue()
			}
		}
	}
	return values
}

func TestMetricsCountTroubleWithoutNames(t *testing.T) {
	r, session := troubled(t, 2, false)
	for metric, want := range map[string]float64{"coordd_jobs_failed": 2, "coordd_services_leaderless": 1} {
		if got := r.scrape(t, metric); !maps.Equal(got, map[string]float64{"": want}) {
			t.Errorf("%s is %v, want %v without a name", metric, got, want)
		}
	}
	if got := r.scrape(t, "coordd_jobs_overdue_seconds"); len(got) != 1 || got[""] == 0 {
		t.Errorf("the jobs are overdue by %v", got)
	}
	failJob(t, session, "one more")
	if got := r.scrape(t, "coordd_jobs_failed"); got[""] != 2 {
		t.Errorf("each scrape searches the store: %v", got)
	}
}

func TestMetricsReportAFailedCleanup(t *testing.T) {
	r, session := troubled(t, 0, true)
	candidacy := services.NewCandidacy(session, "database", "m1")
	testenv.Must(t, candidacy.Enroll(t.Context()))
	testenv.Must(t, candidacy.SetReport(t.Context(), services.Report{FailedCleanup: "srv.mount is busy"}))
	if got := r.scrape(t, "coordd_services_cleanup_failed"); !maps.Equal(got, map[string]float64{"": 0, "database": 1}) {
		t.Errorf("the failed cleanups are %v, want only that of the database", got)
	}
}

func TestExtensiveMetricsNameSomeJobs(t *testing.T) {
	r, _ := troubled(t, maxNamedSeries+3, true)
	if got := r.scrape(t, "coordd_jobs_failed"); len(got) != maxNamedSeries+1 || got["job000"] != 1 || got[""] != 3 {
		t.Errorf("the failed jobs are %v, want %d with a name and 3 without", got, maxNamedSeries)
	}
}
