package slots

import (
	"cmp"
	"time"

	"github.com/coordd/coordd/recipes/human"
)

// This file has the checks of [ruleTable], except those of the limits (limits.go) and of the stages (stage.go).
//
// Each check is a method of a [hearing] (decision.go), which judges one request, h.want. h.groups has the terms of the slot's group
// and, for a restart, then those of its home. h.counts has the machines that are down. A check refuses with h.add if the refusal
// depends on the machine, and with h.addForAll if it applies to every machine under the same terms. The latter lets [Turns.Admit]
// skip those machines in a long queue.

// checkDamage refuses while a slot or a policy is unreadable, because it may count against any machine.
func (h *hearing) checkDamage() {
	d := h.facts.damage
	if d == nil {
		return
	}

	refused := refuse(RefusedDamaged, "no machine gets a slot while this policy is unreadable: %s", d.Key)
	// Only the damage of a slot names a machine.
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
		// The circuit breaker pauses a group after failed returns. It lets a machine with a failed update go on, because another
		// update is how that machine gets repaired.
		if pause.IsBreaker() && h.holdsFailedUpdate(group.name) {
			continue
		}

		what := "the group"
		if h.want.isRestart() { // a restart obeys two groups, so say which one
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
			h.addForAll(group, new(*closed)) // a copy, because addForAll changes the refusal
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
		// The last group is the home of a restart. The pause may stem from that group, so the refusal is certain only for requests
		// with the same home. For a reboot there is only one group.
		h.addForAll(h.groups[len(h.groups)-1], refused)
	}
}

// notInFuture returns a stored time, but at most the present. The clock of the machine that wrote it may be ahead.
func (h *hearing) notInFuture(written time.Time) time.Time {
	if written.After(h.now) {
		return h.now
	}
	return written
}

// checkDefaultLock keeps an agent from rebooting its machine while that machine holds a default lock. For example, web-1 of group
// web is locked in the default group, and so takes the only slot of web. No machine is counted against itself, so without this rule
// the locked web-1 would be the only machine of web that may reboot.
//
// The rule applies only in the queue. Commands do not queue, so whoever holds the lock can still reboot the machine with one.
func (h *hearing) checkDefaultLock() {
	if h.want.isRestart() {
		return
	}
	for _, own := range h.counts.slots[h.want.ID] {
		// Only a default lock whose machine belongs to another group has a listing.
		if own.listing != nil && own.Identity().Is(h.want.Identity()) {
			h.addBusy(own, "this machine is locked in group %s; %s", own.Group, own.HowToRelease())
		}
	}
}

// checkOwnSlots keeps a restart and a reboot of one machine from overlapping. A machine that is back from its reboot, or has
// failed, may still restart units, because that may repair it. So may a machine whose slot an operator has taken.
func (h *hearing) checkOwnSlots() {
	for _, own := range h.counts.slots[h.want.ID] {
		// Skip the slots of other machines with the same id, and slots of the same kind as the request.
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

// addBusy records a refusal that is due to another slot of the same machine.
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
		// The member that this request takes down is not in its own way.
		hasOwnName := other.Hostname != "" && SameHost(other.Hostname, h.want.Hostname)
		isHere := other.ID == h.want.ID || hasOwnName
		if isHere && other.Member == h.want.Member {
			continue
		}

		// A failed restart does not hold up another restart, or nothing could restart a dead member. That is safe, because each
		// restart checks the quorum while it holds its slot, and counts the members of other slots as down.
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

// checkGap refuses for a short time after the store was unreachable, full or restored. The statuses may then be out of date, so the
// limits could overlook a machine that has failed: see [afterGap].
func (h *hearing) checkGap() {
	if h.facts.isStale {
		h.add(refuse(RefusedQueue, "the store was away, full or restored, so the other machines get %v to report their health", human.Duration(afterGap)))
	}
}

// checkQueue leaves room for the machines ahead in the queue that may go now, which are in h.going. A machine ahead that is
// refused, as by the limit of its zone, holds up nobody. So a machine can wait although slots become free: see "Look up the reason"
// in docs/guides/no-reboot.md. The check is skipped if another rule has refused already.
func (h *hearing) checkQueue() {
	if len(h.verdict) > 0 || len(h.going.machines) == 0 {
		return
	}

	// Judge the request again as if those machines had their slots: h.soon counts them as down too.
	afterThem := *h
	afterThem.counts = h.soon.viewFor(h.want)
	afterThem.checkMembers()
	afterThem.checkLimits()
	if len(afterThem.verdict) == 0 {
		return
	}

	// The refusal names the machines ahead. limit is the refusal that this request would get once they have their slots. Its fields
	// stopsQueue and alsoRefuses say which requests further back it would refuse too: all of them, or those that the function selects.
	// They are copied, so that [Turns.Admit] can skip those requests.
	refused, limit := refuse(RefusedQueue, "next is %s", h.going.names), afterThem.verdict[0]
	refused.WaitsFor, refused.stopsQueue, refused.alsoRefuses = h.going.machines, limit.stopsQueue, limit.alsoRefuses
	h.add(refused)
}
