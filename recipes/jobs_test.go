package recipes

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/jobrecord"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
	"github.com/coordd/coordd/recipes/schedule"
)

// nightly is a job that is due each midnight. Its nights are days of January 2020.
type nightly struct {
	*fixture
	name string
}

func newNightly(f *fixture) nightly { return nightly{f, "nightly " + keys.NewAttempt()} }

func night(day int) time.Time { return time.Date(2020, 1, day, 0, 0, 0, 0, time.UTC) }

func (j nightly) run(s *Session, day int, f func(context.Context) error) error {
	daily, err := schedule.Parse("daily", time.UTC)
	if err != nil {
		return err
	}
	return NewMutex(s, j.name, nil).WithHold(j.Context(), func(ctx context.Context, h *Hold) error {
		return second(h.RunScheduled(ctx, daily, night(day), f))
	})
}

func (j nightly) succeed(day int) {
	j.Helper()
	if err := j.run(j.session, day, func(context.Context) error { return nil }); err != nil {
		j.Fatal(err)
	}
}

// shows checks the days and results of the runs, and the day that is due next.
func (j nightly) shows(want string) Job {
	j.Helper()
	job, err := ReadJob(j.Context(), j.client, j.name)
	if err != nil {
		j.Fatal(err)
	}
	var runs []string
	for _, run := range job.Runs {
		runs = append(runs, fmt.Sprint(run.Due.Day(), " ", run.Result))
	}
	if got := fmt.Sprintf("%s; next %d", strings.Join(runs, ", "), job.Next.Day()); got != want {
		j.Errorf("the job shows %q, want %q", got, want)
	}
	return job
}

func TestHistoryShowsHowRunsEnd(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		j, failure := newNightly(f), errors.New("the password is hunter2")
		if err := j.run(f.session, 1, func(context.Context) error { return failure }); !errors.Is(err, failure) {
			f.Fatal(err)
		}
		dying := openSession(f.T, f.client, 60)
		err := j.run(dying, 2, func(ctx context.Context) error {
			j.shows("2 running, 1 failed; next 3")
			_, err := f.client.Revoke(f.Context(), dying.Lease())
			<-ctx.Done()
			return err
		})
		if !errors.Is(err, ErrInterrupted) {
			f.Fatal(err)
		}
		job := j.shows("2 lost, 1 failed; next 2")
		if !job.Failed() {
			f.Error("a lost run hides the failure before it")
		}
		if stored, err := txn.ReadKey(f.Context(), f.session.store.read, job.Path+keys.History); err != nil || strings.Contains(string(stored.Value), "hunter2") {
			f.Errorf("the history is %s, want it without the error's text: %v", stored, err)
		}
		j.succeed(2)
		if j.shows("2 succeeded, 2 lost, 1 failed; next 3").Failed() {
			f.Error("the job still counts as failed")
		}
	})
}

func TestHistoryIsBounded(t *testing.T) {
	j := newNightly(newFixture(t))
	for day := 1; day <= 12; day++ {
		j.succeed(day)
	}
	j.shows(strings.ReplaceAll("12, 11, 10, 9, 8, 7, 6, 5, 4, 3", ",", " succeeded,") + " succeeded; next 13")
}

// An earlier release records a run with these two operations. Its runs appear, and the others stay.
func TestHistoryBesideAnEarlierRelease(t *testing.T) {
	j := newNightly(newFixture(t))
	path, _ := keys.Path(DefaultLockPrefix, j.name)
	runReleased := func(day int) {
		record := []clientv3.Op{clientv3.OpDelete(path+"/ran/", clientv3.WithPrefix()), clientv3.OpPut(path+"/ran", jobrecord.TimeText(night(day)))}
		if _, err := j.client.Txn(t.Context()).Then(record...).Commit(); err != nil {
			t.Fatal(err)
		}
	}
	runReleased(1)
	j.succeed(1)
	j.succeed(2)
	runReleased(3)
	j.shows("3 finished, 2 succeeded, 1 finished; next 4")
	j.succeed(4)
	j.shows("4 succeeded, 3 finished, 2 succeeded, 1 finished; next 5")
}

func TestDamagedHistoryDoesNotStopAJob(t *testing.T) {
	j := newNightly(newFixture(t))
	j.succeed(1)
	if _, err := j.client.Put(t.Context(), j.shows("1 succeeded; next 2").Path+keys.History, `{"runs": 5`); err != nil {
		t.Fatal(err)
	}
	j.succeed(2)
	j.shows("2 succeeded; next 3")
}

// A run that ends in a full store may lose its result, but it does not show as lost or overdue.
func TestHistoryInAFullStore(t *testing.T) {
	onEachOwnStore(t, func(f *fixture) {
		j := newNightly(f)
		if err := j.run(f.session, 1, func(context.Context) error { f.fill(); return nil }); err != nil {
			f.Fatal(err)
		}
		job, err := ReadJob(f.Context(), f.client, j.name)
		if err != nil || len(job.Runs) != 1 || !jobrecord.Counts(string(job.Runs[0].Result)) || !job.Next.Equal(night(2)) {
			f.Errorf("the job is %+v: %v", job, err)
		}
	})
}

// Python and Node run jobs by their token, and repeat calls.
func TestHistoryOfAClaim(t *testing.T) {
	j := newNightly(newFixture(t))
	j.succeed(1)
	claim := j.claimOf(j.lock(NewMutex(j.session, j.name, nil)).Token(), j.name)
	for range 2 {
		if due, err := claim.BeginRun(t.Context(), night(2)); !due || err != nil {
			t.Fatalf("BeginRun = %t, %v", due, err)
		}
	}
	for range 2 {
		if err := claim.FinishRunAs(t.Context(), night(2), RunFailed); err != nil {
			t.Fatal(err)
		}
	}
	if runs := j.shows("2 failed, 1 succeeded; next 3").Runs; runs[0].Host != runs[1].Host {
		t.Errorf("the run has the host %q, want the holder's", runs[0].Host)
	}
}

func TestExpectedJobIsDueBeforeItsFirstRun(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		j := newNightly(f)
		expect := func(now time.Time) {
			daily, err := schedule.Parse("daily", time.UTC)
			if err == nil {
				err = JobStart{Schedule: daily, Time: now}.Announce(f.Context(), f.session, j.name)
			}
			if err != nil {
				f.Fatal(err)
			}
		}
		expect(night(1).Add(time.Hour))
		expect(night(5)) // another host must not hide that it is overdue
		j.shows("; next 2")
		j.succeed(5)
		expect(night(9))
		j.shows("5 succeeded; next 6")
	})
}
