package slots

import (
	"context"
	"slices"
)

// CheckLimits returns a [*RefusedError] if the other machines that are down leave no room for the machine of this slot. That can
// happen after the grant: a machine breaks or gets a slot because it is down, or an operator lowers a limit. With onlyHolders,
// missing and unhealthy machines do not count. CheckLimits writes nothing.
func (s *Slot) CheckLimits(ctx context.Context, onlyHolders bool) error {
	t := s.group.begin(ctx, "check the limits for "+s.Record.ID)
	d := &decision{group: s.group, want: s.Record}
	v, err := d.view(t)
	if err != nil {
		return err
	}
	if !onlyHolders {
		if err := d.addList(t, v); err != nil {
			return err
		}
	}
	others := newDownCounts(slices.DeleteFunc(v.Down(), func(r Record) bool { return !r.IsAbsent() && r.key() == s.Record.key() }))
	return v.Rules(s.Record.Group).applyingTo(others, &s.Record).refusesLimits(others, &s.Record)
}
