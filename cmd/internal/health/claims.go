package health

import (
	"cmp"
	"context"
	"slices"
	"strconv"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
)

// readClaims reads which machines run the members of the store.
func readClaims(ctx context.Context, c *clientv3.Client, locksmithPrefix string) ([]slots.MemberClaim, error) {
	claims, _, err := slots.NewFleet(c, locksmithPrefix).MemberClaims(ctx)
	return claims, err
}

// voter returns the voter with the member ID of a claim, or nil.
func (v memberView) voter(memberID string) *coordv1.MemberView {
	for _, m := range v.Voters() {
		if hex(m.GetId()) == memberID {
			return m
		}
	}
	return nil
}

// claimMatters reports whether a wrong claim of a member could cost the quorum now. It cannot if the member has no vote, or is
// down already. If the members are unknown, it may.
func claimMatters(f *facts, found *findings, memberID string) bool {
	if f.members.err != nil {
		return true
	}
	voter := f.members.value.voter(memberID)
	return voter != nil && !slices.ContainsFunc(found.problems, func(p Problem) bool {
		return p.Code == MemberDown && p.Subject == voter.Label()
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
	if len(f.claims.value) == 0 && f.fleet.value.Machines == 0 { // nobody is known to use locksmith
		return ""
	}

	var unclaimed, unconfirmed []string
	for _, m := range f.members.value.Voters() {
		claims := f.members.value.claimsOf(m, f.claims.value)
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

// claimsOf returns those claims that name a member of this cluster. A restored cluster may have the same IDs of members.
func (v memberView) claimsOf(m *coordv1.MemberView, all []slots.MemberClaim) []slots.MemberClaim {
	var clusterID uint64
	for _, other := range v.GetMembers() { // m itself may be silent
		clusterID = cmp.Or(clusterID, other.GetState().GetStatus().GetHeader().GetClusterId())
	}
	return slices.DeleteFunc(slices.Clone(all), func(c slots.MemberClaim) bool {
		return c.ClusterID != hex(clusterID) || c.MemberID != hex(m.GetId())
	})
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
