package operator

import (
	"context"
	"fmt"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/services"
)

// An elected service runs on one of its machines, and the others stand by. A bad update breaks the standbys unnoticed, unless
// a canary runs the service for a while. This file warns of that when an update starts.

// electedWarnings names the elected services that an update reaches, and that no canary tries for a soak.
func (a *Actions) electedWarnings(ctx context.Context, v *rollout.View, fleet *slots.Snapshot) []string {
	if !v.Update {
		return nil
	}

	services, err := services.List(ctx, a.Reports.Client())
	if err != nil { // the role operator may not read elections; the agents warn too, but only after their updates
		return nil
	}
	return untriedServices(v, services, fleet.Rules(v.Group).Group.SoakSeconds > 0)
}

func untriedServices(v *rollout.View, services []services.Service, hasSoak bool) (warnings []string) {
	participants := v.Participants()
	for _, s := range services {
		if len(s.Candidates) < 2 { // it has no standby
			continue
		}

		isUpdated, isTried := false, false
		for _, c := range s.Candidates {
			if m := participants.Get(machine.Identity{ID: c.MachineID, Hostname: c.Host}); m != nil {
				isUpdated = true
				if hasSoak && v.GoesFirst(&m.Target) {
					isTried = true
				}
			}
		}

		if isUpdated && !isTried {
			warnings = append(warnings, fmt.Sprintf("no canary tries the elected service %s, so a version that fails after a minute "+
				"can reach all its machines: put one of them into the first stage, and give the group a soak time", line.Printable(s.Name)))
		}
	}
	return warnings
}
