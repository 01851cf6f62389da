package rollout

import (
	"cmp"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

// A machine needs about thirty requests to join the queue. If thousands did that in the same second, their requests would time
// out, and their leases would end. Only a few of them can go down at once, so the others lose nothing if they join later.
//
// This only spreads the load. No limit and no stage relies on it.

const (
	joinBurst    = 100                    // machines that join the queue at once
	joinInterval = 100 * time.Millisecond // between each of the others and the next
)

// NoticeTime is how long a machine that only waits may take to notice the start or a change of a large rollout.
const NoticeTime = time.Minute

// IsLarge reports whether the machines of the rollout are too many to act at once.
func (r *Rollout) IsLarge() bool { return r.Machines > joinBurst }

// JoinTime returns how long all machines of the rollout take to join the queue.
func (r *Rollout) JoinTime() time.Duration { return delayAt(r.Machines) }

func delayAt(position int) time.Duration {
	return time.Duration(max(0, position-joinBurst)) * joinInterval
}

// JoinDelay returns how long the machine waits before it joins the queue, from when its rollout lets all of its stage go.
// It assumes that the machines which are done had the lowest ranks.
func (a *Assignment) JoinDelay() time.Duration {
	if a.Target.Attempt > 1 { // an operator waits for this machine
		return 0
	}
	done := a.Rollout.Machines - a.Rollout.Pending
	return delayAt(a.Target.Rank - done)
}

// rank gives each target of a large rollout its rank: by stage and priority, as in the queue. Among equals the zones take turns,
// because each may have slots of its own. A holder gets no rank: the rollout may be its repair, for which all others wait.
func (v *View) rank(holders []slots.Record) {
	if !v.IsLarge() {
		return
	}
	type class struct {
		stage, priority int
		zone            string
	}
	type entry struct {
		*Target
		turn int // in its class
	}
	var entries []entry
	sizes := map[class]int{}
	for i := range v.Targets {
		t := &v.Targets[i].Target
		c := class{t.Stage, t.priority, t.Zone}
		entries = append(entries, entry{t, sizes[c]})
		sizes[c]++
	}
	slices.SortStableFunc(entries, func(a, b entry) int {
		return cmp.Or(cmp.Compare(a.Stage, b.Stage), cmp.Compare(b.priority, a.priority), cmp.Compare(a.turn, b.turn))
	})
	for i, e := range entries {
		if !slices.ContainsFunc(holders, func(r slots.Record) bool { return r.ID == e.ID }) {
			e.Rank = i + 1
		}
	}
}
