package rollout

import (
	"context"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/input"
)

func (d *Decision) check() error {
	if err := checkText(d.Reason); err != nil {
		return errorf(ErrInvalid, "reason: %v", err)
	}
	if err := checkText(d.By); err != nil {
		return errorf(ErrInvalid, "by: %v", err)
	}
	return nil
}

// checkNotEnded returns [ErrConflict] if no change can make a machine act.
func (r *Rollout) checkNotEnded(now time.Time) error {
	if r.AwaitsCancel(now) {
		return errorf(ErrConflict, "rollout %s is over: %s. Its pause still keeps its machines from rebooting; to end that, run: locksmithctl rollout cancel %s",
			r.ID, r.Ended(now), input.ShellWord(r.ID))
	}
	if why := r.Ended(now); why != "" {
		return errorf(ErrConflict, "rollout %s is over: %s", r.ID, why)
	}
	return nil
}

func (r *Rollout) checkActive(now time.Time) error {
	if r.Pending == 0 {
		return errorf(ErrConflict, "rollout %s is over: it is done", r.ID)
	}
	return r.checkNotEnded(now)
}

// Cancel ends a rollout permanently, and is idempotent. A machine that has asked for its reboot or restart goes on.
// A rollout that has ended can be canceled while its pause lasts, or while a failure in it is open.
func (s *Store) Cancel(ctx context.Context, id string, d Decision) (*Rollout, error) {
	if err := d.check(); err != nil {
		return nil, err
	}
	return s.change(coordv1.WithReserve(ctx), id, func(r *Rollout) error {
		if r.Canceled != nil {
			return nil
		}
		if err := s.checkCancelable(ctx, r, d.At); err != nil {
			return err
		}
		r.Canceled = &d
		return nil
	})
}

// Check sees the record to which a change is about to be applied, as a [slots.Check] sees the terms of a group.
type Check func(*Rollout) error

// Pause returns the pause of the rollout in the form that groups have, or nil.
func (r *Rollout) Pause() *slots.Pause {
	if r.Paused == nil {
		return nil
	}
	return &slots.Pause{By: r.Paused.By, Reason: r.Paused.Reason, Since: r.Paused.At}
}

// Pause keeps further machines from acting until Resume. If there is a pause already, the two become one: see [slots.Pause.Join].
// The rollout expires nevertheless: see [Rollout.AwaitsCancel].
func (s *Store) Pause(ctx context.Context, id string, d Decision, checks ...Check) (*Rollout, error) {
	if err := d.check(); err != nil {
		return nil, err
	}
	return s.change(coordv1.WithReserve(ctx), id, func(r *Rollout) error {
		if err := r.checkActive(d.At); err != nil {
			return err
		}

		joined := slots.Pause{By: d.By, Reason: d.Reason}.Join(r.Pause())
		r.Paused = &Decision{By: d.By, Reason: joined.Reason, At: d.At}
		r.PauseLasts = r.Unit == ""
		return nil
	}, checks...)
}

// Resume ends a pause, if there is one.
func (s *Store) Resume(ctx context.Context, id string, now time.Time, checks ...Check) (*Rollout, error) {
	return s.change(ctx, id, func(r *Rollout) error {
		err := r.checkNotEnded(now)
		r.Paused, r.PauseLasts = nil, false
		return err
	}, checks...)
}

// change applies edit to the current record, and returns the result. It may call edit several times.
func (s *Store) change(ctx context.Context, id string, edit func(*Rollout) error, checks ...Check) (*Rollout, error) {
	for {
		r, err := s.Find(ctx, id)
		if err != nil {
			return nil, err
		}

		for _, check := range checks {
			if err := check(r); err != nil {
				return nil, err
			}
		}

		before := encode(r)
		if err := edit(r); err != nil {
			return nil, err
		}
		if encode(r) == before {
			return r, nil
		}
		ok, err := s.commit(ctx, []clientv3.Cmp{unchanged(s.recordKey(r), r.modified)}, clientv3.OpPut(s.recordKey(r), encode(r)))
		if ok || err != nil {
			return r, err
		}
	}
}

// Skip takes machines of v out of the rollout, so that later stages and its end do not wait for them. It does not release
// their slots. It returns [ErrConflict] for a machine that is done.
func (s *Store) Skip(ctx context.Context, v *View, machines []Machine, d Decision) error {
	if err := d.check(); err != nil {
		return err
	}
	machines = distinct(machines)
	for i := range machines {
		m := &machines[i]
		if m.Progress.State == Done {
			return errorf(ErrConflict, "%s is done", m.Name())
		}
		m.Skipped = &d
	}
	hasEffectAfterEnd := v.AwaitsCancel(d.At) || v.closesFailures(machines) // a skip frees a machine from its pause
	if err := v.checkNotEnded(d.At); err != nil && !hasEffectAfterEnd {
		return err
	}
	return s.putMachines(coordv1.WithReserve(ctx), v, machines)
}

// Retry lets machines of v.Targets that have failed act once more, and takes back those that were skipped. It returns
// [ErrConflict] for any other machine, also for one that has recovered since v was read. After the end of an update, a
// retry only closes the failures: no machine acts before the next update.
func (s *Store) Retry(ctx context.Context, v *View, machines []Machine, now time.Time) error {
	machines = distinct(machines)
	for i := range machines {
		switch m := &machines[i]; {
		case m.Progress.State == Failed:
			m.Attempt, m.BootID, m.Skipped = m.Attempt+1, m.Progress.BootID, nil
		case m.Skipped != nil:
			m.Skipped = nil
		default:
			return errorf(ErrConflict, "%s has neither failed nor been skipped: its state is %s", m.Name(), m.Progress.State)
		}
	}
	if err := v.checkNotEnded(now); err != nil && !v.closesFailures(machines) {
		return err
	}
	return s.putMachines(ctx, v, machines)
}

// distinct returns a copy that has each machine once.
func distinct(machines []Machine) []Machine {
	seen := map[string]bool{}
	return slices.DeleteFunc(slices.Clone(machines), func(m Machine) bool {
		isRepeated := seen[m.path()]
		seen[m.path()] = true
		return isRepeated
	})
}

// putMachines writes changed targets, unless they have changed since v was read. For a retry, that includes their progress. It
// writes in batches: after an error, the first ones may be stored.
func (s *Store) putMachines(ctx context.Context, v *View, machines []Machine) error {
	for batch := range slices.Chunk(machines, maxOps/5) {
		conditions := []clientv3.Cmp{exists(s.recordKey(&v.Rollout))}
		ops := []clientv3.Op{clientv3.OpPut(s.recordKey(&v.Rollout), "", clientv3.WithIgnoreValue())} // wakes the agents
		for _, m := range batch {
			key := s.targets(v.ID) + m.path()
			conditions = append(conditions, unchanged(key, m.modified))
			if m.Skipped == nil {
				conditions = append(conditions, unchanged(s.progress(v.ID)+m.path(), m.reported))
				ops = append(ops, s.putRetry(&v.Rollout, &m.Target)...)
			} else {
				ops = append(ops, s.putSkip(v, &m)...)
				ops = append(ops, s.dropVersions(v, &m)...)
			}
			ops = append(ops, clientv3.OpPut(key, encode(m.Target)))
			ops = append(ops, s.putPending(v.ID, &m.Target, &m.Progress)...)
		}
		ok, err := s.commit(ctx, conditions, ops...)
		if err == nil && !ok {
			err = s.checkWritten(ctx, v.ID, batch)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkWritten returns [ErrConflict] unless the store has these targets, as after an attempt that got no answer.
func (s *Store) checkWritten(ctx context.Context, id string, batch []Machine) error {
	var gets []clientv3.Op
	for _, m := range batch {
		gets = append(gets, clientv3.OpGet(s.targets(id)+m.path()))
	}
	resp, err := s.read(ctx, gets...)
	if err != nil {
		return err
	}
	for i, m := range batch {
		if string(first(resp, i).GetValue()) != encode(m.Target) {
			return errorf(ErrConflict, "a machine has changed meanwhile: look at the status, and try again")
		}
	}
	return nil
}
