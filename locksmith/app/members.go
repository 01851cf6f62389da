package app

import (
	"context"
	"fmt"
	"io"

	"github.com/coordd/coordd/locksmith/internal/operator/render"
	"github.com/coordd/coordd/locksmith/internal/pipeline/quorum"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
)

// Members lists the members of the store, and the machines that claim to run them.
func (c *Client) Members(ctx context.Context) (*Result, error) {
	r, err := quorum.ReadRoster(ctx, c.Store, c.Group.Fleet)
	if err != nil {
		return nil, err
	}
	c.warnOfUnknown(ctx, r.PresentClaims())
	return show(r, func(w io.Writer) { render.Roster(w, r) }), nil
}

// Claim declares that the machine with this id runs a member.
func (c *Client) Claim(ctx context.Context, member, id string) (*Result, error) {
	r, err := quorum.ReadRoster(ctx, c.Store, c.Group.Fleet)
	if err != nil {
		return nil, err
	}
	claims, err := r.Claim(ctx, member, id)
	if err != nil {
		return nil, err
	}
	c.warnOfUnknown(ctx, claims)
	what := fmt.Sprintf("member %s for the machine with the id %s.\n", render.Cell(member), render.Cell(id))
	return c.did(nil, claims, "Would claim "+what, "Claimed "+what)
}

// warnOfUnknown warns of the claims that may have a wrong id. With a wrong id, the member counts as claimed,
// and its machine reboots without a check of the quorum.
//
// It proposes no id for a host name. Host names repeat, and a claim for the wrong machine can cost the quorum too.
func (c *Client) warnOfUnknown(ctx context.Context, claims []slots.MemberClaim) {
	unknown, err := c.reports().UnknownClaims(ctx, claims)
	if err != nil {
		c.warn("cannot tell whether each claim has the id of a known machine: %s", line.Printable(err.Error()))
	}
	for _, claim := range unknown {
		c.warn("%s is claimed for %q, which is not the id of an agent, or of a FleetLock client in the history.\n"+
			"If that is a host name or a mistake, the member's machine needs a claim for the id that 'locksmithd check' shows on it, "+
			"or its reboot can cost the quorum.\nTo remove a wrong claim, see docs/guides/quorum.md#remove-a-wrong-claim",
			line.Printable(claim.Member), claim.Machine)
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

// ForgetClaims removes all claims of a member.
func (c *Client) ForgetClaims(ctx context.Context, member string) (*Result, error) {
	r, err := quorum.ReadRoster(ctx, c.Store, c.Group.Fleet)
	if err != nil {
		return nil, err
	}
	claims, err := r.Forget(ctx, member)
	what := "the claims of member " + render.Cell(member) + ".\n"
	return c.did(err, claims, "Would forget "+what, "Forgot "+what)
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
	c.warnOfUnknown(ctx, r.PresentClaims())
	return c.did(nil, r, "Claims would be "+what, "Claims are "+what)
}
