package app

import (
	"context"
	"fmt"
	"io"

	"github.com/coordd/coordd/locksmith/internal/pipeline/quorum"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/render"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/slots"
)

// Members lists the members of the store, and the machines that claim to run them.
func (c *Client) Members(ctx context.Context) (*Result, error) {
	r, err := quorum.ReadRoster(ctx, c.Store, c.Group.Fleet)
	if err != nil {
		return nil, err
	}
	c.warnOfClaims(ctx, r.PresentClaims())
	return show(r, func(w io.Writer) { render.Roster(w, r) }), nil
}

// Claim declares that the machine with this id runs a member. With MEMBER/OLD, that replaces the claims for the id OLD.
func (c *Client) Claim(ctx context.Context, member, id string) (*Result, error) {
	r, err := quorum.ReadRoster(ctx, c.Store, c.Group.Fleet)
	if err != nil {
		return nil, err
	}
	claims, err := r.Claim(ctx, member, id)
	if err != nil {
		return nil, err
	}
	c.warnOfClaims(ctx, claims)
	what := fmt.Sprintf("member %s for the machine with the id %s.\n", render.Cell(claims[0].Member), render.Cell(id))
	return c.did(nil, claims, "Would claim "+what, "Claimed "+what)
}

// warnOfClaims warns of the claims that may not have the id of their member's machine.
func (c *Client) warnOfClaims(ctx context.Context, claims []slots.MemberClaim) {
	const (
		cannotTell = "cannot tell whether each claim has the id of a known machine: %s"
		howToMend  = "In that case, replace the claim: %s\n" +
			"Give the id that 'locksmithd check' shows on that same machine or, if it does not run the member any more, on the one that does."
	)
	if len(claims) == 0 {
		return
	}
	fleet, err := c.reports().Fleet(ctx)
	if err != nil {
		c.warn(cannotTell, line.Printable(err.Error()))
		return
	}

	for _, claim := range report.ClaimsWithoutAgent(claims, fleet) {
		c.warn("%s is claimed, but %s.\n"+howToMend,
			line.Printable(claim.Member), line.Printable(report.WhyWithoutAgent(claim)), line.Printable(quorum.ReplaceCommand(claim)))
	}

	unknown, err := c.reports().UnknownClaims(ctx, claims, fleet)
	if err != nil {
		c.warn(cannotTell, line.Printable(err.Error()))
	}
	for _, claim := range unknown {
		c.warn("%s is claimed for %q, which is not the id of an agent, or of a FleetLock client in the history.\n"+
			"If that is a host name or a mistake, a reboot of the machine that you meant can cost the quorum.\n"+howToMend,
			line.Printable(claim.Member), claim.Machine, line.Printable(quorum.ReplaceCommand(claim)))
	}
}

// DeclareExternal declares that no machine of this fleet runs these members.
func (c *Client) DeclareExternal(ctx context.Context, members []string) (*Result, error) {
	r, err := quorum.ReadRoster(ctx, c.Store, c.Group.Fleet)
	if err != nil {
		return nil, err
	}
	claims, err := r.DeclareExternal(ctx, members)
	what := render.Few(members) + " external.\n"
	return c.did(err, claims, "Would declare "+what, "Declared "+what)
}

// ForgetClaims removes all claims of a member. With MEMBER/ID, it removes those of a former member for one machine.
func (c *Client) ForgetClaims(ctx context.Context, member string) (*Result, error) {
	r, err := quorum.ReadRoster(ctx, c.Store, c.Group.Fleet)
	if err != nil {
		return nil, err
	}
	claims, err := r.Forget(ctx, member)
	if err != nil {
		return nil, err
	}

	what := "the claims of member " + render.Cell(member) + ".\n"
	if first := claims[0]; member != first.Member && member != first.MemberID {
		what = "the claim of the former member " + render.Cell(first.Member) + " for " + render.Cell(first.Machine) + ".\n"
	}
	return c.did(nil, claims, "Would forget "+what, "Forgot "+what)
}

// RequireClaims sets whether machines wait while a voter has no claim.
func (c *Client) RequireClaims(ctx context.Context, required bool) (*Result, error) {
	r, err := quorum.ReadRoster(ctx, c.Store, c.Group.Fleet)
	if err != nil {
		return nil, err
	}
	r.Required = required
	what := "required.\n"
	if !required {
		what = "optional.\n"
	}
	what += render.UnclaimedWarning(r)
	if err := c.Group.Fleet.RequireMemberClaims(ctx, r.Required); err != nil {
		return nil, err
	}
	c.warnOfClaims(ctx, r.PresentClaims())
	return c.did(nil, r, "Claims would be "+what, "Claims are "+what)
}
