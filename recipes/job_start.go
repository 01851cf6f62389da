package recipes

import (
	"context"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/jobrecord"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/retry"
	"github.com/coordd/coordd/recipes/schedule"
)

// JobStart is for a job with a schedule, so that a missed run raises an alert. Fill in one for each start, as by cron, and call
// Lock, and then Run. However long a run hangs, starts neither pile up behind it, nor run the missed due times one after the other.
type JobStart struct {
	Schedule *schedule.Schedule
	Delay    time.Duration // by which the job's starts may be late on purpose
	Time     time.Time     // of this start
	// Since is when the timer was switched on. While it is on, it misses a due time only because its schedule has changed.
	Since time.Time
}

// Due returns the due time that the start serves at now: its own, or a later one that has passed. It is zero before the
// schedule's first due time.
func (s JobStart) Due(now time.Time) time.Time {
	own := s.Schedule.Due(s.Time)
	if latest := s.Schedule.Latest(now); latest.After(own) {
		return latest
	}
	return own
}

// IsStale reports whether a later due time than the start's own has passed. A stale start must not wait through an outage of the
// store, because it cannot see how many others do.
func (s JobStart) IsStale(now time.Time) bool { return s.Due(now).After(s.Due(s.Time)) }

// Lock is Mutex.Lock, but a stale start leaves the queue: with ErrSuperseded if a start for a later due time is there, and with
// the store's error if it cannot find that out.
func (s JobStart) Lock(ctx context.Context, m *Mutex) (*Hold, error) {
	marked := m.lock
	marked.due = s.Due(s.Time).UTC()
	waiting, leave := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer leave(nil)
	if next := s.Schedule.Next(marked.due); !next.IsZero() {
		watching.Go(func() { leave(marked.awaitLaterStart(waiting, next)) })
	}
	hold, err := marked.Lock(waiting)
	if err != nil && waiting.Err() != nil && ctx.Err() == nil {
		return nil, context.Cause(waiting)
	}
	return hold, err
}

const (
	// A stale start reads the queue often at first, because the next start usually comes right after its due time.
	minStalePoll = time.Second
	maxStalePoll = time.Minute
	// staleReadTimeout outlasts the election of a leader.
	staleReadTimeout = 15 * time.Second
)

// awaitLaterStart returns why a waiter that is stale from a time on must leave the queue.
func (l *lock) awaitLaterStart(ctx context.Context, staleAt time.Time) error {
	retry.Sleep(ctx, time.Until(staleAt))
	for pause := minStalePoll; retry.Sleep(ctx, pause); pause = min(2*pause, maxStalePoll) {
		if err := l.checkLatestStart(ctx); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// checkLatestStart returns ErrSuperseded if the queue has a start for a later time than l.due.
func (l *lock) checkLatestStart(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, staleReadTimeout)
	defer cancel()
	resp, err := l.session.store.read(ctx, clientv3.OpGet(l.path+keys.WritersDir, clientv3.WithPrefix()))
	if err != nil {
		return fmt.Errorf("recipes: read the queue of %s: %w", l.path, err)
	}
	for _, kv := range resp.Responses[0].GetResponseRange().GetKvs() {
		if keys.ParseEntryValue(string(kv.Value)).Due.After(l.due) {
			return ErrSuperseded
		}
	}
	return nil
}

// Run is Hold.RunScheduled for the due time that the start serves now, or for a later one that an earlier schedule has left open.
// It passes that time to f, and returns it.
func (s JobStart) Run(ctx context.Context, h *Hold, f func(context.Context, time.Time) error) (due time.Time, ran bool, err error) {
	request := &runRequest{
		Request:  jobrecord.Request{Due: s.Due(time.Now()), Schedule: s.Schedule.String(), Delay: s.Delay, TakesOpenTime: true},
		schedule: s.Schedule,
	}
	ran, err = h.runIfDue(ctx, request, func(ctx context.Context) error { return f(ctx, request.Due) })
	return request.Due, ran, err
}

// Announce is for coordd's own programs. It stores the schedule without a run.
//
// A new or changed schedule counts from its first due time after the start, but a
// job that has missed a time, or must repeat a run, stays due. While the job runs, the schedule of that run stays. Announce also
// takes back a refusal of this host.
func (s JobStart) Announce(ctx context.Context, session *Session, name string) error {
	return jobrecord.Update(ctx, session.client, name, func(j *jobrecord.Stored) (puts []clientv3.Op, _ error) {
		if extras := j.Extras.WithoutRefusalOf(session.host); len(extras) < len(j.Extras) {
			puts = append(puts, j.PutExtras(extras))
		}
		h := j.History
		// Only a run moves a job to another host's time zone. Otherwise this host would pass the check for ErrZoneDiffers.
		keepsZone := !j.Record.Last.IsZero() && s.Schedule.InOtherZone(h.Schedule) != nil
		isChanged := h.Schedule != s.Schedule.String() && !keepsZone
		if h.IsRunning() || (!isChanged && h.Delay == s.Delay) {
			return puts, nil
		}
		if isChanged {
			h.Schedule = s.Schedule.String()
			h.First = s.firstDue(jobOf(j))
		}
		h.Delay = s.Delay
		return append(puts, jobrecord.PutHistory(j.Path, h)), nil
	})
}

// firstDue returns jobrecord.History.First for a job that changes to the schedule of the start.
func (s JobStart) firstDue(job Job) time.Time {
	if job.Overdue(s.Since) > 0 && job.Next.After(job.LastScheduled().Due) {
		return job.Next
	}
	return s.Schedule.Next(s.Time).UTC()
}
