package health

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/input"
)

// readClaims reads which machines run the members of the store.
func readClaims(ctx context.Context, c *clientv3.Client, locksmithPrefix string) ([]slots.MemberClaim, error) {
	claims, _, err := slots.NewFleet(c, locksmithPrefix).MemberClaims(ctx)
	return claims, err
}

// isOf reports whether a claim names a member of this cluster. A restored cluster may have the same IDs of members.
func (v memberView) isOf(c slots.MemberClaim, m *coordv1.MemberView) bool {
	return c.MemberID == hex(m.GetId()) && c.ClusterID == hex(v.clusterID())
}

// knowsMembers reports whether claims can be compared with the members. A proxy lists only itself, without an ID.
func (v memberView) knowsMembers() bool { return v.clusterID() != 0 && v.member(0) == nil }

// claimSuccessor is the first step of the remedy for ClaimWithoutMember.
const claimSuccessor = "If the member has a successor, claim that with 'locksmithctl members claim' for each machine that runs it. " +
	"Give the ID that the machine has now, which is a new one after a reinstall."

// addFormerMembers adds the claims that an operator has made for a machine, and whose member is gone. Agents renew their own
// claims when a member gets a new ID, but nobody renews an operator's.
func addFormerMembers(f *facts, found *findings) {
	view := f.members.value
	if !view.knowsMembers() {
		return
	}

	for _, c := range f.claims.value {
		isPresent := slices.ContainsFunc(view.GetMembers(), func(m *coordv1.MemberView) bool { return view.isOf(c, m) })
		if isPresent || c.Source != slots.ClaimOperator || c.Machine == "" {
			continue
		}
		found.add(Problem{
			Code: ClaimWithoutMember, Subject: c.Machine,
			Summary: fleetKindOf(ClaimWithoutMember).summary(report.Problem{Subject: c.Machine}),
			Cause: fmt.Sprintf("its claim is for %s with the ID %s, from before that member was removed, rebuilt or restored. "+
				"If the machine still runs a member, its reboots can cost the quorum", c.Member, c.MemberID),
			Remedy:   claimSuccessor + " Then remove the old claim: locksmithctl members forget " + input.ShellWord(c.MemberID+"/"+c.Machine),
			Commands: []string{commented("locksmithctl members", "shows the claim as gone")},
		})
	}
}

// claimMatters reports whether a wrong claim of a member could cost the quorum now. It cannot if the member has no vote, or is
// down already. If the members are unknown, it may.
func claimMatters(f *facts, found *findings, memberID string) bool {
	if !f.members.value.knowsMembers() {
		return true
	}
	return slices.ContainsFunc(f.members.value.Voters(), func(m *coordv1.MemberView) bool {
		isDown := slices.ContainsFunc(found.problems, func(p Problem) bool { return p.Code == MemberDown && p.Subject == m.Label() })
		return hex(m.GetId()) == memberID && !isDown
	})
}

// uncertainClaims continues the summary of the machines with the voters of which no agent says where they run.
//
// These are no problems, because a fleet can be in order with them: its store may run elsewhere, and a script or a FleetLock
// client has no agent that could confirm its claim. The keys do not tell that from a mistake.
func uncertainClaims(f *facts) (text string) {
	if f.claims.err != nil {
		return "; the claims of members are unknown"
	}
	view := f.members.value
	isUnused := len(f.claims.value) == 0 && f.fleet.value.Machines == 0
	if isUnused || !view.knowsMembers() {
		return ""
	}

	var unclaimed, unconfirmed []string
	for _, m := range view.Voters() {
		claims := slices.DeleteFunc(slices.Clone(f.claims.value), func(c slots.MemberClaim) bool { return !view.isOf(c, m) })
		if len(claims) == 0 {
			unclaimed = append(unclaimed, m.Label())
		} else if !areConfirmed(claims) {
			unconfirmed = append(unconfirmed, m.Label())
		}
	}

	if len(unclaimed) > 0 {
		text += "; no machine claims " + few(slices.Sorted(slices.Values(unclaimed)))
	}
	if len(unconfirmed) > 0 {
		text += "; no agent has confirmed your claim for " + few(slices.Sorted(slices.Values(unconfirmed)))
	}
	return text
}

// areConfirmed reports whether each machine in the claims of one member has an agent that has made a claim too.
func areConfirmed(claims []slots.MemberClaim) bool {
	for _, c := range claims {
		isOfItsAgent := func(other slots.MemberClaim) bool {
			return other.Machine == c.Machine && other.Source != slots.ClaimOperator
		}
		if c.Machine != "" && !slices.ContainsFunc(claims, isOfItsAgent) {
			return false
		}
	}
	return true
}

// hex writes an ID as claims do.
func hex(id uint64) string { return strconv.FormatUint(id, 16) }
