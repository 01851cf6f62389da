package report

import (
	"context"
	"fmt"
	"slices"

	"github.com/coordd/coordd/locksmith/slots"
)

// A claim, a [slots.MemberClaim], says which machine runs a member of the store, so that the machine reboots only if the store keeps
// its quorum. An agent or an operator makes it. A claim works only if it has the ID with which the machine takes its slots. With any
// other ID the member counts as claimed, and its machine reboots without a check. This file finds the claims for which that may be
// so.
//
// Nothing here proposes the right ID. Host names repeat, and a claim for the wrong machine can cost the quorum too.

// ClaimsWithoutAgent returns the claims of voting members whose machine has had an agent, and has none now. A reinstalled machine
// leaves such a claim, because it gets a new ID. The result has one claim for each member and machine ID.
//
// A claim is returned even if its machine holds a slot, because a machine is often reinstalled while it holds one. It is also
// returned if another machine claims the same member, for two reasons. A virtual machine and its host need one claim each. And a
// stale claim from an agent's detection weakens the right agent's claim: that agent gives up the member when it cannot find it.
func ClaimsWithoutAgent(claims []slots.MemberClaim, fleet *slots.Snapshot) (found []slots.MemberClaim) {
	var agents []slots.Request
	isListed := map[string]bool{}
	for _, g := range fleet.Groups {
		for i := range g.Agents {
			agents = append(agents, g.Agents[i].Request())
		}
		for _, m := range g.Machines {
			isListed[m.ID] = true
		}
	}
	// current has the claims whose machine has a live agent.
	current := slices.DeleteFunc(slices.Clone(claims), func(c slots.MemberClaim) bool {
		return !slices.ContainsFunc(agents, func(r slots.Request) bool { return c.IsOf(&r) })
	})

	for _, c := range claims {
		// Claims for one ID may differ in their source, or in the host name of a renamed machine.
		isSame := func(other slots.MemberClaim) bool {
			return other.ClusterID == c.ClusterID && other.MemberID == c.MemberID && other.Machine == c.Machine
		}
		hadAgent := c.Source != slots.ClaimOperator || isListed[c.Machine]
		if c.IsLearner || !hadAgent {
			continue
		}
		if !slices.ContainsFunc(current, isSame) && !slices.ContainsFunc(found, isSame) {
			found = append(found, c)
		}
	}
	return found
}

// WhyWithoutAgent explains a result of [ClaimsWithoutAgent].
func WhyWithoutAgent(c slots.MemberClaim) string {
	name := ""
	if c.Hostname != "" {
		name = " (" + c.Hostname + ")"
	}
	return fmt.Sprintf("the agent with the id %s%s does not respond. That is harmless while the machine is off or rebooting. "+
		"If it was reinstalled or renamed, the claim does not fit it any more, and its reboots can cost the quorum", c.Machine, name)
}

// UnknownClaims returns those claims of operators whose ID is neither that of an agent, present or past, nor that of a
// FleetLock client in the history.
//
// Other slots in the history prove nothing: an operator may have taken one with the same wrong ID.
func (rd *Reader) UnknownClaims(ctx context.Context, claims []slots.MemberClaim, fleet *slots.Snapshot) ([]slots.MemberClaim, error) {
	unknown := slices.Clone(claims)
	markKnown := func(id string) {
		unknown = slices.DeleteFunc(unknown, func(c slots.MemberClaim) bool { return c.Machine == id })
	}

	markKnown("") // the claim of an external member names no machine
	for _, c := range claims {
		if c.Source != slots.ClaimOperator {
			markKnown(c.Machine)
		}
	}
	for _, g := range fleet.Groups {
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

	groups, err := slots.NewFleet(rd.client, rd.prefix).GroupsInHistory(ctx)
	if err != nil {
		return nil, err
	}
	for _, group := range groups {
		clients, err := rd.fleetLockClients(ctx, group)
		if err != nil {
			return nil, err
		}
		for _, id := range clients {
			unknown = slices.DeleteFunc(unknown, func(c slots.MemberClaim) bool { return c.IsOf(&slots.Request{ID: id}) })
		}
	}
	return unknown, nil
}
