package quorum

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/input"
)

// Roster has the members of the store, and the claims that say which machines run them.
type Roster struct {
	Members  []Member            `json:"members"`
	Stale    []slots.MemberClaim `json:"stale,omitempty"` // claims of former members, or of the cluster before a restore
	Required bool                `json:"required"`        // a machine waits while it may run a voter that has no claim

	fleet     *slots.Scope // nil: claims cannot be read
	clusterID string
	listed    []*pb.Member
}

// Member is a voter or a learner of the store.
type Member struct {
	ID        string              `json:"id"`
	Name      string              `json:"name"` // the id, if it has no name of its own
	IsLearner bool                `json:"is_learner,omitempty"`
	Claims    []slots.MemberClaim `json:"claims,omitempty"`

	listed *pb.Member
}

// ReadRoster reads the members of a store and, unless fleet is nil, their claims.
func ReadRoster(ctx context.Context, store *clientv3.Client, fleet *slots.Scope) (*Roster, error) {
	list, err := listMembers(ctx, store)
	if err != nil {
		return nil, err
	}
	r := &Roster{fleet: fleet, clusterID: hex(list.Header.GetClusterId()), listed: list.Members}
	for _, m := range list.Members {
		r.Members = append(r.Members, Member{ID: hex(m.ID), Name: nameOf(m, list.Members), IsLearner: m.IsLearner, listed: m})
	}
	if fleet == nil {
		return r, nil
	}
	var claims []slots.MemberClaim
	if claims, r.Required, err = fleet.MemberClaims(ctx); err != nil {
		return nil, err
	}
	for _, c := range claims {
		if i := slices.IndexFunc(r.Members, func(m Member) bool { return m.ID == c.MemberID }); i >= 0 && c.ClusterID == r.clusterID {
			r.Members[i].Claims = append(r.Members[i].Claims, c)
		} else {
			r.Stale = append(r.Stale, c)
		}
	}
	return r, nil
}

// Unclaimed returns the names of the voters that have no claim.
func (r *Roster) Unclaimed() (names []string) {
	for _, m := range r.Members {
		if m.isUnclaimed() {
			names = append(names, m.Name)
		}
	}
	slices.Sort(names)
	return names
}

func (m *Member) isUnclaimed() bool { return !m.IsLearner && len(m.Claims) == 0 }

// IsOfProxy reports whether etcd's gRPC proxy has answered. It lists itself, without an ID, in place of the members. All claims
// then look stale, whether they are or not.
func (r *Roster) IsOfProxy() bool { return slices.Contains(votersOf(r.listed), 0) }

// canSpare reports whether a healthy store keeps its quorum without n voters.
func (r *Roster) canSpare(n int) bool {
	voters := len(votersOf(r.listed))
	return voters-n > voters/2
}

// Claim records an operator's word that the machine with this id runs a member. If the member is given as MEMBER/OLD, that
// replaces its claims for the machine with the id OLD.
func (r *Roster) Claim(ctx context.Context, member, machine string) ([]slots.MemberClaim, error) {
	if err := (slots.Request{ID: machine}).Check(); err != nil {
		return nil, err
	}

	name, old, hasSlash := strings.Cut(member, "/")
	if _, err := r.find(member); hasSlash && errors.Is(err, errNoMember) { // the name of a member may have a slash too
		return r.replace(ctx, name, old, machine)
	}
	return r.declare(ctx, []string{member}, machine, nil)
}

// replace removes a member's claims for the id old. Unless the machine has a claim already, the same transaction makes one. So
// the member is never without a claim.
func (r *Roster) replace(ctx context.Context, member, old, machine string) ([]slots.MemberClaim, error) {
	m, err := r.find(member)
	if err != nil {
		return nil, err
	}
	replaced := claimsFor(old, m.Claims)
	if old == "" || len(replaced) == 0 {
		return nil, fmt.Errorf("member %s has no claim for the id %q: 'locksmithctl members -o json' shows the ids. "+
			"If that claim is gone, make the new one without the old id", m.Name, old)
	}

	// The claim of the machine's agent is enough. It follows the member when that moves, and an operator's would not.
	kept := claimsFor(machine, m.Claims)
	if machine != old && len(kept) > 0 {
		return kept, r.fleet.ChangeMemberClaims(ctx, replaced, nil)
	}
	return r.declare(ctx, []string{member}, machine, replaced)
}

// claimsFor returns the claims with a machine's id.
func claimsFor(machine string, all []slots.MemberClaim) []slots.MemberClaim {
	return slices.DeleteFunc(slices.Clone(all), func(c slots.MemberClaim) bool { return c.Machine != machine })
}

// ReplaceCommand returns the command that gives a claim to another machine. A shell refuses it until the id is filled in.
func ReplaceCommand(c slots.MemberClaim) string {
	return "locksmithctl members claim " + input.ShellWord(c.MemberID+"/"+c.Machine) + " <id>"
}

// DeclareExternal records an operator's word that no machine of the fleet runs these members.
func (r *Roster) DeclareExternal(ctx context.Context, members []string) ([]slots.MemberClaim, error) {
	return r.declare(ctx, members, "", nil)
}

func (r *Roster) declare(ctx context.Context, members []string, machine string, replaced []slots.MemberClaim) (added []slots.MemberClaim, err error) {
	for _, name := range members {
		m, err := r.find(name)
		if err != nil {
			return nil, err
		}
		for _, c := range m.Claims {
			if c.Machine == "" {
				replaced = append(replaced, c)
			} else if machine == "" {
				return nil, fmt.Errorf("%s claims member %s; if that is wrong, run: locksmithctl members forget %s", cmp.Or(c.Hostname, c.Machine), m.Name, input.ShellWord(m.ID))
			}
		}
		c := r.claim(m, &slots.Request{ID: machine}, slots.ClaimOperator)
		c.IsLearner = false // nobody would renew it after a promotion
		if !slices.Contains(added, c) {
			added = append(added, c)
		}
	}
	return added, r.fleet.ChangeMemberClaims(ctx, replaced, added)
}

// Forget removes all claims of a present or former member. Agents that run it claim it again. If the member is given as
// MEMBER/ID, it removes only stale claims, and only those for the machine with that id.
func (r *Roster) Forget(ctx context.Context, member string) ([]slots.MemberClaim, error) {
	removed := claimsOf(member, r.claims())
	if name, machine, hasSlash := strings.Cut(member, "/"); hasSlash && len(removed) == 0 {
		return r.forgetStale(ctx, name, machine)
	}
	if len(removed) == 0 {
		return nil, fmt.Errorf("no claim names a member %q", member)
	}
	return removed, r.fleet.ChangeMemberClaims(ctx, removed, nil)
}

// forgetStale removes the claims of a former member for one machine. They protect nothing, so no machine loses anything.
func (r *Roster) forgetStale(ctx context.Context, member, machine string) ([]slots.MemberClaim, error) {
	if r.IsOfProxy() {
		return nil, errors.New("this endpoint is a proxy that hides which members are gone: give --endpoint with a member's URL")
	}
	removed := claimsFor(machine, claimsOf(member, r.Stale))
	if len(removed) == 0 {
		return nil, fmt.Errorf("no member %q that is gone has a claim for the id %q: "+
			"to correct the claim of a present member, see 'locksmithctl help members claim'", member, machine)
	}
	return removed, r.fleet.ChangeMemberClaims(ctx, removed, nil)
}

// claimsOf returns the claims with a member's name or id.
func claimsOf(member string, all []slots.MemberClaim) []slots.MemberClaim {
	return slices.DeleteFunc(slices.Clone(all), func(c slots.MemberClaim) bool { return c.Member != member && c.MemberID != member })
}

// PresentClaims returns the claims that are not stale.
func (r *Roster) PresentClaims() (claims []slots.MemberClaim) {
	for _, m := range r.Members {
		claims = append(claims, m.Claims...)
	}
	return claims
}

func (r *Roster) claims() []slots.MemberClaim { return slices.Concat(r.Stale, r.PresentClaims()) }

func (r *Roster) claim(m *Member, machine *slots.Request, source slots.ClaimSource) slots.MemberClaim {
	return slots.MemberClaim{
		ClusterID: r.clusterID, MemberID: m.ID, Member: m.Name, IsLearner: m.IsLearner,
		Machine: machine.ID, Hostname: machine.Hostname, Source: source,
	}
}

var errNoMember = errors.New("the store has no member")

// find returns the member with a name or an id.
func (r *Roster) find(name string) (*Member, error) {
	named := slices.DeleteFunc(slices.Clone(r.Members), func(m Member) bool { return m.listed.Name != name && m.ID != name })
	switch len(named) {
	case 0:
		return nil, fmt.Errorf("%w named %q", errNoMember, name)
	case 1:
		return &named[0], nil
	}
	return nil, fmt.Errorf("%d members of the store are named %q: give the id of one", len(named), name)
}

// nameOf returns the name of a member, or its id if it has no name of its own.
func nameOf(m *pb.Member, all []*pb.Member) string {
	if m.Name == "" || slices.ContainsFunc(all, func(other *pb.Member) bool { return other != m && other.Name == m.Name }) {
		return hex(m.ID)
	}
	return m.Name
}

func hex(id uint64) string { return strconv.FormatUint(id, 16) }

func listMembers(ctx context.Context, store *clientv3.Client) (*clientv3.MemberListResponse, error) {
	list, err := store.MemberList(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the members of the store: %w", err)
	}
	return list, nil
}

// votersOf returns the ids of the voters in ascending order.
func votersOf(all []*pb.Member) (ids []uint64) {
	for _, m := range all {
		if !m.IsLearner {
			ids = append(ids, m.ID)
		}
	}
	slices.Sort(ids)
	return ids
}
