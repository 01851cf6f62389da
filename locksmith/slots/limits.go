package slots

import (
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
)

// The limits say how many machines may be down at once: in a group, in the cluster, and in the zones of either. Machines
// without a zone share one zone without a name. A further machine that is down never ends a refusal.

// checkLimits applies all limits to the machines that count as down.
func (h *hearing) checkLimits() { h.applyLimits(h.counts) }

// checkZeroLimits refuses only for a limit of 0. With that, an operator also stops the machines that have their slots.
func (h *hearing) checkZeroLimits() { h.applyLimits(newDownCounts(nil)) }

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

// checkZones applies the zone limits of a group or of the cluster. what names it in the sentence.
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

// judgeRoom checks that the limits still leave room for a machine that has its slot. severity is what its own checks show.
func (f *Facts) judgeRoom(slot *Record, severity health.Verdict, now time.Time) Verdict {
	doesNotCount := func(o *Obstacle) bool {
		if o.Slot != nil {
			return o.Slot.key() == slot.key() || o.Slot.YieldsTo(slot, now)
		}
		return severity == health.Down || o.isPassedBy(severity) // a machine that is down already waits only for holders
	}
	turns := f.Without(doesNotCount).Turns(now)

	// A machine may have recovered since another slot of it has failed. A restart then takes it out of service again.
	hasFailed := func(own *Record) bool { return own.Failed != "" && own.Identity().Is(slot.Identity()) }
	mayServe := severity != health.Down && slices.ContainsFunc(turns.down.slots[slot.ID], hasFailed)
	isRepair := turns.down.isRepair(&slot.Request) && !mayServe

	h := turns.hear(&slot.Request, isRepair)
	h.counts = turns.down // severity has replaced what its status says
	return h.apply(recount)
}
