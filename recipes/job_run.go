package recipes

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/jobrecord"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
	"github.com/coordd/coordd/recipes/schedule"
)

// A run is recorded when it has finished, and the store may be full by then. So a run writes its time before it begins,
// together with a key that says that it is unfinished. If there is no space for that, the job does not begin. At the end
// the time moves to keys.Ran. If there is no space for that, the deletion of keys.Unfinished alone records the run.

// maxAhead is how far the time of the last run may be in the future of this host. Clocks differ, and a program may run a
// job a little early.
const maxAhead = time.Hour

var errNoRunOnce = errors.New("recipes: RunOnce needs an exclusive lock that is not in etcd's layout")

// RunOnce runs f as WithHold does, unless f has already run for the scheduled time or a later one, here or elsewhere.
// So if several programs call it with the time at which a job is due, one of them runs the job. The others wait until
// that one has ended, and take over if it was interrupted.
//
// f has run once it returns, even with an error, unless its context has ended by then: because ctx has ended, as when
// the program is told to stop, or because the lock was lost. Then the error is ErrInterrupted, and the next caller runs
// f. If f has done its work in spite of that, it can call Hold.SetLastRun itself. The next caller also runs f if the
// lock is lost before the store has recorded the run. f does not begin while the store has no space for the record.
//
// ListJobs shows the run, and whether f has returned an error. The error's text is not stored.
func (m *Mutex) RunOnce(ctx context.Context, scheduled time.Time, f func(context.Context, *Hold) error) (ran bool, err error) {
	if m.err != nil {
		return false, m.err
	}
	if m.inEtcdLayout() {
		return false, errNoRunOnce
	}
	started := m.session.now()
	record, err := jobrecord.ReadRecord(ctx, m.session.store.read, m.path)
	if err != nil {
		return false, m.notifyFailure(ctx, m.session.now()-started, false, err)
	}
	if due, err := isDue(record, scheduled, 0); !due {
		return false, err
	}
	err = m.WithHold(ctx, func(ctx context.Context, h *Hold) (err error) {
		ran, err = h.RunOnce(ctx, scheduled, 0, func(ctx context.Context) error { return f(ctx, h) })
		return err
	})
	return ran, err
}

// RunOnce is Mutex.RunOnce for a caller that has the lock already, and releases it afterwards. Scheduled times that differ
// by at most tolerance count as the same, so hosts can pass the time at which their own timer has fired.
func (h *Hold) RunOnce(
	ctx context.Context, scheduled time.Time, tolerance time.Duration, f func(context.Context) error,
) (ran bool, err error) {
	return h.runIfDue(ctx, &runRequest{Request: jobrecord.Request{Due: scheduled}, tolerance: tolerance}, f)
}

// RunScheduled is RunOnce for a due time of a schedule. The schedule is stored with the run, so ListJobs can tell when the job
// is overdue. [JobStart] also chooses the due time. If the schedule names no time zone, the error can be ErrZoneDiffers.
func (h *Hold) RunScheduled(ctx context.Context, s *schedule.Schedule, due time.Time, f func(context.Context) error) (ran bool, err error) {
	return h.runIfDue(ctx, &runRequest{Request: jobrecord.Request{Due: due, Schedule: s.String()}, schedule: s}, f)
}

// runRequest is a request with what only its caller needs to know.
type runRequest struct {
	jobrecord.Request
	schedule  *schedule.Schedule // of Request.Schedule, or nil
	tolerance time.Duration      // within which two scheduled times count as the same
	recordBy  time.Time          // when to give up recording a finished run; zero if only contexts.ForRelease limits that

	// readWithLock has the answers to jobrecord.RecordReads if the transaction that has granted the lock has made them.
	readWithLock []*pb.ResponseOp
}

func (h *Hold) canRunJobs() bool {
	return !h.entry.inEtcdLayout() && h.mode == fence.Exclusive && h.slots == nil
}

func (h *Hold) runIfDue(ctx context.Context, r *runRequest, f func(context.Context) error) (ran bool, err error) {
	e := h.entry
	if !h.canRunJobs() {
		return false, errNoRunOnce
	}
	held, stop := contexts.Merge(ctx, e.ctx)
	defer stop()
	r.Host = e.session.host
	begun, err := e.beginIfDue(held, r)
	if begun == nil {
		return false, err
	}
	result, interrupted := h.runCancellably(ctx, r.Due, f)
	if interrupted != nil {
		e.noteInterruption(ctx, begun.Ended(resultOfInterruption(interrupted), nil))
		return true, errors.Join(result, interrupted)
	}
	finishing, cancel := contexts.ForRelease(held)
	defer cancel()
	if !r.recordBy.IsZero() {
		finishing, cancel = context.WithDeadline(finishing, r.recordBy)
		defer cancel()
	}
	return true, errors.Join(result, e.finishRun(finishing, r.Due, jobrecord.PutHistory(e.path, begun.Ended(resultOf(result), result))))
}

// noteTimeout limits how long the note of an interruption delays a program that was told to stop.
const noteTimeout = time.Second

// noteInterruption stores the history after an interrupted run. If that fails, the run shows as lost.
func (e *entry) noteInterruption(ctx context.Context, h jobrecord.History) {
	if e.ctx.Err() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), noteTimeout)
	defer cancel()
	_, _ = e.session.store.commit(coordv1.WithReserve(ctx), txn.Urgent([]clientv3.Cmp{e.guard()}, jobrecord.PutHistory(e.path, h)))
}

// beginIfDue begins a run, and returns the history with it. That is nil if the job has run for the due time, or on an error.
func (e *entry) beginIfDue(ctx context.Context, r *runRequest) (*jobrecord.History, error) {
	var begun jobrecord.History
	for {
		record, err := e.readRecord(ctx, r)
		if err != nil {
			return nil, err
		}
		if begun.IsRunning() && string(record.History.GetValue()) == keys.JSON(begun) { // a copy of the last try was applied
			return &begun, nil
		}
		history := record.SettledHistory(func(attempt string) bool { return attempt == e.attempt() })
		if open := history.OpenTime(record.Last); r.TakesOpenTime && open.After(r.Due) && open.Before(time.Now()) {
			r.Due = open.In(r.Due.Location())
		}
		tolerance := r.tolerance
		if history.IsReopened(record.Last) {
			tolerance = 0
		}
		due, err := isDue(record, r.Due, tolerance)
		if err != nil {
			return nil, err
		}
		if due {
			if err := e.checkZone(r, history, record.Last); err != nil {
				return nil, err
			}
		}
		e.warnIfScheduleDiffers(r, history)
		if !due {
			return nil, nil
		}

		begun = history.Begun(r.Request, e.attempt())
		applied, err := e.beginRun(ctx, record, r.Due, begun)
		if err != nil {
			return nil, fmt.Errorf("recipes: begin the run of %s: %w", e.path, err)
		}
		if applied {
			return &begun, nil
		}
	}
}

// checkZone returns ErrZoneDiffers for a run that is due only because this host is in another time zone than that of the last
// run. Once that schedule is due again, any host may run the job, so neither a dead host nor a change of the zone stops it.
func (e *entry) checkZone(r *runRequest, h jobrecord.History, last time.Time) error {
	if r.schedule == nil || last.IsZero() {
		return nil
	}
	other := r.schedule.InOtherZone(h.Schedule)
	if other == nil {
		return nil
	}

	outlook := "is not due again"
	if next := other.Next(last); !next.IsZero() {
		if !next.After(time.Now()) || !next.After(r.Due) { // a start may be a little early for its due time
			return nil
		}
		outlook = "is next due at " + input.FormatTime(next)
	}
	return fmt.Errorf("%w: %q last ran by %q, which %s, so it does not run here by %q; on each host, end the schedule with the same zone, as in %[3]q, and start the job at that time",
		ErrZoneDiffers, e.name(), h.Schedule, outlook, r.Schedule)
}

func (e *entry) warnIfScheduleDiffers(r *runRequest, h jobrecord.History) {
	haveSchedules := r.Schedule != "" && h.Schedule != ""
	if haveSchedules && r.Schedule != h.Schedule {
		warnOnce(e.session, fmt.Errorf("%w: %q last ran by %q, and this host has %q", ErrScheduleDiffers, e.name(), h.Schedule, r.Schedule))
	}
}

// readRecord reads the record of the job. The first time, it may be the one that came with the lock.
func (e *entry) readRecord(ctx context.Context, r *runRequest) (jobrecord.Record, error) {
	answers := r.readWithLock
	r.readWithLock = nil
	if len(answers) > 0 {
		return jobrecord.RecordIn(e.path, answers)
	}
	return jobrecord.ReadRecord(ctx, e.read, e.path)
}

// isDue reports whether the job has not run for the scheduled time.
func isDue(r jobrecord.Record, scheduled time.Time, tolerance time.Duration) (bool, error) {
	if r.Last.After(scheduled.Add(tolerance)) && time.Until(r.Last) > maxAhead {
		return false, fmt.Errorf("%w: %s ran for %s", ErrRanInFuture, r.Path, human.Time(r.Last))
	}
	return scheduled.After(r.Last.Add(tolerance)), nil
}

// beginRun writes the time of a run as unfinished. It compares the record, so that neither a late try nor one that
// races with a cancellation changes anything.
func (e *entry) beginRun(ctx context.Context, r jobrecord.Record, scheduled time.Time, h jobrecord.History) (applied bool, err error) {
	ran, begun := e.path+keys.Ran, e.path+keys.Begun
	puts := []clientv3.Op{clientv3.OpPut(begun, jobrecord.TimeText(scheduled)), clientv3.OpPut(e.path+keys.Unfinished, ""), jobrecord.PutHistory(e.path, h)}
	if r.Begun != nil && !r.Last.IsZero() { // that key may be the only record of the last run
		puts = append(puts, clientv3.OpPut(ran, jobrecord.TimeText(r.Last)))
	}
	when := []clientv3.Cmp{e.guard(), txn.ModifiedAt(ran, r.Ran.GetModRevision()), txn.ModifiedAt(begun, r.Begun.GetModRevision())}
	return txn.Applied(e.session.store.commit(ctx, txn.Urgent(when, puts...)))
}

// LastRun returns the time that SetLastRun last stored for the lock, or the zero time if there is none. Do not use
// either in etcd's layout.
func (h *Hold) LastRun(ctx context.Context) (time.Time, error) {
	record, err := jobrecord.ReadRecord(ctx, h.entry.read, h.entry.path)
	return record.Last, err
}

// SetLastRun stores the scheduled time for which the lock's job has run. That time outlives the lock. The error is a
// *LostError if the hold has ended.
func (h *Hold) SetLastRun(ctx context.Context, scheduled time.Time) error {
	return h.entry.finishRun(ctx, scheduled)
}

// finishRun records a run. It also applies ifSpace, unless the store is full.
func (e *entry) finishRun(ctx context.Context, scheduled time.Time, ifSpace ...clientv3.Op) error {
	if err := e.recordRun(ctx, scheduled, ifSpace); err != nil {
		return fmt.Errorf("recipes: store the last run of %s: %w", e.path, err)
	}
	return nil
}

func (e *entry) recordRun(ctx context.Context, scheduled time.Time, ifSpace []clientv3.Op) error {
	text := jobrecord.TimeText(scheduled)
	move := jobrecord.SettleUpTo(e.path, scheduled)
	stored, refusal := txn.Applied(e.session.store.commit(coordv1.WithReserve(ctx), txn.Urgent([]clientv3.Cmp{e.guard()}, append(move, ifSpace...)...)))
	if refusal == nil && !stored {
		return e.lost()
	}
	if !coordv1.LacksSpace(refusal) {
		return refusal
	}
	thisRun := clientv3.Compare(clientv3.Value(e.path+keys.Begun), "=", text)
	stored, err := txn.Applied(e.session.store.commit(ctx, txn.Urgent([]clientv3.Cmp{e.guard(), thisRun}, clientv3.OpDelete(e.path+keys.Unfinished))))
	if stored || err != nil {
		return err
	}
	record, err := jobrecord.ReadRecord(ctx, e.read, e.path) // etcd may have applied the transaction that it refused
	if err != nil || record.Last.Equal(scheduled) {
		return err
	}
	return refusal
}

// resultOfInterruption returns the result of a run whose context has ended.
func resultOfInterruption(cause error) string {
	switch {
	case errors.Is(cause, ErrUnstarted):
		return jobrecord.Unstarted
	case errors.Is(cause, ErrPostponed):
		return jobrecord.Postponed
	}
	return jobrecord.Interrupted
}

// resultOf returns the result of a run whose function has returned err.
func resultOf(err error) string {
	if err != nil {
		return jobrecord.Failed
	}
	return jobrecord.Succeeded
}
