package slots

import (
	"context"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// The monitor has a copy of the whole fleet, so it knows whose turn it is without asking the store. It calls that machine by
// writing the machine's key in the queue again, unchanged. In a long queue, each waiter watches only its own key, and asks for a
// slot when the key is written: see oncall.go.
//
// A call grants nothing. The machine decides by the same rules as always, so a wrong call only costs a few reads.

const (
	// callsKey exists while the monitor calls. It has the monitor's lease.
	callsKey = "/monitor-calls"
	// shortQueue is the longest queue in which all machines watch the group.
	shortQueue = 8
	// recallInterval is how long the monitor waits for a machine before it calls again.
	recallInterval = 10 * time.Second
)

// caller is what a monitor remembers about the queue of one group.
type caller struct {
	group    *Group
	calledAt map[int64]time.Time // when each machine whose turn it is was last called, by its Request.Position
	lastCall time.Time
}

// calls returns the writes that keep the queues of a snapshot moving. It converts the timestamps in s to the monitor's clock.
func (m *monitor) calls(s *Snapshot) (due []monitorWrite) {
	callers, now := map[string]*caller{}, m.now()
	for name, view := range s.Groups {
		c := m.callers[name]
		if c == nil {
			c = &caller{group: m.fleet.sibling(name), lastCall: now}
			// noteReturns is called for its side effect: it makes now the time of the last read, without noting the holders. The call
			// of correct below then finds their timestamps new but older than that read, and replaces them with now. So the holders
			// that exist already are timed from this moment, and a wrong clock on the monitor's machine cannot make them look dead.
			c.group.skew.noteReturns(view, now)
		}
		callers[name] = c
		c.group.skew.correct(view, now)
	}
	m.callers, m.hasQueue = callers, false
	for name, c := range callers {
		if len(s.Groups[name].Queue) > 0 && s.Stops(name) == nil {
			due, m.hasQueue = append(due, c.review(s, now)...), true
		}
	}
	return due
}

// review returns the writes for a queue that is not empty: a call for each machine that may go and was not called within
// recallInterval, and the release of a dead holder if there seems to be one.
func (c *caller) review(s *Snapshot, now time.Time) (due []monitorWrite) {
	view, calledAt := s.Groups[c.group.group], map[int64]time.Time{}

	// The monitor's clock may be wrong. So if nobody in a long queue was called for a while, the monitor also calls the first
	// machine that is refused only because of the time. That machine then judges by its own clock.
	isQuiet := len(view.Queue) > shortQueue && now.Sub(c.lastCall) >= farPoll
	for _, turn := range s.Decide(c.group.group, now) {
		if turn.Verdict != nil {
			if !isQuiet || slices.ContainsFunc(turn.Verdict, holdsByAnyClock) {
				continue
			}
			isQuiet = false
		}

		position := turn.Request.Position
		calledAt[position] = c.calledAt[position]
		if now.Sub(calledAt[position]) >= recallInterval {
			due = append(due, c.call(*turn.Request))
			calledAt[position], c.lastCall = now, now
		}
	}
	c.calledAt = calledAt

	if slices.ContainsFunc(view.Holders, func(r Record) bool { return view.looksDead(r, now) }) {
		due = append(due, c.releaseDead(now))
	}
	return due
}

// holdsByAnyClock reports whether a refusal would also stand on a machine whose clock differs from the monitor's. An operator's
// hold does end at a time, but lasts too long to be worth a call.
func holdsByAnyClock(refused *RefusedError) bool {
	switch refused.Kind {
	case RefusedClosed: // the monitor may also lack the time zone
		return false
	case RefusedOnHold:
		return true
	}
	return refused.Until.IsZero()
}

// looksDead reports whether the dead-holder policy would release a slot.
func (v *GroupView) looksDead(r Record, now time.Time) bool {
	if !v.Policy.isDead(r, now) {
		return false
	}
	return !v.Policy.sparesLiveAgent(r) || !slices.ContainsFunc(v.Agents, func(s Status) bool { return s.ID == r.ID })
}

// call returns the write that wakes a machine. It does nothing if the machine has left its place in the queue.
func (c *caller) call(r Request) monitorWrite {
	return func(ctx context.Context) error {
		t, key := c.group.begin(ctx, "call "+r.Name()), c.group.queueKey(r)
		t.require(clientv3.Compare(clientv3.CreateRevision(key), "=", r.Position))
		_, err := t.commit([]clientv3.Op{clientv3.OpPut(key, "", clientv3.WithIgnoreValue(), clientv3.WithIgnoreLease())})
		return err
	}
}

// releaseDead returns the write that applies the dead-holder policy. Usually a machine does that when it is refused a slot, but
// machines that wait for a call do not ask for one.
func (c *caller) releaseDead(now time.Time) monitorWrite {
	return func(ctx context.Context) error {
		g := c.group
		t := g.begin(ctx, "release the slot of a dead machine")
		return t.change(func() ([]clientv3.Op, error) {
			v, err := t.view(g.HoldersPrefix())
			if err != nil {
				return nil, err
			}
			g.skew.correct(v.group(g.group), now)
			return g.releaseDead(t, v, now)
		})
	}
}
