package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
	"github.com/coordd/coordd/recipes/schedule"
)

// recordKeys returns all keys of the record of the job at a path.
func recordKeys(path string) []string {
	return []string{path + keys.Ran, path + keys.Begun, path + keys.Unfinished, path + keys.History, path + keys.Extra, path + keys.Cancelled}
}

// maxAhead is how far the time of the last run may be in the future of this host. Clocks differ, and a program may run a
// job a little early.
const maxAhead = time.Hour

// ErrRanInFuture is the error of Mutex.RunOnce if the last run is recorded for a time that is more than an hour in the
// future: this host's clock is slow, or a host whose clock was fast has run the job. In the second case, correct the
// record with Hold.SetLastRun.
var ErrRanInFuture = errors.New("recipes: the last run is recorded for a time in the future")

// ErrInterrupted is in the error of RunOnce if the job's context ended before the job returned. The run is not recorded.
var ErrInterrupted = errors.New("interrupted")

// ErrScheduleDiffers is a warning, see SessionOptions.Warn: the job's last run had another schedule or time zone.
var ErrScheduleDiffers = errors.New("recipes: the hosts of a job have different schedules")

var errNoRunOnce = errors.New("recipes: RunOnce needs an exclusive lock that is not in etcd's layout")

// RunOnce runs f as WithHold does, unless f has already run for the scheduled time or a later one, here or elsewhere.
// So if several programs call it with the time at which a job is due, one of them runs the job. The others wait until
// that one has ended, and take over if it was interrupted.
//
// f has run once it returns, even with an error, unless its context has ended by Then: because ctx has ended, as when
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
	record, err := m.readJobRecord(ctx, m.session.read)
	if err != nil {
		return false, m.notifyFailure(ctx, m.session.now()-started, false, err)
	}
	if due, err := record.isDue(scheduled, 0); !due {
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
	return h.runIfDue(ctx, &runRequest{due: scheduled, tolerance: tolerance}, f)
}

// RunScheduled is RunOnce for a due time of a schedule. The schedule is stored with the run, so ListJobs can tell when the job
// is overdue. [JobStart] also chooses the due time.
func (h *Hold) RunScheduled(ctx context.Context, s *schedule.Schedule, due time.Time, f func(context.Context) error) (ran bool, err error) {
	return h.runIfDue(ctx, &runRequest{due: due, schedule: s.String()}, f)
}

// runRequest is a caller's wish to run a job.
type runRequest struct {
	due       time.Time
	tolerance time.Duration
	schedule  string        // "" if the caller has not given one
	delay     time.Duration // see JobStart.Delay
	host      string
	recordBy  time.Time // when to give up recording a finished run; zero if only closing limits that

	// takesOpenTime lets beginIfDue advance due to a time that an earlier schedule has left open.
	takesOpenTime bool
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
	r.host = e.session.host
	begun, err := e.beginIfDue(held, r)
	if begun == nil {
		return false, err
	}
	result, interrupted := h.runCancellably(ctx, r.due, f)
	if interrupted != nil {
		e.noteInterruption(ctx, begun.ended(resultOfInterruption(interrupted), nil))
		return true, errors.Join(result, interrupted)
	}
	finishing, cancel := contexts.ForRelease(held)
	defer cancel()
	if !r.recordBy.IsZero() {
		finishing, cancel = context.WithDeadline(finishing, r.recordBy)
		defer cancel()
	}
	return true, errors.Join(result, e.finishRun(finishing, r.due, e.putHistory(begun.ended(resultOf(result), result))))
}

// noteTimeout limits how long the note of an interruption delays a program that was told to stop.
const noteTimeout = time.Second

// noteInterruption stores the history after an interrupted run. If that fails, the run shows as lost.
func (e *entry) noteInterruption(ctx context.Context, h jobHistory) {
	if e.ctx.Err() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), noteTimeout)
	defer cancel()
	_, _ = e.session.applyHedged(coordv1.WithReserve(ctx), []clientv3.Cmp{e.guard()}, e.putHistory(h))
}

// beginIfDue begins a run, and returns the history with it. That is nil if the job has run for the due time, or on an error.
func (e *entry) beginIfDue(ctx context.Context, r *runRequest) (*jobHistory, error) {
	var begun jobHistory
	for {
		record, err := e.readJobRecord(ctx, e.read)
		if err != nil {
			return nil, err
		}
		if begun.isRunning() && string(record.history.GetValue()) == keys.JSON(begun) { // a copy of the last try was applied
			return &begun, nil
		}
		history := record.settledHistory(func(attempt string) bool { return attempt == e.attempt() })
		if r.schedule != "" && history.Schedule != "" && r.schedule != history.Schedule {
			e.session.warnOnce(fmt.Errorf("%w: %q last ran by %q, and this host has %q", ErrScheduleDiffers, e.name(), history.Schedule, r.schedule))
		}
		if open := history.openTime(record.last); r.takesOpenTime && open.After(r.due) && open.Before(time.Now()) {
			r.due = open.In(r.due.Location())
		}
		tolerance := r.tolerance
		if history.isReopened(record.last) {
			tolerance = 0
		}
		if due, err := record.isDue(r.due, tolerance); !due {
			return nil, err
		}
		begun = history.begun(*r, e.attempt())
		applied, err := e.beginRun(ctx, record, r.due, begun)
		if err != nil {
			return nil, fmt.Errorf("recipes: begin the run of %s: %w", e.path, err)
		}
		if applied {
			return &begun, nil
		}
	}
}

// jobRecord is the record of a job.
type jobRecord struct {
	path string
	last time.Time // for which the job has last run to its end

	ran, begun, unfinished, history, extra, cancelled *mvccpb.KeyValue // nil if the key does not exist
}

func (r jobRecord) exists() bool { return cmp.Or(r.ran, r.begun, r.history, r.extra) != nil }

func (o *object) readJobRecord(ctx context.Context, read txn.Reader) (jobRecord, error) {
	var gets []clientv3.Op
	for _, key := range recordKeys(o.path) {
		gets = append(gets, clientv3.OpGet(key))
	}
	resp, err := read(ctx, gets...)
	if err != nil {
		return jobRecord{}, fmt.Errorf("recipes: last run of %s: %w", o.path, err)
	}
	var kvs []*mvccpb.KeyValue
	for _, answer := range resp.Responses {
		kvs = append(kvs, answer.GetResponseRange().GetKvs()...)
	}
	return newJobRecord(o.path, indexByKey(kvs))
}

// newJobRecord reads the keys of a job. With an error, the record only lacks the time of the last run.
func newJobRecord(path string, byKey map[string]*mvccpb.KeyValue) (jobRecord, error) {
	r := jobRecord{
		path:       path,
		ran:        byKey[path+keys.Ran],
		begun:      byKey[path+keys.Begun],
		unfinished: byKey[path+keys.Unfinished],
		history:    byKey[path+keys.History],
		extra:      byKey[path+keys.Extra],
		cancelled:  byKey[path+keys.Cancelled],
	}
	newest := r.ran
	if r.unfinished == nil && r.begun.GetModRevision() >= r.ran.GetModRevision() {
		newest = r.begun
	}
	if newest != nil && r.last.UnmarshalText(newest.Value) != nil {
		return r, fmt.Errorf("recipes: the value of %s is %.40q, not a time", newest.Key, newest.Value)
	}
	return r, nil
}

// isDue reports whether the job has not run for the scheduled time.
func (r jobRecord) isDue(scheduled time.Time, tolerance time.Duration) (bool, error) {
	if r.last.After(scheduled.Add(tolerance)) && time.Until(r.last) > maxAhead {
		return false, fmt.Errorf("%w: %s ran for %s", ErrRanInFuture, r.path, human.Time(r.last))
	}
	return scheduled.After(r.last.Add(tolerance)), nil
}

// beginRun writes the time of a run as unfinished. It compares the record, so that neither a late try nor one that
// races with CancelJob changes anything.
func (e *entry) beginRun(ctx context.Context, r jobRecord, scheduled time.Time, h jobHistory) (applied bool, err error) {
	ran, begun := e.path+keys.Ran, e.path+keys.Begun
	puts := []clientv3.Op{clientv3.OpPut(begun, timeText(scheduled)), clientv3.OpPut(e.path+keys.Unfinished, ""), e.putHistory(h)}
	if r.begun != nil && !r.last.IsZero() { // that key may be the only record of the last run
		puts = append(puts, clientv3.OpPut(ran, timeText(r.last)))
	}
	when := []clientv3.Cmp{e.guard(), txn.ModifiedAt(ran, r.ran.GetModRevision()), txn.ModifiedAt(begun, r.begun.GetModRevision())}
	return e.session.applyHedged(ctx, when, puts...)
}

func timeText(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) }

// LastRun returns the time that SetLastRun last stored for the lock, or the zero time if there is none. Do not use
// either in etcd's layout.
func (h *Hold) LastRun(ctx context.Context) (time.Time, error) {
	record, err := h.entry.readJobRecord(ctx, h.entry.read)
	return record.last, err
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

// settleUpTo returns the operations after which the job at a path runs only for later times than last.
func settleUpTo(path string, last time.Time) []clientv3.Op {
	return append(txn.DeletePrefixes(path+keys.Ran+"/"), clientv3.OpPut(path+keys.Ran, timeText(last)))
}

func (e *entry) recordRun(ctx context.Context, scheduled time.Time, ifSpace []clientv3.Op) error {
	text := timeText(scheduled)
	move := settleUpTo(e.path, scheduled)
	stored, refusal := e.session.applyHedged(coordv1.WithReserve(ctx), []clientv3.Cmp{e.guard()}, append(move, ifSpace...)...)
	if refusal == nil && !stored {
		return e.lost()
	}
	if !coordv1.LacksSpace(refusal) {
		return refusal
	}
	thisRun := clientv3.Compare(clientv3.Value(e.path+keys.Begun), "=", text)
	stored, err := e.session.applyHedged(ctx, []clientv3.Cmp{e.guard(), thisRun}, clientv3.OpDelete(e.path+keys.Unfinished))
	if stored || err != nil {
		return err
	}
	record, err := e.readJobRecord(ctx, e.read) // etcd may have applied the transaction that it refused
	if err != nil || record.last.Equal(scheduled) {
		return err
	}
	return refusal
}
