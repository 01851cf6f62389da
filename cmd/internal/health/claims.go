package health

import (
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
		if strconv.FormatUint(m.GetId(), 16) == memberID {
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

// unconfirmedClaims continues the summary of the machines with the voters that an operator has claimed for an ID that no agent
// has confirmed. That is right for a script or a FleetLock client, and wrong for a typing error. The store cannot tell these
// apart, so it is no problem: nothing would end it for a claim that is right.
func unconfirmedClaims(f *facts) string {
	if f.claims.err != nil {
		return "; the claims of members are unknown"
	}

	var names []string
	for _, c := range f.claims.value {
		voter := f.members.value.voter(c.MemberID)
		isConfirmed := slices.ContainsFunc(f.claims.value, func(other slots.MemberClaim) bool {
			return other.MemberID == c.MemberID && other.Machine == c.Machine && other.Source != slots.ClaimOperator
		})
		if voter != nil && c.Machine != "" && !isConfirmed {
			names = appendNew(names, voter.Label())
		}
	}
	if len(names) == 0 {
		return ""
	}
	slices.Sort(names)
	return "; no agent has confirmed your claim for " + few(names)
}
