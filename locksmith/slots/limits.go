package slots

import (
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
)

// The limits say how many machines may be down at once: in a group, in the cluster, and in the zones of either. Machines without a
// zone share one zone without a name. If a limit refuses a request, it also does so when more machines are down.
//
// The checks here are rows of [ruleTable]. They take the machines that are down from a [downCounts], which has a [usage] for each
// group and, under the name "", for the cluster.

// checkLimits applies all limits to the machines that count as down.
func (h *hearing) checkLimits() { h.applyLimits(h.counts) }

// checkZeroLimits applies the limits as if no machine were down, so that only a limit of 0 refuses. It runs just before a holder
// goes down. Thus an operator who sets a limit to 0 also stops the machines that have their slots already.
func (h *hearing) checkZeroLimits() { h.applyLimits(newDownCounts(nil)) }

// applyLimits checks the limits of the slot's group, of the machine's group if that is another one, and of the cluster.
func (h *hearing) applyLimits(counts *downCounts) {
	own := h.groups[0]
	inGroup, inCluster := counts.of(own.name).without(h.want), counts.of("").without(h.want)
	h.checkGroupLimit(own, inGroup, "")

	// A restart and a default lock also count in the group of their machine.
	homes := h.groups[1:]
	for _, name := range h.want.otherGroups() {
		homes = append(slices.Clip(homes), h.facts.termsOf(name))
	}
	for _, home := range homes {
		atHome := counts.of(home.name).without(h.want)
		h.checkGroupLimit(home, atHome, "in group "+home.name+", ")
		h.checkZones(home, atHome, "group "+home.name)
	}

	if limit := h.cluster.Policy.MaxOr(MaxSlots); len(inCluster.machines) >= limit {
		refused := refuse(RefusedCluster, "%d machines of all groups hold a slot, at most %d may: %s", len(inCluster.machines), limit, inCluster)
		refused.WaitsFor, refused.Max = inCluster.machines, limit
		h.addForAll(h.cluster, refused)
	}

	h.checkZones(own, inGroup, "group")
	h.checkZones(h.cluster, inCluster, "cluster")
}

// checkGroupLimit refuses if every slot of a group is taken. where begins the sentence.
func (h *hearing) checkGroupLimit(group namedTerms, down *usage, where string) {
	limit := group.Policy.MaxOr(DefaultMax)
	if len(down.machines) < limit {
		return
	}

	refused := refuse(RefusedFull, "%severy slot is taken: by %s", where, down)
	if limit == 0 {
		refused.Why = where + "the group's limit is 0"
	}
	refused.WaitsFor, refused.Max = down.machines, limit
	refused.InvolvesDefaultLock = h.want.listing != nil || down.hasDefaultLock
	h.addForAll(group, refused)
}

// checkZones applies the two zone limits of a group or of the cluster: PerZone limits the machines that are down in one zone, and
// Zones limits the zones that have a machine down. what names the group or the cluster in the refusal. Each refusal tells
// [Turns.Admit], by alsoRefuses, which later requests of the queue it covers too.
func (h *hearing) checkZones(terms namedTerms, down *usage, what string) {
	policy, zone, home := &terms.Policy, h.want.Zone, h.want.Home
	inZone, otherZones := down.zones[zone], len(down.zones)
	if inZone == nil {
		inZone = &tally{}
	} else {
		otherZones--
	}

	var refused *RefusedError
	switch {
	case policy.PerZone > 0 && len(inZone.machines) >= policy.PerZone:
		refused = refuse(RefusedZone, "%d machines of the %s hold a slot in zone %q, at most %d may: %s",
			len(inZone.machines), what, zone, policy.PerZone, inZone)
		refused.WaitsFor = inZone.machines
		refused.alsoRefuses = func(other *Request) bool { return other.Zone == zone && other.Home == home }

	case policy.Zones > 0 && otherZones >= policy.Zones:
		outside := down.outside(zone)
		refused = refuse(RefusedZone, "machines of the %s hold slots in %d other zones, at most %d may be down at once: %s%s",
			what, otherZones, policy.Zones, down.names, outside.toForget.howToForget())
		refused.WaitsFor = outside.machines
		refused.alsoRefuses = func(other *Request) bool { return down.zones[other.Zone] == nil && other.Home == home }

	default:
		return
	}
	refused.Group = terms.name
	h.add(refused)
}

// judgeRoom checks that the limits still leave room for a machine that has its slot: see [Slot.CheckLimits]. severity is how broken
// the machine is by its own health checks: from MayServe (they pass, or have only just begun to fail) to Down (all services are down).
//
// These do not count against the limits:
//
//   - The slot itself.
//   - A holder that yields to it, which is a FleetLock client that has a slot but has long been refused: see [Record.YieldsTo].
//     Otherwise two holders that leave no room for each other, as after a limit was lowered from 2 to 1, would both wait forever.
//   - If this machine's checks keep failing, another machine whose checks keep failing too, and which is no more broken: see
//     [Obstacle.isPassedBy]. The reboot may repair this machine, and takes nothing more out of service.
//   - If this machine is Down, every machine without a slot.
func (f *Facts) judgeRoom(slot *Record, severity health.Verdict, now time.Time) Verdict {
	doesNotCount := func(o *Obstacle) bool {
		if o.Slot != nil {
			return o.Slot.key() == slot.key() || o.Slot.YieldsTo(slot, now)
		}
		return severity == health.Down || o.isPassedBy(severity) // a machine that is down already waits only for holders
	}
	turns := f.Without(doesNotCount).Turns(now)

	// A restart on a machine with a failed slot is normally a repair. But unless its checks find it down, the machine may have
	// recovered since. The restart would then take it out of service again, and so must obey all limits.
	hasFailed := func(own *Record) bool { return own.Failed != "" && own.Identity().Is(slot.Identity()) }
	mayServe := severity != health.Down && slices.ContainsFunc(turns.down.slots[slot.ID], hasFailed)
	isRepair := turns.down.isRepair(&slot.Request) && !mayServe

	// hear picks counts that leave out unhealthy machines by the severity in this machine's stored status, which may be out of date.
	// doesNotCount has already left them out by the current severity, so the counts of turns replace those.
	h := turns.hear(&slot.Request, isRepair)
	h.counts = turns.down
	return h.apply(recount) // the occasion recount selects only two rules: checkLimits and checkGap
}
