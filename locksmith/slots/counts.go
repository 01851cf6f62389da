package slots

import (
	"slices"

	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/line"
)

// This file counts the machines that are down, each an [Obstacle], for the limits (limits.go) and other rules. They are counted
// once for a whole queue, and not again for each machine in it. The types build on each other: a tally is a list of machines, a
// usage has the tallies of one group or of the cluster, and downCounts has all usages.

// nameList has the names of machines. Its text shows the first few.
type nameList []string

const maxNamesShown = 5

func (c nameList) String() string { return line.Few(c, ", ", maxNamesShown) }

// tally is a list of machines, with what a refusal needs to name them.
type tally struct {
	machines       []*Obstacle
	names          nameList
	toForget       *Obstacle // the one that the refusal advises to forget, or nil: see [likelierGone]
	hasDefaultLock bool      // one of them is a default lock that counts in another group too
}

func (t *tally) add(o *Obstacle, name string) {
	t.machines, t.names = append(t.machines, o), append(t.names, name)
	t.toForget = likelierGone(t.toForget, o)
	if o.request != nil && o.request.listing != nil {
		t.hasDefaultLock = true
	}
}

// String names the machines. It may end with the command that forgets one.
func (t *tally) String() string { return t.names.String() + t.toForget.howToForget() }

// usage has the machines that are down in a group or in the cluster. A machine that is down for several causes counts once.
type usage struct {
	tally
	zones map[string]*tally
	byID  map[string][]*Obstacle // clones share an id
}

func newUsage() *usage { return &usage{zones: map[string]*tally{}, byID: map[string][]*Obstacle{}} }

func (u *usage) has(o *Obstacle) bool {
	return slices.ContainsFunc(u.byID[o.ID], func(counted *Obstacle) bool { return counted.Identity().Is(o.Identity()) })
}

func (u *usage) add(o *Obstacle) {
	if u.has(o) {
		return
	}
	if u.zones[o.Zone] == nil {
		u.zones[o.Zone] = &tally{}
	}

	name := o.nameAndCause()
	u.tally.add(o, name)
	u.zones[o.Zone].add(o, name)
	u.byID[o.ID] = append(u.byID[o.ID], o)
}

// without returns the usage without the machine of want, so that a machine that is down already, for example because it is
// unhealthy, does not stand in its own way. A slot or a request that it has in want's own group still counts.
func (u *usage) without(want *Request) *usage {
	isOwn := func(o *Obstacle) bool {
		isOtherCause := o.request == nil || o.Group != want.Group
		return isOtherCause && o.Identity().Is(want.Identity())
	}
	if !slices.ContainsFunc(u.byID[want.ID], isOwn) {
		return u
	}

	others := newUsage()
	for _, o := range u.machines {
		if !isOwn(o) {
			others.add(o)
		}
	}
	return others
}

// outside returns the machines of all zones but one.
func (u *usage) outside(zone string) *tally {
	if u.zones[zone] == nil {
		return &u.tally
	}

	others := &tally{}
	for i, o := range u.machines {
		if o.Zone != zone {
			others.add(o, u.names[i])
		}
	}
	return others
}

// downCounts has the machines that are down, in each way in which a rule looks them up.
type downCounts struct {
	groups  map[string]*usage    // "" for the cluster
	members []*Obstacle          // those that run a member of the store
	slots   map[string][]*Record // by machine id

	// views has the counts as a machine sees them whose own health checks keep failing, by its severity. Such a machine need not
	// wait for certain other unhealthy ones, so its view leaves them out: see [Obstacle.isPassedBy].
	views map[health.Verdict]*downCounts
}

// newDownCounts counts all machines that are down, and adds a view for each severity among them. The severity says how broken a
// machine is. It ranges from health.MayServe (the checks pass, or have only just begun to fail) to health.Down.
func newDownCounts(down []*Obstacle) *downCounts {
	c := countAllBut(down, health.MayServe)
	c.views = map[health.Verdict]*downCounts{}
	for _, o := range down {
		if o.severity != health.MayServe && c.views[o.severity] == nil {
			c.views[o.severity] = countAllBut(down, o.severity)
		}
	}
	return c
}

// countAllBut counts the machines that are down, except those that a machine with this severity need not wait for.
func countAllBut(down []*Obstacle, severity health.Verdict) *downCounts {
	c := &downCounts{groups: map[string]*usage{}, slots: map[string][]*Record{}}
	for _, o := range down {
		if !o.isPassedBy(severity) {
			c.add(o)
		}
	}
	return c
}

// isPassedBy reports whether a machine whose checks show this severity need not count o as down.
//
// A reboot, an update or a restart may repair a machine whose checks keep failing, and takes nothing more out of service. So it
// does not wait for other unhealthy machines, unless they are more broken, or their failures are too young to tell.
func (o *Obstacle) isPassedBy(severity health.Verdict) bool {
	switch {
	case o.Cause != Unhealthy:
		return false
	case severity == health.Down: // nothing is more broken
		return true
	}
	return o.severity != health.MayServe && o.severity <= severity
}

// of returns the usage of a group or, with "", of the cluster.
func (c *downCounts) of(group string) *usage {
	if c.groups[group] == nil {
		c.groups[group] = newUsage()
	}
	return c.groups[group]
}

// add counts a machine in the cluster and in its group. A restart or a default lock also counts in the group of its machine.
func (c *downCounts) add(o *Obstacle) {
	groups := []string{"", o.Group}
	if o.request != nil {
		groups = append(append(groups, o.request.Home), o.request.otherGroups()...)
	}
	for _, group := range groups {
		c.of(group).add(o)
	}

	if o.Member != "" {
		c.members = append(c.members, o)
	}
	if o.Slot != nil {
		c.slots[o.ID] = append(c.slots[o.ID], o.Slot)
	}
}

// addGoing counts a machine of the queue that may go now as down, for the machines behind it. It is added to the views only if its
// own checks keep failing. A healthy machine need not hold up the failing ones: it has counted them as down, and so has left room
// for them.
func (c *downCounts) addGoing(o *Obstacle) {
	c.add(o)
	if c.viewFor(o.request) == c {
		return
	}
	for _, view := range c.views {
		view.add(o)
	}
}

// viewFor returns the counts that apply to one request: the view for its machine's severity if its checks keep failing, and
// otherwise c.
func (c *downCounts) viewFor(want *Request) *downCounts {
	for _, own := range c.of("").byID[want.ID] {
		if own.severity != health.MayServe && own.Identity().Is(want.Identity()) {
			return c.views[own.severity]
		}
	}
	return c
}

// isRepair reports whether want is a restart on a machine that is down already, with a slot: see [Group.IsRepair].
func (c *downCounts) isRepair(want *Request) bool {
	if !want.isRestart() {
		return false
	}

	return slices.ContainsFunc(c.slots[want.ID], func(own *Record) bool {
		isOutOfService := own.IsReturning() || own.Phase == Updating || own.Failed != ""
		return isOutOfService && own.Identity().Is(want.Identity())
	})
}
