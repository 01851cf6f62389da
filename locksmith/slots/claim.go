package slots

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/url"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/machine"
)

// Machines of the fleet may themselves run members of the store, and reboots must not take down more voting members than the store
// can spare. So the store records which machine runs each member, as a [MemberClaim]. From the claims, requests and slots get their
// field Member, by which [hearing.checkMembers] keeps two members from being down at once.

const (
	memberClaims   = "/slots/members/"
	claimsRequired = termsOfCluster + "require-claims" // only its existence counts
)

// ClaimSource says how a [MemberClaim] is known.
type ClaimSource string

// Agents keep their own claims up to date. A claim of an operator stays until an operator removes it. If the machine that it
// names has an agent, that agent adds a claim with the source "confirmed".
const (
	ClaimDetected ClaimSource = "detected" // by an agent
	ClaimSetting  ClaimSource = "setting"  // machine.store_member of an agent
	ClaimOperator ClaimSource = "operator"
)

// MemberClaim says which machine runs a member of the store. It has no lease: it matters most while that machine is down.
// A member may have several claims, as of a virtual machine and its host, and a machine may claim several members.
type MemberClaim struct {
	ClusterID string      `json:"cluster_id"` // hexadecimal
	MemberID  string      `json:"member_id"`  // hexadecimal
	Member    string      `json:"member"`     // as in Record.Member
	IsLearner bool        `json:"is_learner,omitempty"`
	Machine   string      `json:"machine,omitempty"` // its id, in any group; "": the member runs outside this fleet
	Hostname  string      `json:"hostname,omitempty"`
	Source    ClaimSource `json:"source"`
}

// IsOf reports whether the claim names the machine of a request. Zincati, a FleetLock client, does not send the machine id but an
// id derived from it, which matches too.
func (c *MemberClaim) IsOf(r *Request) bool {
	if c.Machine == "" {
		return false
	}
	if r.Identity().Is(machine.Identity{ID: c.Machine, Hostname: c.Hostname}) {
		return true
	}
	return r.Hostname == "" && machine.IsZincatiOf(c.Machine, r.ID) // FleetLock has no host names
}

// path returns the key of the claim, without the prefix.
func (c *MemberClaim) path() string {
	parts := []string{c.ClusterID, c.MemberID, string(c.Source), c.Machine, strings.ToLower(c.Hostname)}
	for i := range parts {
		parts[i] = url.QueryEscape(parts[i])
	}
	return memberClaims + strings.Join(parts, "/")
}

// MemberClaims reads the claims of all groups, and whether every voter must have one. It leaves out damaged claims.
func (s *Scope) MemberClaims(ctx context.Context) (claims []MemberClaim, areRequired bool, err error) {
	found, revision, err := s.begin(ctx, "read the claims of members").read(s.getClaims(), clientv3.OpGet(s.prefix+claimsRequired))
	if err != nil {
		return nil, false, err
	}
	seen := newSnapshot(revision)
	seen.add(s.prefix, found[0])
	return seen.claims, found[1].Count > 0, nil
}

// ChangeMemberClaims removes and adds claims in one transaction.
func (s *Scope) ChangeMemberClaims(ctx context.Context, remove, add []MemberClaim) error {
	var ops []clientv3.Op
	for _, c := range remove {
		if !slices.ContainsFunc(add, func(other MemberClaim) bool { return other.path() == c.path() }) {
			ops = append(ops, clientv3.OpDelete(s.prefix+c.path()))
		}
	}
	for _, c := range add {
		ops = append(ops, putJSON(s.prefix+c.path(), c))
	}
	return s.write(ctx, "change the claims of members", ops...)
}

// RequireMemberClaims sets whether every voter of the store needs a claim. If so, a machine must wait while it may be the one that
// runs an unclaimed voter. Agents and commands enforce that, because a grant does not know the voters.
func (s *Scope) RequireMemberClaims(ctx context.Context, areRequired bool) error {
	op := clientv3.OpDelete(s.prefix + claimsRequired)
	if areRequired {
		op = putJSON(s.prefix+claimsRequired, true)
	}
	return s.write(ctx, "require claims", op)
}

// MemberHolders reads the slots of all groups that take a voter of the store down.
func (s *Scope) MemberHolders(ctx context.Context) ([]Record, error) {
	seen, err := s.begin(ctx, "read the slots of members").readSnapshot(s.getClaims(), clientv3.OpGet(s.prefix+holders, clientv3.WithPrefix()))
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(seen.Holders(), func(r Record) bool { return r.Member == "" }), nil
}

func (s *Scope) getClaims() clientv3.Op {
	return clientv3.OpGet(s.prefix+memberClaims, clientv3.WithPrefix())
}

// addClaim decodes a claim into s. path is its key without the prefix.
func (s *Snapshot) addClaim(path string, kv *mvccpb.KeyValue) *DamagedError {
	var c MemberClaim
	if err := json.Unmarshal(kv.Value, &c); err != nil {
		return damaged(kv, err)
	}
	if c.path() != path {
		return damaged(kv, errors.New("it is the claim of another member or machine"))
	}
	s.claims = append(s.claims, c)
	return nil
}

// applyClaims fills in Member for the holders and the queue of a group. A stored record lacks it if the claim was made later, or if
// an earlier release wrote the record.
func (s *Snapshot) applyClaims(g *GroupView) {
	for i := range g.Holders {
		s.nameMember(&g.Holders[i].Request)
	}
	for i := range g.Queue {
		s.nameMember(&g.Queue[i])
	}
}

// nameMember sets r.Member from the claims, unless it is set. It ignores learners, which do not vote. It also leaves restarts
// alone: a restart takes a member down only if its unit runs that member, and then its request says so already.
func (s *Snapshot) nameMember(r *Request) {
	for _, c := range s.claims {
		if c.IsOf(r) && !c.IsLearner && !r.isRestart() {
			r.Member = cmp.Or(r.Member, c.Member)
		}
	}
}
