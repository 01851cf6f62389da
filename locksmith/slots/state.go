package slots

import (
	"cmp"
	"context"
	"maps"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// State sums up the slots of a group at one revision of the store.
type State struct {
	Available int      `json:"available"` // how many slots are free
	Group     string   `json:"group"`
	Max       int      `json:"max"`
	Pause     *Pause   `json:"pause,omitempty"` // of the group or, if it is not paused, of the cluster
	Holders   []Record `json:"holders"`         // in ascending order of machine id, never nil
	Waiting   int      `json:"waiting"`         // machines in the queue
	Revision  int64    `json:"revision"`
	Schedule  Schedule `json:"schedule,omitzero"`

	// AlsoDown are the machines that take a slot without being holders of the group: restarts, default locks, and missing
	// and unhealthy machines.
	AlsoDown []*Obstacle `json:"also_down,omitempty"`
}

// States returns the states of all groups, by name.
func (s *Snapshot) States() []*State {
	all, down := []*State{}, s.Down()
	for _, name := range slices.Sorted(maps.Keys(s.Groups)) {
		all = append(all, s.state(name, down))
	}
	return all
}

// state returns the state of a group, given [Snapshot.Down].
func (s *Snapshot) state(group string, down []*Obstacle) *State {
	g := s.group(group)
	state := &State{
		Group: group, Max: g.Policy.MaxOr(DefaultMax), Pause: cmp.Or(g.Standing.Pause, s.Standing.Pause),
		Holders: g.Holders, Waiting: len(g.Queue), Revision: s.Revision, Schedule: g.Schedule,
	}

	counted := newUsage()
	for i := range g.Holders {
		counted.add(g.Holders[i].Obstacle())
	}
	for _, o := range down {
		if o.IsOfGroup(group) && !counted.has(o) {
			counted.add(o)
			state.AlsoDown = append(state.AlsoDown, o)
		}
	}

	state.Available = max(0, state.Max-len(counted.machines))
	return state
}

// WhoElseIsDown names the machines of AlsoDown, and why they count. It may end with the command that forgets one.
func (s *State) WhoElseIsDown() string {
	down := newUsage()
	for _, o := range s.AlsoDown {
		down.add(o)
	}
	return down.String()
}

// State reads the group, linearizably. A holder of another group that cannot be read is no error.
func (g *Group) State(ctx context.Context) (*State, error) {
	t := g.begin(ctx, "read state")
	found, revision, err := t.read(slices.Concat(
		[]clientv3.Op{g.count(queues), clientv3.OpGet(g.allHolders(), clientv3.WithPrefix())}, g.Fleet.gets(), g.gets())...)
	if err != nil {
		return nil, err
	}

	s := newSnapshot(revision)
	for _, answer := range found[1:] {
		s.add(g.prefix, answer)
	}
	s.sort()
	s.Damaged = slices.DeleteFunc(s.Damaged, func(d *DamagedError) bool { return d.ID != "" && d.Group != g.group })
	if damage := s.Stops(g.group); damage != nil {
		return nil, t.wrap(damage)
	}

	// Load what a grant would count.
	l := g.newLoader(Request{}, direct)
	if err := l.locateLocks(t, s); err != nil {
		return nil, err
	}
	if err := l.addList(t, s); err != nil {
		return nil, err
	}

	state := s.state(g.group, s.Down())
	state.Waiting = int(found[0].Count)
	return state, nil
}
