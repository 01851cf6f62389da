package quorum

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
)

// claimConfirmed is the source of the claim with which an agent repeats an operator's claim for its machine. It changes no
// decision. It records that the ID is an agent's, so that the claim can be reported when that agent is gone, as after a
// reinstall. An operator's claim alone cannot tell that: a script or a FleetLock client has no agent either.
const claimConfirmed slots.ClaimSource = "confirmed"

// Placement says which members of the store run on one machine.
type Placement struct {
	// Member is the name of a voter that runs there, or "".
	Member string
	// Unclaimed names the voters that may run there, because no machine claims them and this one knows of no member.
	Unclaimed []string

	roster *Roster
	voters []uint64            // that run there
	own    []slots.MemberClaim // what its agent has to claim
}

// Warning tells an operator what to do about Unclaimed, or is "".
func (p *Placement) Warning() string {
	if len(p.Unclaimed) == 0 {
		return ""
	}
	return "this machine may run a member of the store that no machine claims (" + strings.Join(p.Unclaimed, ", ") +
		"): set machine.store_member, or see 'locksmithctl members'"
}

// Locate finds the members on this machine. It writes nothing.
func (g *Guard) Locate(ctx context.Context) (*Placement, error) {
	if g.isExempt() {
		return &Placement{}, nil
	}
	return g.locate(ctx, stops)
}

// ErrMembersHidden says that the client of the store cannot list the members, so the quorum cannot be checked.
var ErrMembersHidden = errors.New("this machine runs a member of the store, but the members cannot be listed: " +
	"connect to the store without a proxy")

// IsClaimedVoter reports whether the machine has the claim of a voter, in a store of three or more voters. For a
// machine without a claim, it makes one read and asks no member.
func (g *Guard) IsClaimedVoter(ctx context.Context) (bool, error) {
	claims, _, err := slots.NewFleet(g.Store, g.Prefix).MemberClaims(ctx)
	if err != nil {
		return false, err
	}
	if !slices.ContainsFunc(claims, func(c slots.MemberClaim) bool { return c.IsOf(&g.Machine) }) {
		return false, nil
	}
	if g.Store.Cluster == nil {
		return false, ErrMembersHidden
	}
	p, err := g.locate(ctx, stops)
	if err != nil {
		return false, err
	}
	if p.roster.IsOfProxy() {
		return false, ErrMembersHidden
	}
	return len(p.voters) > 0 && p.roster.canSpare(1), nil
}

func (g *Guard) locate(ctx context.Context, e effect) (*Placement, error) {
	r, err := g.readRoster(ctx)
	if err != nil {
		return nil, err
	}
	own, err := g.ownClaims(ctx, r)
	p, runsAny := &Placement{roster: r, own: own}, false
	for _, m := range r.Members {
		isOwn := func(c slots.MemberClaim) bool { return c.MemberID == m.ID }
		isDeclared := func(c slots.MemberClaim) bool { return c.Source == slots.ClaimOperator && c.IsOf(&g.Machine) }
		isOnlyOwn := g.Stops != "" && g.Stops != config.MemberAuto // other members on this machine stay up
		if !slices.ContainsFunc(own, isOwn) && (isOnlyOwn || !slices.ContainsFunc(m.Claims, isDeclared)) {
			continue
		}
		runsAny = true
		if !slices.ContainsFunc(own, isOwn) {
			p.own = append(p.own, r.claim(&m, &g.Machine, claimConfirmed))
		}
		if !m.IsLearner {
			p.Member, p.voters = cmp.Or(p.Member, m.Name), append(p.voters, m.listed.ID)
		}
	}
	if !runsAny {
		p.Unclaimed = r.Unclaimed()
	}
	// Claims answer what a name that does not resolve leaves open. And no doubt keeps every unit from restarting.
	isSettled := g.setting() == config.MemberAuto && len(p.Unclaimed) == 0
	if err != nil && !isSettled && e == stops {
		return nil, err
	}
	return p, nil
}

func (g *Guard) readRoster(ctx context.Context) (*Roster, error) {
	if g.Prefix != "" {
		r, err := ReadRoster(ctx, g.Store, slots.NewFleet(g.Store, g.Prefix))
		if !storeerr.Is(err, rpctypes.ErrPermissionDenied) { // a machine that takes no slots needs no keys
			return r, err
		}
	}
	return ReadRoster(ctx, g.Store, nil)
}

// ownClaims returns the members that the setting names, or that are detected here. It may return some beside an error.
func (g *Guard) ownClaims(ctx context.Context, r *Roster) (own []slots.MemberClaim, err error) {
	if g.IsRemote {
		return slices.DeleteFunc(r.claims(), func(c slots.MemberClaim) bool { return !c.IsOf(&g.Machine) }), nil
	}
	if setting := g.setting(); setting != config.MemberAuto {
		m, err := namedMember(ctx, r, setting)
		if err != nil {
			return nil, err
		}
		return []slots.MemberClaim{r.claim(m, &g.Machine, slots.ClaimSetting)}, nil
	}
	found, err := g.detect(ctx, r)
	for _, m := range r.Members {
		// A dead member cannot be detected, nor one whose address has moved. It stays here until it shows up elsewhere,
		// and also while the search fails, because the other claim may be the older one.
		if here, elsewhere := g.wasDetected(&m); found[m.listed.ID] || here && (!elsewhere || err != nil) {
			own = append(own, r.claim(&m, &g.Machine, slots.ClaimDetected))
		}
	}
	return own, err
}

func namedMember(ctx context.Context, r *Roster, setting string) (*Member, error) {
	m, err := r.find(setting)
	if errors.Is(err, errNoMember) {
		return nil, fmt.Errorf("%w: correct the name, or give %s on an observer", err, config.MemberAuto)
	}
	if err != nil {
		return nil, err
	}
	if self, err := thisMachine(); err == nil && m.listed.Name == setting { // a sandbox may hide the addresses
		return m, self.checkNamed(ctx, m.listed, r.listed)
	}
	return m, nil
}

// wasDetected reports where agents have detected a member. Other claims prove nothing: settings get copied. Nor does one
// with this machine's ID and another host name, which may be its former name.
func (g *Guard) wasDetected(m *Member) (here, elsewhere bool) {
	for _, c := range m.Claims {
		if c.Source == slots.ClaimDetected {
			here, elsewhere = here || c.IsOf(&g.Machine), elsewhere || c.Machine != g.Machine.ID
		}
	}
	return here, elsewhere
}

// detect returns the members whose URLs lead to this machine or, if there are none, those that say that they run on it.
func (g *Guard) detect(ctx context.Context, r *Roster) (found map[uint64]bool, err error) {
	self, err := thisMachine()
	if err == nil {
		found, err = self.members(ctx, r.listed)
	}
	if len(found) == 0 && len(g.system().cgroupsOf("coordd")) > 0 { // most machines of a fleet need not ask
		found = membersOnHost(ctx, g.Store, coordv1.HostID())
	}
	return found, err
}

// membersOnHost returns the members that report a host ID. etcd and earlier releases of coordd report none.
func membersOnHost(ctx context.Context, store *clientv3.Client, hostID string) map[uint64]bool {
	found := map[uint64]bool{}
	for _, m := range reportedMembers(ctx, store) { // without an answer, earlier claims decide
		if hostID != "" && m.GetState().GetHostId() == hostID {
			found[m.GetId()] = true
		}
	}
	return found
}

// Renew makes the claims of this machine's agent those of p, and removes the stale claims of all agents. Usually it writes nothing.
func (g *Guard) Renew(ctx context.Context, p *Placement) (err error) {
	r := p.roster
	if r == nil { // the machine says that it runs no member
		if r, err = g.readRoster(ctx); err != nil {
			return err
		}
	}
	if r.fleet == nil || g.Machine.ID == "" || r.IsOfProxy() {
		return nil
	}
	var remove []slots.MemberClaim
	stored := r.claims()
	for _, c := range stored {
		// A member that was added during the read may lose its claim, until the next renewal of its agent.
		isOver := c.IsOf(&g.Machine) && !slices.Contains(p.own, c) || slices.Contains(r.Stale, c)
		if isOver && c.Source != slots.ClaimOperator {
			remove = append(remove, c)
		}
	}
	add := slices.DeleteFunc(slices.Clone(p.own), func(c slots.MemberClaim) bool { return slices.Contains(stored, c) })
	return r.fleet.ChangeMemberClaims(ctx, remove, add)
}
