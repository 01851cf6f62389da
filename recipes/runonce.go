package recipes

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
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
	found, err := m.session.get(ctx, m.path+ranKey)
	if err != nil {
		return false, fmt.Errorf("recipes: last run of %s: %w", m.path, err)
	}
	last, err := parseRan(found)
	if due, err := m.isDue(scheduled, last, err); !due {
		return false, err
	}
	err = m.WithHold(ctx, func(ctx context.Context, h *Hold) error {
		last, err := h.LastRun(ctx)
		if due, err := m.isDue(scheduled, last, err); !due {
			return err
		}
		ran = true
		err = f(ctx, h)
		if ctx.Err() != nil {
			return errors.Join(err, fmt.Errorf("recipes: the run of %s was interrupted: %w", m.path, context.Cause(ctx)))
		}
		record, cancel := context.WithTimeout(context.WithoutCancel(ctx), h.entry.session.requestTime())
		defer cancel()
		return errors.Join(err, h.SetLastRun(record, scheduled))
	})
	return ran, err
}

// isDue reports whether the job has not run for the scheduled time, given the result of reading the last run.
func (m *Mutex) isDue(scheduled, last time.Time, err error) (bool, error) {
	switch {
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
	resp, err := h.entry.read(ctx, clientv3.OpGet(h.entry.path+ranKey))
	if err != nil {
		return time.Time{}, fmt.Errorf("recipes: last run of %s: %w", h.entry.path, err)
	}
	return parseRan(only(resp, 0))
}

// SetLastRun stores the scheduled time for which the lock's job has run. That time outlives the lock. The error is a
// *LostError if the hold has ended.
func (h *Hold) SetLastRun(ctx context.Context, scheduled time.Time) error {
	e := h.entry
	put := clientv3.OpPut(e.path+ranKey, scheduled.UTC().Format(time.RFC3339Nano))
	resp, err := e.session.transact(ctx, []clientv3.Cmp{e.guard()}, []clientv3.Op{put}, nil)
	if err == nil && !resp.Succeeded {
		err = e.lost()
	}
	if err != nil {
		return fmt.Errorf("recipes: store the last run of %s: %w", e.path, err)
	}
	return nil
}

func parseRan(kv *mvccpb.KeyValue) (time.Time, error) {
	if kv == nil {
		return time.Time{}, nil
	}
	last, err := time.Parse(time.RFC3339Nano, string(kv.Value))
	if err != nil {
		return time.Time{}, fmt.Errorf("recipes: the value of %s is %.40q, not a time", kv.Key, kv.Value)
	}
	return last, nil
}
