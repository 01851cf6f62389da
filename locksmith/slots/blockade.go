package slots

import (
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/machine"
)

// Blockade says that missing machines fill the limits by themselves, so that no other machine of a group gets a slot. Unlike a limit
// that holders fill, it does not end by itself. The zero value is no blockade.
type Blockade struct {
	Machines  int  // how many missing machines take part
	OfCluster bool // they fill the limit of the cluster, and so stop all groups
}

// Blockades returns the blockade of a group for each missing machine that takes part in it. down is [Snapshot.Down].
//
// It asks the limits as if only the missing machines were down, so the answer stays the same while others take and release slots.
func (s *Snapshot) Blockades(group string, down []*Obstacle) machine.Index[Blockade] {
	missing := slices.DeleteFunc(slices.Clone(down), func(o *Obstacle) bool { return o.Cause != Missing })
	if len(missing) == 0 {
		return nil
	}
	facts := s.Rules(group).Facts(group)
	facts.Down = missing
	turns := facts.Turns(time.Time{}) // the limits do not depend on the time

	// To the limits, the other machines differ only in their zones.
	var blockade Blockade
	inTheWay := map[*Obstacle]bool{}
	for zone := range s.group(group).zonesInUse() {
		h := turns.hear(&Request{Group: group, Zone: zone}, false)
		if h.checkZeroLimits(); h.verdict != nil { // the return of the missing machines would not help
			return nil
		}
		if h.checkLimits(); h.verdict == nil {
			return nil
		}

		for _, refused := range h.verdict {
			blockade.OfCluster = blockade.OfCluster || refused.Kind == RefusedCluster
			for _, o := range refused.WaitsFor {
				inTheWay[o] = true
			}
		}
	}

	blockade.Machines = len(inTheWay)
	found := machine.Index[Blockade]{}
	for o := range inTheWay {
		found.Set(o.Identity(), blockade)
	}
	return found
}

// zonesInUse returns the zones of the listed machines that are not missing. If there are none, it returns the zone without a name.
func (v *GroupView) zonesInUse() map[string]bool {
	zones := map[string]bool{}
	for i := range v.Machines {
		if _, isMissing := v.marks[v.Machines[i].path()]; !isMissing {
			zones[v.Machines[i].Zone] = true
		}
	}
	if len(zones) == 0 {
		zones[""] = true
	}
	return zones
}
