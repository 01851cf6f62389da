package rollout

import (
	"context"
	"errors"
	"slices"
	"time"
)

// Named returns the machines that have these names, as in [Request.Names], or an [ErrNoMachines].
func (v *View) Named(names ...string) (found []Machine, err error) {
	machines := slices.Concat(v.Targets, v.Withdrawn)
	all := make([]Target, len(machines))
	for i := range machines {
		all[i] = machines[i].Target
	}
	for _, name := range names {
		named, err := (&Request{Group: v.Group, Names: []string{name}}).named(all)
		if errors.Is(err, ErrNoMachines) {
			return nil, errorf(ErrNoMachines, "no machine of rollout %s is called %.80q", v.ID, name)
		}
		if err != nil {
			return nil, err
		}
		found = append(found, machines[slices.Index(all, named[0])])
	}
	return distinct(found), nil
}

// FindUnfinished returns the machine with this name for which a rollout of the group still waits, or whose failure it has, or nil.
func (s *Store) FindUnfinished(ctx context.Context, group, name string, now time.Time) (*Target, error) {
	all, err := s.List(ctx, group)
	if err != nil {
		return nil, err
	}

	for _, r := range slices.Backward(all) {
		if !r.IsActive(now) && !r.mayHaveOpenFailure() {
			continue
		}
		v, err := s.Read(ctx, r, nil)
		if err != nil {
			return nil, err
		}

		v.Withdrawn = nil
		v.Targets = slices.DeleteFunc(v.Targets, func(m Machine) bool {
			isAwaited := r.IsActive(now) && m.Skipped == nil && m.Progress.State != Done
			return !isAwaited && !m.hasFailed()
		})
		named, err := v.Named(name)
		if err == nil {
			return &named[0].Target, nil
		}
		if !errors.Is(err, ErrNoMachines) {
			return nil, err
		}
	}
	return nil, nil
}

// ToRetry is Named or, without names, returns the machines that have failed and are not skipped.
func (v *View) ToRetry(names ...string) ([]Machine, error) {
	if len(names) > 0 {
		return v.Named(names...)
	}
	failed := slices.DeleteFunc(slices.Clone(v.Targets), func(m Machine) bool { return !m.hasFailed() })
	if len(failed) == 0 {
		return nil, errorf(ErrConflict, "no machine of rollout %s has failed", v.ID)
	}
	return failed, nil
}
