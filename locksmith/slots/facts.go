package slots

import (
	"slices"
	"time"
)

// Facts are all that the rules look at when they decide on the slots of one group. To ask "what if", change a copy of the
// facts, and decide again.
type Facts struct {
	Rules
	Down    []*Obstacle // the machines of all groups that the limits count
	Awaited []*Obstacle // further machines that later stages wait for

	name     string        // of the group
	canaries canaries      // the kernels that the group's stages run
	damage   *DamagedError // an unreadable key that blocks all grants in the group, or nil
	isStale  bool          // the store was away a moment ago, so the statuses may be out of date
}

// Rules are the terms of a group and of the cluster.
type Rules struct {
	Cluster         Policy
	ClusterStanding Standing
	Group           Policy
	Standing        Standing
	Schedule        Schedule

	homes map[string]*GroupView // all groups, by name: a restart and a default lock also obey the terms of their machine's group
}

// Rules returns the terms that apply to the slots of a group.
func (s *Snapshot) Rules(group string) *Rules {
	t := s.terms(group)
	return &Rules{Cluster: s.Policy, ClusterStanding: s.Standing, Group: t.Policy, Standing: t.Standing, Schedule: t.Schedule, homes: s.Groups}
}

// Facts returns the facts of an empty fleet with these rules.
func (r *Rules) Facts(group string) *Facts { return &Facts{Rules: *r, name: group} }

// Facts returns what the snapshot means for the slots of a group.
func (s *Snapshot) Facts(group string) *Facts {
	f := s.Rules(group).Facts(group)
	f.damage, f.isStale = s.Stops(group), s.isStale

	c := s.census()
	f.Down, f.canaries = c.down(), c.canaries(group)
	for _, name := range c.names { // a restart waits for the canaries of another group
		f.Awaited = append(f.Awaited, c.awaited(name)...)
	}
	return f
}

// Without returns a copy of the facts in which some machines are not in the way.
func (f *Facts) Without(isGone func(*Obstacle) bool) *Facts {
	rest := *f
	rest.Down = slices.DeleteFunc(slices.Clone(f.Down), isGone)
	rest.Awaited = slices.DeleteFunc(slices.Clone(f.Awaited), isGone)
	return &rest
}

// AssumeReturn changes the facts as if a machine of this stage had just returned healthy, which begins the soak of the stage.
// Nobody knows yet which kernel that machine will run. So the stage's canaries are dropped, and its kernels hold up no later stage.
func (f *Facts) AssumeReturn(stage int, now time.Time) {
	f.Standing = f.Standing.Succeed(stage, now)
	f.canaries = slices.DeleteFunc(slices.Clone(f.canaries), func(c canary) bool { return c.Stage == stage })
}

// termsOf returns the terms of any group. They are empty if the group is unknown.
func (r *Rules) termsOf(group string) namedTerms {
	if g := r.homes[group]; g != nil {
		return namedTerms{group, &g.Terms}
	}
	return namedTerms{group, &Terms{}}
}
