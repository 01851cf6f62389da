package slots

import (
	"cmp"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/human"
)

// By default, a machine that does not come back keeps its slot. The dead-holder policy of its group can release the slot after some
// time: ReleaseAfter does so even if the machine runs, and ReleaseIfAbsent only if its agent is gone. No timer does that. The next
// machine that is refused a slot applies the policy, and so does the monitor while machines wait in the queue.

// isDead reports whether the policy's time for a slot has run out. The slot may still be kept: see sparesLiveAgent.
func (p *Policy) isDead(r Record, now time.Time) bool {
	// These slots are kept so that somebody examines them.
	if r.Failed != "" || r.Phase == Updating || r.TakenBy == TakenByOperator {
		return false
	}

	since := r.PhaseSince
	switch p.DeadHolder {
	case ReleaseAfter:
		// After a drain was undone, the time counts from then, so that a machine cannot keep its slot by draining again and again.
		// Only a machine that does reboot gets the whole time anew.
		if r.Phase != Rebooting {
			since = cmp.Or(r.Undone, since)
		}
	case ReleaseIfAbsent:
		if r.TakenBy != TakenByAgent { // only a machine with our agent can be absent
			return false
		}
	default:
		return false
	}
	return !now.Before(since.Add(time.Duration(p.DeadAfterSeconds) * time.Second))
}

// sparesLiveAgent reports whether a slot whose time has run out is kept as long as the machine's agent responds. Under any policy,
// that is so while the machine checks its health after its return. Its agent would mistake the release of the slot for an
// operator's order to accept the machine although it is broken.
func (p *Policy) sparesLiveAgent(r Record) bool {
	return p.DeadHolder == ReleaseIfAbsent || r.IsReturning()
}

// releaseDead returns the writes that release one dead slot of the group, or nil if there is none.
func (g *Group) releaseDead(t *operation, s *Snapshot, now time.Time) ([]clientv3.Op, error) {
	view := s.group(g.group)
	for _, r := range view.Holders {
		if !view.Policy.isDead(r, now) {
			continue
		}

		if view.Policy.sparesLiveAgent(r) {
			// Read the agent's status in a separate operation. Each key that t reads becomes a condition of its commit, and a
			// transaction has no room for a condition on every holder's agent. Only the chosen holder gets one, below.
			agent, err := g.begin(t.ctx, t.what).get(g.agentKey(r.ID))
			if err != nil {
				return nil, err
			}
			if agent != nil {
				continue
			}
			t.require(clientv3.Compare(clientv3.CreateRevision(g.agentKey(r.ID)), "=", 0))
		}

		t.require(clientv3.Compare(clientv3.ModRevision(g.holderKey(r.ID)), "=", r.modified))
		return g.endsDead(t, r, view.Policy, now)
	}
	return nil, nil
}

// endsDead returns the writes that release a dead slot. They count a failed return in the standing, unless the holder is a
// FleetLock client that is still asking, and so is known to be up.
func (g *Group) endsDead(t *operation, r Record, policy Policy, now time.Time) ([]clientv3.Op, error) {
	since, by := human.Time(r.PhaseSince.UTC()), string(policy.DeadHolder)
	if r.IsStillAsking(now) {
		why := fmt.Sprintf("%s is still asking, and has not been allowed to reboot since %s", r.Name(), since)
		return append(g.deleteHolder(r), g.putRecordEvent(r, Ended, by, why, now)), nil
	}

	why := fmt.Sprintf("%s did not come back: %s since %s", r.Name(), r.Phase, since)
	isUndone := r.StayedUp && r.Phase == Verifying
	if r.Phase == Held || r.Phase == Draining || isUndone {
		why = fmt.Sprintf("%s has held its slot for too long: %s since %s", r.Name(), r.Phase, since)
	}

	// Read the standing again. In the caller's snapshot its times are converted to this machine's clock, and must not be written
	// back.
	terms, err := t.readTerms()
	if err != nil {
		return nil, err
	}
	return append(g.deleteHolder(r), putJSON(g.standingKey(), terms.Standing.fail(policy, why, now)), g.putRecordEvent(r, Ended, by, why, now)), nil
}
