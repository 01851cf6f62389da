package rollout

import (
	"errors"
	"slices"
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
