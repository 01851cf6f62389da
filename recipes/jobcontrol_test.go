package recipes

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/recipes/internal/jobrecord"
	"github.com/coordd/coordd/recipes/schedule"
)

func (j nightly) fail(day int) {
	j.Helper()
	if err := j.run(j.session, day, func(context.Context) error { return io.EOF }); !errors.Is(err, io.EOF) {
		j.Fatalf("the run of day %d has not failed: %v", day, err)
	}
}

func (j nightly) runManually(f func(context.Context) error) error {
	return NewMutex(j.session, j.name, nil).WithHold(j.Context(), func(ctx context.Context, h *Hold) error { return h.RunManually(ctx, f) })
}

func (j nightly) read() Job { return must.Get(ReadJob(j.Context(), j.client, j.name)) }

// cancelAndWait is the function of a run that somebody cancels.
func (j nightly) cancelAndWait(ctx context.Context) error {
	must.Get(Tools.CancelJob(j.Context(), j.session, j.name))
	<-ctx.Done()
	return nil
}

func TestRetryOpensOneDueTimeOnce(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		j := newNightly(f)
		j.fail(3)
		for range 2 {
			must.Get(Tools.RetryJob(f.Context(), f.client, j.name))
		}
		j.succeed(2)
		if !j.shows("3 failed; next 3").Failed() {
			f.Error("the retry alone has ended the failure")
		}
		j.succeed(3)
		if _, err := Tools.RetryJob(f.Context(), f.client, j.name); !errors.Is(err, Tools.ErrNoRun) {
			f.Errorf("the retry of a success returns %v", err)
		}
		j.succeed(3)
		j.shows("3 succeeded, 3 failed; next 4")
	})
}

func TestCancelledRunIsRepeatedOnlyOnRequest(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		j := newNightly(f)
		if err := j.run(f.session, 1, j.cancelAndWait); !errors.Is(err, ErrCancelled) {
			f.Fatalf("the run ends with %v", err)
		}
		j.succeed(1)
		j.shows("1 cancelled; next 2")
		must.Get(Tools.RetryJob(f.Context(), f.client, j.name))
		hold := j.lock(NewMutex(j.session, j.name, nil))
		must.Get(j.claimOf(hold.Token(), j.name).BeginRun(f.Context(), night(1)))
		must.Succeed(hold.Unlock(f.Context()))
		j.shows("1 lost, 1 cancelled; next 1")
	})
}

// A run of Python or Node does not hear of the cancellation. A retry must not repeat its success.
func TestCancelledClaimKeepsItsResult(t *testing.T) {
	j := newNightly(newFixture(t))
	j.succeed(1)
	claim := j.claimOf(j.lock(NewMutex(j.session, j.name, nil)).Token(), j.name)
	must.Get(claim.BeginRun(t.Context(), night(2)))
	must.Get(Tools.CancelJob(t.Context(), j.session, j.name))
	if _, err := Tools.RetryJob(t.Context(), j.client, j.name); !errors.Is(err, ErrLocked) {
		t.Errorf("the retry of a running job returns %v", err)
	}
	must.Succeed(claim.FinishRunAs(t.Context(), night(2), RunSucceeded))
	j.shows("2 succeeded, 1 succeeded; next 3")
}

func TestRunsByHandSettleNothing(t *testing.T) {
	j := newNightly(newFixture(t))
	succeed := func(context.Context) error { return nil }
	must.Succeed(j.runManually(succeed))
	if _, err := ReadJob(t.Context(), j.client, j.name); !errors.Is(err, ErrNoJob) {
		t.Fatalf("a plain lock has become a job: %v", err)
	}
	j.fail(1)
	for range jobrecord.MaxRuns {
		if err := j.runManually(j.cancelAndWait); !errors.Is(err, ErrCancelled) {
			t.Fatalf("the run ends with %v", err)
		}
	}
	if job := j.read(); !job.Failed() || job.Runs[0].Result != RunCancelled || job.Runs[1].Result != RunCancelled {
		t.Errorf("after cancelled runs by hand, the job is %+v", job)
	}
	must.Succeed(j.runManually(succeed))
	if job := j.read(); job.Failed() || !job.Runs[0].Manual || !job.Next.Equal(night(2)) {
		t.Errorf("after a good run by hand, the job is %+v", job)
	}
	j.fail(2)
	if !j.read().Failed() {
		t.Error("the run by hand hides a later failure")
	}
}

func TestJobIsOverdueOnlyAfterItsDelay(t *testing.T) {
	j := newNightly(newFixture(t))
	j.succeed(1)
	start := JobStart{Schedule: must.Get(schedule.Parse("daily", time.UTC)), Delay: time.Hour, Time: night(9)}
	must.Succeed(start.Announce(t.Context(), j.session, j.name))
	job := j.shows("1 succeeded; next 2")
	if got := job.Overdue(night(2).Add(61 * time.Minute)); got != time.Minute {
		t.Errorf("the job is overdue by %v, want a minute", got)
	}
}

func TestRefusalOutlastsTheRunsOfOtherHosts(t *testing.T) {
	j := newNightly(newFixture(t))
	unfit := openSession(t, j.client, 60)
	unfit.host = "unfit"
	must.Succeed(Tools.RefuseJob(t.Context(), unfit, j.name))
	start := JobStart{Schedule: must.Get(schedule.Parse("daily", time.UTC)), Time: night(1)}
	for day := range jobrecord.MaxRuns + 1 {
		j.succeed(day + 1)
		must.Succeed(j.runManually(func(context.Context) error { return nil }))
	}
	must.Succeed(start.Announce(t.Context(), j.session, j.name))
	if run, _ := j.read().Failure(); run.Result != RunRefused || run.Host != "unfit" {
		t.Errorf("the failure is %+v, want the refusal", run)
	}
	must.Succeed(start.Announce(t.Context(), unfit, j.name))
	if job := j.read(); job.Failed() || len(job.Runs) != jobrecord.MaxRuns {
		t.Errorf("after the repair, the job is %+v", job)
	}
}
