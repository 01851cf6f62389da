package recipes

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// ranKey, below a lock's path, stores the scheduled time for which the job last ran.
const ranKey = "/ran"

// maxAhead is how far the time of the last run may be in the future of this host. Clocks differ, and a program may run a
// job a little early.
const maxAhead = time.Hour

// ErrRanInFuture is the error of Mutex.RunOnce if the last run is recorded for a time that is more than an hour in the
// future: this host's clock is slow, or a host whose clock was fast has run the job. In the second case, correct the
// record with Hold.SetLastRun.
var ErrRanInFuture = errors.New("recipes: the last run is recorded for a time in the future")

// RunOnce runs f as WithHold does, unless f has already run for the scheduled time or a later one, here or elsewhere.
// So if several programs call it with the time at which a job is due, one of them runs the job. The others wait until
// that one has ended, and take over if it was interrupted.
//
// f has run once it returns, even with an error, unless its context has ended by then: because ctx has ended, as when
// the program is told to stop, or because the lock was lost. Then RunOnce returns an error, and the next caller runs f.
// If f has done its work in spite of that, it can call Hold.SetLastRun itself.
func (m *Mutex) RunOnce(ctx context.Context, scheduled time.Time, f func(context.Context, *Hold) error) (ran bool, err error) {
	if m.err != nil {
		return false, m.err
	}
	if m.inEtcdLayout() {
		return false, errors.New("recipes: there is no RunOnce in etcd's layout")
	}
	if due, err := m.isDue(ctx, m.session.read, scheduled); !due {
		return false, err
	}
	err = m.WithHold(ctx, func(ctx context.Context, h *Hold) error {
		if due, err := m.isDue(ctx, h.entry.read, scheduled); !due {
			return err
		}
		ran = true
		err := f(ctx, h)
		if ctx.Err() != nil {
			return errors.Join(err, fmt.Errorf("recipes: the run of %s was interrupted: %w", m.path, context.Cause(ctx)))
		}
		record, cancel := context.WithTimeout(context.WithoutCancel(ctx), h.entry.session.requestTime())
		defer cancel()
		return errors.Join(err, h.SetLastRun(record, scheduled))
	})
	return ran, err
}

// isDue reports whether the job has not run for the scheduled time.
func (m *Mutex) isDue(ctx context.Context, read reader, scheduled time.Time) (bool, error) {
	switch last, err := m.lastRun(ctx, read); {
	case err != nil || scheduled.After(last):
		return err == nil, err
	case last.After(scheduled) && time.Until(last) > maxAhead:
		return false, fmt.Errorf("%w: %s ran for %s", ErrRanInFuture, m.path, last.Format(time.RFC3339))
	}
	return false, nil
}

// LastRun returns the time that SetLastRun last stored for the lock, or the zero time if there is none. Do not use
// either in etcd's layout.
func (h *Hold) LastRun(ctx context.Context) (time.Time, error) {
	return h.entry.lastRun(ctx, h.entry.read)
}

// SetLastRun stores the scheduled time for which the lock's job has run. That time outlives the lock. The error is a
// *LostError if the hold has ended.
func (h *Hold) SetLastRun(ctx context.Context, scheduled time.Time) error {
	e := h.entry
	put := clientv3.OpPut(e.path+ranKey, scheduled.UTC().Format(time.RFC3339Nano))
	stored, err := e.session.applyIf(ctx, e.guard(), put)
	if err == nil && !stored {
		err = e.lost()
	}
	if err != nil {
		return fmt.Errorf("recipes: store the last run of %s: %w", e.path, err)
	}
	return nil
}

func (o *object) lastRun(ctx context.Context, read reader) (last time.Time, err error) {
	resp, err := read(ctx, clientv3.OpGet(o.path+ranKey))
	if err != nil {
		return last, fmt.Errorf("recipes: last run of %s: %w", o.path, err)
	}
	if kv := keyOf(resp, 0); kv != nil && last.UnmarshalText(kv.Value) != nil {
		return last, fmt.Errorf("recipes: the value of %s is %.40q, not a time", kv.Key, kv.Value)
	}
	return last, nil
}
