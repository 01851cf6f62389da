package app

import (
	"context"
	"fmt"
	"io"

	"github.com/coordd/coordd/locksmith/internal/operator/render"
	"github.com/coordd/coordd/locksmith/internal/pipeline/quorum"
)

// Members lists the members of the store, and the machines that claim to run them.
func (c *Client) Members(ctx context.Context) (*Result, error) {
	r, err := quorum.ReadRoster(ctx, c.Store, c.Group.Fleet)
	if err != nil {
		return nil, err
	}
	return show(r, func(w io.Writer) { render.Roster(w, r) }), nil
}

// Claim declares that the machine with this id runs a member.
func (c *Client) Claim(ctx context.Context, member, id string) (*Result, error) {
	r, err := quorum.ReadRoster(ctx, c.Store, c.Group.Fleet)
	if err != nil {
		return nil, err
	}
	claims, err := r.Claim(ctx, member, id)
	what := fmt.Sprintf("member %s for the machine with the id %s.\n", render.Cell(member), render.Cell(id))
	return c.did(err, claims, "Would claim "+what, "Claimed "+what)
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
	return c.did(c.Group.Fleet.RequireMemberClaims(ctx, r.Required), r, "Claims would be "+what, "Claims are "+what)
}
