package slots

import (
	"context"
	"slices"
)

// CheckLimits returns a [*RefusedError] if the other machines that are down leave no room for the machine of this slot. That can
// happen after the grant: a machine breaks or gets a slot because it is down, or an operator lowers a limit. isFailing says that
// the machine's own checks fail. Then missing and unhealthy machines do not count. CheckLimits writes nothing.
func (s *Slot) CheckLimits(ctx context.Context, isFailing bool) error {
	t := s.group.begin(ctx, "check the limits for "+s.Record.ID)
	d := &decision{group: s.group, want: s.Record}
	v, err := d.view(t)
	if err != nil {
		return err
	}
	if !isFailing {
		if err := d.addList(t, v); err != nil {
			return err
		}
	}
	others := newDownCounts(slices.DeleteFunc(v.Down(), func(r Record) bool { return !r.IsAbsent() && r.key() == s.Record.key() }))
	rules := v.Rules(s.Record.Group)
	mayServe := func(own *Record) bool { return own.Failed != "" && own.isSameMachine(&s.Record) }
	if isFailing || !slices.ContainsFunc(others.slots[s.Record.ID], mayServe) { // otherwise a restart is no repair
		rules = rules.applyingTo(others, &s.Record)
	}
	return rules.refusesLimits(others, &s.Record)
}
