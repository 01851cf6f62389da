package slots

import (
	"cmp"
	"time"

	"github.com/coordd/coordd/recipes/human"
)

// These are the checks of [ruleTable], except those of the limits (limits.go) and of the stages (stage.go).

// checkDamage refuses while a slot or a policy is unreadable, because it may count against any machine.
func (h *hearing) checkDamage() {
	d := h.facts.damage
	if d == nil {
		return
	}

	refused := refuse(RefusedDamaged, "no machine gets a slot while this policy is unreadable: %s", d.Key)
	if d.ID != "" {
		refused = refuse(RefusedDamaged, "no machine gets a slot while this slot record is unreadable: %s of group %s", d.ID, d.Group)
	}
	refused.subject = d.Key
	h.addForAll(h.groups[0], refused)
}

// checkPauses applies the pauses of the cluster and of the groups.
func (h *hearing) checkPauses() {
	if pause := h.cluster.Standing.Pause; pause != nil {
		h.addForAll(h.cluster, pause.Refusal("the cluster"))
	}

	for _, group := range h.groups {
		pause := group.Standing.Pause
		if pause == nil {
			continue
		}
		if pause.IsBreaker() && h.holdsFailedUpdate(group.name) { // another update is how that machine gets repaired
			continue
		}

		what := "the group"
		if h.want.isRestart() { // it has two groups
			what = "group " + group.name
		}
		h.addForAll(group, pause.Refusal(what))
	}
}

// holdsFailedUpdate reports whether the request is for a slot of this group that its machine has kept after a failed update.
func (h *hearing) holdsFailedUpdate(group string) bool {
	for _, own := range h.counts.slots[h.want.ID] {
		if own.key() == h.want.key() && own.Group == group {
			return own.Updated && own.Failed != ""
		}
	}
	return false
}

// Refusal returns the refusal of a slot during the pause. what names what is paused, such as "the cluster".
func (p *Pause) Refusal(what string) *RefusedError {
	return refuse(RefusedPaused, "%s is paused by %s since %s: %s", what, p.By, human.Time(p.Since.UTC()), p.Reason)
}

// checkHolds refuses a machine that an operator has put on hold.
func (h *hearing) checkHolds() {
	for _, group := range h.groups {
		if hold := group.Schedule.HoldOf(h.want.ID, h.now); hold != nil {
			h.add(&RefusedError{Kind: RefusedOnHold, Why: hold.String(), Until: hold.Until, Group: group.name})
		}
	}
}

// checkWindows applies the windows and the blackouts of the groups.
func (h *hearing) checkWindows() {
	for _, group := range h.groups {
		closed, isKnown := h.windows[group.name]
		if !isKnown {
			closed = group.Schedule.Closed(h.now)
			h.windows[group.name] = closed
		}
		if closed != nil {
			h.addForAll(group, new(*closed))
		}
	}
}

// Closed returns a refusal while the windows and blackouts forbid reboots, and otherwise nil. Its text stays the same until they open.
func (s *Schedule) Closed(now time.Time) *RefusedError {
	if len(s.Windows)+len(s.Blackouts) == 0 {
		return nil
	}
	v := s.At(now)
	if v.Open {
		return nil
	}

	refused := &RefusedError{Kind: RefusedClosed, Until: v.Next, window: v.Cause}
	if v.Opens != "" {
		refused.window += "; opens " + v.Opens
	}
	refused.Why = refused.Reason().String()
	return refused
}

// checkPauseBetween keeps all machines up for some time after each return. For a restart, the longer pause of its two groups
// follows a return in either.
func (h *hearing) checkPauseBetween() {
	var pause time.Duration
	var last time.Time
	for _, group := range h.groups {
		pause = max(pause, time.Duration(group.Schedule.PauseBetweenSeconds)*time.Second)
		for _, returned := range group.Standing.Returned {
			if returned.After(last) {
				last = returned
			}
		}
	}

	until := h.notInFuture(last).Add(pause)
	if h.now.Before(until) {
		refused := refuse(RefusedTooSoon, "the group waits %v between machines, until %s", human.Duration(pause), human.Time(until.UTC()))
		refused.Until = until
		h.addForAll(h.groups[len(h.groups)-1], refused)
	}
}

// notInFuture corrects a time that a machine has written whose clock is ahead.
func (h *hearing) notInFuture(written time.Time) time.Time {
	if written.After(h.now) {
		return h.now
	}
	return written
}

// checkDefaultLock keeps the agent of a locked machine from rebooting it, as a lock in its own group does. Otherwise the locked
// machine would be the only one of a full group that may go down. Commands do not queue, so the holder of the lock can use them.
func (h *hearing) checkDefaultLock() {
	if h.want.isRestart() {
		return
	}
	for _, own := range h.counts.slots[h.want.ID] {
		if own.listing != nil && own.Identity().Is(h.want.Identity()) {
			h.addBusy(own, "this machine is locked in group %s; %s", own.Group, own.HowToRelease())
		}
	}
}

// checkOwnSlots keeps a restart and a reboot of one machine apart. A machine that is back from its reboot, or has failed, may
// restart units, which may repair it. So may one whose slot an operator has taken.
func (h *hearing) checkOwnSlots() {
	for _, own := range h.counts.slots[h.want.ID] {
		if !own.mayShareHost(h.want.Identity()) || own.isRestart() == h.want.isRestart() {
			continue
		}

		restart := cmp.Or(own.Reason, "restart")
		switch {
		case own.IsFailedRestart():
			h.addBusy(own, "the %s on this machine has failed: %s; restart it again or, %s", restart, own.Failed, own.HowToRelease())
		case own.isRestart():
			h.addBusy(own, "the %s on this machine is not over", restart)
		case own.isGoingDown() && own.TakenBy != TakenByOperator:
			h.addBusy(own, "this machine is about to reboot: it holds a slot of group %s", own.Group)
		}
	}
}

func (h *hearing) addBusy(own *Record, why string, args ...any) {
	refused := refuse(RefusedBusy, why, args...)
	refused.WaitsFor = []*Obstacle{own.Obstacle()}
	h.add(refused)
}

// checkMembers prevents two members of the store from being down at once.
func (h *hearing) checkMembers() {
	if h.want.Member == "" {
		return
	}

	for _, other := range h.counts.members {
		hasOwnName := other.Hostname != "" && SameHost(other.Hostname, h.want.Hostname)
		isHere := other.ID == h.want.ID || hasOwnName
		if isHere && other.Member == h.want.Member {
			continue
		}

		// A restart passes a failed one, or nothing could restart a dead member. Each restart checks the quorum while it holds
		// its slot, and counts the members of other slots as down.
		isFailedRestart := other.Slot != nil && other.Slot.IsFailedRestart()
		if isFailedRestart && h.want.isRestart() {
			continue
		}

		refused := refuse(RefusedMember, "%s also runs a member of the store and holds a slot", other.Name())
		if other.IsAbsent() {
			refused = refuse(RefusedMember, "%s also runs a member of the store and is %s%s", other.Name(), other.Cause, other.howToForget())
		}
		refused.WaitsFor = []*Obstacle{other}
		h.add(refused)
	}
}

// checkGap refuses while the limits would depend on statuses that may be out of date: see [afterGap].
func (h *hearing) checkGap() {
	if h.facts.isStale {
		h.add(refuse(RefusedQueue, "the store was away, full or restored, so the other machines get %v to report their health", human.Duration(afterGap)))
	}
}

// checkQueue leaves room for the machines ahead that may go now. One that waits for its zone does not hold up those of other
// zones. So a machine can wait although slots become free: see "Look up the reason" in docs/guides/no-reboot.md.
func (h *hearing) checkQueue() {
	if len(h.verdict) > 0 || len(h.going.machines) == 0 {
		return
	}

	afterThem := *h
	afterThem.counts = h.soon.viewFor(h.want)
	afterThem.checkMembers()
	afterThem.checkLimits()
	if len(afterThem.verdict) == 0 {
		return
	}

	refused, limit := refuse(RefusedQueue, "next is %s", h.going.names), afterThem.verdict[0]
	refused.WaitsFor, refused.stopsQueue, refused.alsoRefuses = h.going.machines, limit.stopsQueue, limit.alsoRefuses
	h.add(refused)
}
