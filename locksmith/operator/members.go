package operator

import (
	"context"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/pipeline/quorum"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/slots"
)

// A claim says which machine runs a member of the store, so that its reboot can wait for the quorum. This file lists the claims
// for an operator, and warns of those that may name the wrong machine.

// Roster returns the members of the store with the machines that claim to run them. The methods of the result change the claims.
func (a *Actions) Roster(ctx context.Context, store *clientv3.Client) (*quorum.Roster, error) {
	return quorum.ReadRoster(ctx, store, a.Group.Fleet)
}

// ClaimWarnings returns a warning for each claim that may not have the id of its member's machine. A warning has several
// lines, and is safe to print.
func (a *Actions) ClaimWarnings(ctx context.Context, claims []slots.MemberClaim) (warnings []string) {
	const (
		cannotTell = "cannot tell whether each claim has the id of a known machine: "
		howToMend  = "In that case, replace the claim: %s\n" +
			"Give the id that 'locksmithd check' shows on that same machine or, if it does not run the member any more, on the one that does."
	)
	if len(claims) == 0 {
		return nil
	}
	fleet, err := a.Reports.Fleet(ctx)
	if err != nil {
		return []string{cannotTell + line.Printable(err.Error())}
	}

	for _, claim := range report.ClaimsWithoutAgent(claims, fleet) {
		warnings = append(warnings, fmt.Sprintf("%s is claimed, but %s.\n"+howToMend,
			line.Printable(claim.Member), line.Printable(report.WhyWithoutAgent(claim)), line.Printable(quorum.ReplaceCommand(claim))))
	}

	unknown, err := a.Reports.UnknownClaims(ctx, claims, fleet)
	if err != nil {
		warnings = append(warnings, cannotTell+line.Printable(err.Error()))
	}
	for _, claim := range unknown {
		warnings = append(warnings, fmt.Sprintf("%s is claimed for %q, which is not the id of an agent, or of a FleetLock client in the history.\n"+
			"If that is a host name or a mistake, a reboot of the machine that you meant can cost the quorum.\n"+howToMend,
			line.Printable(claim.Member), claim.Machine, line.Printable(quorum.ReplaceCommand(claim))))
	}
	return warnings
}
