package report

import (
	"context"
	"slices"

	"github.com/coordd/coordd/locksmith/slots"
)

// UnknownClaims returns those claims of operators whose ID is neither that of an agent, alive or listed, nor that of a
// FleetLock client in the history.
//
// Other slots in the history prove nothing: an operator may have taken one with the same wrong ID.
func (rd *Reader) UnknownClaims(ctx context.Context, claims []slots.MemberClaim) ([]slots.MemberClaim, error) {
	unknown := slices.DeleteFunc(slices.Clone(claims), func(c slots.MemberClaim) bool {
		return c.Source != slots.ClaimOperator || c.Machine == ""
	})
	if len(unknown) == 0 {
		return nil, nil
	}
	markKnown := func(id string) {
		unknown = slices.DeleteFunc(unknown, func(c slots.MemberClaim) bool { return c.Machine == id })
	}

	fleet := slots.NewFleet(rd.client, rd.prefix)
	snapshot, err := fleet.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	for _, g := range snapshot.Groups {
		for _, a := range g.Agents {
			markKnown(a.ID)
		}
		for _, m := range g.Machines {
			markKnown(m.ID)
		}
	}
	if len(unknown) == 0 {
		return nil, nil
	}

	groups, err := fleet.GroupsInHistory(ctx)
	if err != nil {
		return nil, err
	}
	for _, group := range groups {
		clients, err := rd.fleetLockClients(ctx, group)
		if err != nil {
			return nil, err
		}
		for _, id := range clients {
			markKnown(id)
		}
	}
	return unknown, nil
}
