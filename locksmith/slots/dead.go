package slots

import (
	"cmp"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/human"
)

// By default, a machine that does not come back keeps its slot. The dead-holder policy of its group can release the slot after
// some time. Nobody polls for that: the next machine that is refused applies the policy, or the monitor does for those on call.

// isDead reports whether the policy ends a slot now, unless it sparesLiveAgent.
func (p *Policy) isDead(r Record, now time.Time) bool {
	// These slots are kept so that somebody examines them.
	if r.Failed != "" || r.Phase == Updating || r.TakenBy == TakenByOperator {
		return false
	}

	since := r.PhaseSince
	switch p.DeadHolder {
	case ReleaseAfter:
		if r.Phase != Rebooting { // further drains gain no time, but a reboot gets all of it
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

// sparesLiveAgent reports whether a slot for which isDead holds stays with a machine whose agent responds. One that is being
// checked always does: its agent would take the end of the slot for an operator's order to accept what is broken.
func (p *Policy) sparesLiveAgent(r Record) bool {
	return p.DeadHolder == ReleaseIfAbsent || r.isReturning()
}

// releaseDead returns the writes that release one dead slot of the group, or nil if there is none.
func (g *Group) releaseDead(t *operation, s *Snapshot, now time.Time) ([]clientv3.Op, error) {
	view := s.group(g.group)
	for _, r := range view.Holders {
		if !view.Policy.isDead(r, now) {
			continue
		}

		if view.Policy.sparesLiveAgent(r) {
			// Another operation reads it, because a transaction cannot have a condition on every agent.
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

// endsDead returns the writes that release a dead slot. They count a failed return, unless the machine is known to be up.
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

	// The snapshot has the times of the standing by this machine's clock, and those must not be written back.
	terms, err := t.readTerms()
	if err != nil {
		return nil, err
	}
	return append(g.deleteHolder(r), putJSON(g.standingKey(), terms.Standing.fail(policy, why, now)), g.putRecordEvent(r, Ended, by, why, now)), nil
}
