package recipes

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/fence"
)

// A run is recorded when it has finished, and the store may be full by then. So a run writes its time before it begins,
// together with a key that says that it is unfinished. If there is no space for that, the job does not begin. At the end
// the time moves to ranKey. If there is no space for that, the deletion of unfinishedKey alone records the run.
const (
	ranKey        = "/ran" // below a lock's path: the scheduled time for which the job last ran
	begunKey      = ranKey + "/begun"
	unfinishedKey = ranKey + "/unfinished"
)

// maxAhead is how far the time of the last run may be in the future of this host. Clocks differ, and a program may run a
// job a little early.
const maxAhead = time.Hour

// ErrRanInFuture is the error of Mutex.RunOnce if the last run is recorded for a time that is more than an hour in the
// future: this host's clock is slow, or a host whose clock was fast has run the job. In the second case, correct the
// record with Hold.SetLastRun.
var ErrRanInFuture = errors.New("recipes: the last run is recorded for a time in the future")

// ErrInterrupted is in the error of RunOnce if the job's context ended before the job returned. The run is not recorded.
var ErrInterrupted = errors.New("interrupted")

var errNoRunOnce = errors.New("recipes: RunOnce needs an exclusive lock that is not in etcd's layout")

// RunOnce runs f as WithHold does, unless f has already run for the scheduled time or a later one, here or elsewhere.
// So if several programs call it with the time at which a job is due, one of them runs the job. The others wait until
// that one has ended, and take over if it was interrupted.
//
// f has run once it returns, even with an error, unless its context has ended by then: because ctx has ended, as when
// the program is told to stop, or because the lock was lost. Then the error is ErrInterrupted, and the next caller runs
// f. If f has done its work in spite of that, it can call Hold.SetLastRun itself. The next caller also runs f if the
// lock is lost before the store has recorded the run. f does not begin while the store has no space for the record.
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
		m.notifyFailure(ctx, m.session.now()-started, false, err)
		return false, err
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
	e := h.entry
	if e.inEtcdLayout() || h.mode != fence.Exclusive || h.slots != nil {
		return false, errNoRunOnce
	}
	held, stop := join(ctx, e.ctx)
	defer stop()
	if due, err := e.beginIfDue(held, scheduled, tolerance); !due {
		return false, err
	}
	err = f(held)
	// held ends a moment after its reasons, which f may have seen already.
	if why := errors.Join(context.Cause(ctx), h.Valid()); why != nil {
		return true, errors.Join(err, fmt.Errorf("recipes: the run of %s was %w: %w", e.path, ErrInterrupted, why))
	}
	finishing, cancel := closing(held)
	defer cancel()
	return true, errors.Join(err, h.SetLastRun(finishing, scheduled))
}

// beginIfDue begins a run, unless the job has run for the scheduled time.
func (e *entry) beginIfDue(ctx context.Context, scheduled time.Time, tolerance time.Duration) (begun bool, err error) {
	record, err := e.readJobRecord(ctx, e.read)
	if err != nil {
		return false, err
	}
	if due, err := record.isDue(scheduled, tolerance); !due {
		return false, err
	}
	if err := e.beginRun(ctx, record, scheduled); err != nil {
		return false, fmt.Errorf("recipes: begin the run of %s: %w", e.path, err)
	}
	return true, nil
}

// jobRecord is the record of a job.
type jobRecord struct {
	path       string
	last       time.Time        // for which the job has last run to its end
	ran, begun *mvccpb.KeyValue // nil if the key does not exist
}

func (o *object) readJobRecord(ctx context.Context, read reader) (jobRecord, error) {
	resp, err := read(ctx, clientv3.OpGet(o.path+ranKey), clientv3.OpGet(o.path+begunKey), clientv3.OpGet(o.path+unfinishedKey))
	if err != nil {
		return jobRecord{}, fmt.Errorf("recipes: last run of %s: %w", o.path, err)
	}
	r := jobRecord{path: o.path, ran: keyOf(resp, 0), begun: keyOf(resp, 1)}
	newest := r.ran
	if keyOf(resp, 2) == nil && r.begun.GetModRevision() >= r.ran.GetModRevision() {
		newest = r.begun
	}
	if newest != nil && r.last.UnmarshalText(newest.Value) != nil {
		return jobRecord{}, fmt.Errorf("recipes: the value of %s is %.40q, not a time", newest.Key, newest.Value)
	}
	return r, nil
}

// isDue reports whether the job has not run for the scheduled time.
func (r jobRecord) isDue(scheduled time.Time, tolerance time.Duration) (bool, error) {
	if r.last.After(scheduled.Add(tolerance)) && time.Until(r.last) > maxAhead {
		return false, fmt.Errorf("%w: %s ran for %s", ErrRanInFuture, r.path, r.last.Format(time.RFC3339))
	}
	return scheduled.After(r.last.Add(tolerance)), nil
}

// beginRun writes the time of a run as unfinished. It compares the record, so that a late try changes nothing.
func (e *entry) beginRun(ctx context.Context, r jobRecord, scheduled time.Time) error {
	ran, begun := e.path+ranKey, e.path+begunKey
	puts := []clientv3.Op{clientv3.OpPut(begun, timeText(scheduled)), clientv3.OpPut(e.path+unfinishedKey, "")}
	if r.begun != nil && !r.last.IsZero() { // that key may be the only record of the last run
		puts = append(puts, clientv3.OpPut(ran, timeText(r.last)))
	}
	when := []clientv3.Cmp{e.guard(), modifiedAt(ran, r.ran.GetModRevision()), modifiedAt(begun, r.begun.GetModRevision())}
	applied, err := e.session.applyHedged(ctx, when, puts...)
	if err == nil && !applied { // while the lock is held, an earlier try has changed the record
		_, err = e.read(ctx)
	}
	return err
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
	if err := h.entry.recordRun(ctx, scheduled); err != nil {
		return fmt.Errorf("recipes: store the last run of %s: %w", h.entry.path, err)
	}
	return nil
}

func (e *entry) recordRun(ctx context.Context, scheduled time.Time) error {
	text := timeText(scheduled)
	move := append(deletePrefixes(e.path+ranKey+"/"), clientv3.OpPut(e.path+ranKey, text))
	stored, refusal := e.session.applyHedged(coordv1.WithReserve(ctx), []clientv3.Cmp{e.guard()}, move...)
	if refusal == nil && !stored {
		return e.lost()
	}
	if !coordv1.LacksSpace(refusal) {
		return refusal
	}
	thisRun := clientv3.Compare(clientv3.Value(e.path+begunKey), "=", text)
	stored, err := e.session.applyHedged(ctx, []clientv3.Cmp{e.guard(), thisRun}, clientv3.OpDelete(e.path+unfinishedKey))
	if stored || err != nil {
		return err
	}
	record, err := e.readJobRecord(ctx, e.read) // etcd may have applied the transaction that it refused
	if err != nil || record.last.Equal(scheduled) {
		return err
	}
	return refusal
}
