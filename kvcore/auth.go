package kvcore

import (
	"cmp"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/kvcore/lease"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// Auth returns the current users and roles. Each change creates a new table.
func (s *Store) Auth() *auth.Table { return s.view.Load().auth }

// Tokens returns the tokens. Commands assign and end them; the caller expires them.
func (s *Store) Tokens() *auth.Tokens { return &s.tokens }

// Permit checks whether a user may make a request, by the users and roles of table and
// the current leases. It fails with one of package auth's errors.
func (s *Store) Permit(table *auth.Table, id auth.Identity, req proto.Message) error {
	p := permission{table: table, leases: s.leases, id: id}
	p.check(req)
	return p.err
}

// admit unwraps a user's request and rejects it if the user may not make it. With
// authentication, only requests that members propose themselves need no user.
func (s *Store) admit(req proto.Message) (proto.Message, error) {
	var id auth.Identity
	switch r := req.(type) {
	case *coordpb.Decoded:
		req, id = r.Request, auth.Identity{User: r.User, Revision: r.AuthRevision}
	case *coordpb.UserRequest:
		inner, err := coordpb.DecodeCommand(r.Command)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrMalformed, err)
		}
		req, id = inner, auth.Identity{User: r.User, Revision: r.AuthRevision}
	case *coordpb.LimitRequest:
		id = auth.Identity{User: r.User, Revision: r.AuthRevision}
	default:
		if !s.current.auth.Enabled() || isOwn(req) {
			return req, nil
		}
	}
	s.author.user = id.User
	return req, s.Permit(s.current.auth, id, req)
}

// isOwn reports whether members make such requests without a user.
func isOwn(req proto.Message) bool {
	switch req.(type) {
	case *coordpb.LeaseExpireRequest, *coordpb.LeaseCheckpointRequest, *coordpb.TokenAssignRequest, *coordpb.EpochRaiseRequest,
		*coordpb.MemberPublishRequest, *coordpb.MemberAddRequest, *coordv1.KeepRequest,
		*pb.MemberRemoveRequest, *pb.MemberUpdateRequest, *pb.MemberPromoteRequest,
		*pb.CompactionRequest, *pb.AlarmRequest:
		return true
	}
	return false
}

// applyAuth applies a change of users, roles or permissions, and refuses any other request.
func (s *Store) applyAuth(req proto.Message) (proto.Message, error) {
	table, response, err := s.current.auth.Apply(req, s.header(), s.queue)
	if err != nil || response == nil {
		return nil, cmp.Or(err, fmt.Errorf("%w: no command is a %T", ErrMalformed, req))
	}
	// End tokens before readers can see the new auth revision.
	switch r := req.(type) {
	case *pb.AuthDisableRequest:
		s.tokens.Clear()
	case *pb.AuthUserDeleteRequest:
		s.tokens.Drop(r.Name)
	case *pb.AuthUserChangePasswordRequest:
		s.tokens.Drop(r.Name)
	}
	s.current.auth = table
	return response, nil
}

// assignToken stores a token. It fails if users or roles have changed since the password
// check, because the password may have changed.
func (s *Store) assignToken(r *coordpb.TokenAssignRequest) (*coordpb.TokenAssignResponse, error) {
	table := s.current.auth
	switch _, err := table.PasswordHash(r.User); {
	case err != nil:
		return nil, err
	case r.AuthRevision != table.Revision():
		return nil, auth.ErrOldRevision
	case len(r.TokenSha256) != len(auth.TokenHash{}):
		return nil, fmt.Errorf("%w: hash of %d bytes", ErrMalformed, len(r.TokenSha256))
	}
	s.tokens.Assign(auth.TokenHash(r.TokenSha256), r.User)
	return &coordpb.TokenAssignResponse{}, nil
}

// permission decides what one user may do. It keeps the first reason to refuse.
type permission struct {
	table  *auth.Table
	leases *lease.Table
	id     auth.Identity
	err    error
}

// check decides who may make which request. Only administrators may make the others.
func (p *permission) check(req proto.Message) {
	switch r := req.(type) {
	case *pb.RangeRequest:
		p.keys(authpb.Permission_READ, r.Key, r.RangeEnd)
	case *pb.WatchCreateRequest:
		p.keys(authpb.Permission_READ, r.Key, r.RangeEnd)
	case *pb.PutRequest:
		p.keys(authpb.Permission_WRITE, r.Key, nil)
		if r.Lease != 0 { // otherwise the user could not revoke the lease of the key
			p.lease(authpb.Permission_WRITE, r.Lease)
		}
		if r.PrevKv {
			p.keys(authpb.Permission_READ, r.Key, nil)
		}
	case *pb.DeleteRangeRequest:
		p.keys(authpb.Permission_WRITE, r.Key, r.RangeEnd)
		if r.PrevKv {
			p.keys(authpb.Permission_READ, r.Key, r.RangeEnd)
		}
	case *pb.TxnRequest:
		p.txn(r)
	case *pb.LeaseGrantRequest:
		p.known()
		// Keys attached to a missing lease with this ID will end with the new lease. If the lease exists, the grant fails later.
		if !p.leases.Has(lease.ID(r.ID), 0) {
			p.lease(authpb.Permission_WRITE, r.ID)
		}
	case *pb.LeaseRevokeRequest:
		p.lease(authpb.Permission_WRITE, r.ID)
	case *pb.LeaseKeepAliveRequest:
		p.lease(authpb.Permission_WRITE, r.ID)
	case *pb.LeaseTimeToLiveRequest:
		if p.known(); r.Keys {
			p.lease(authpb.Permission_READ, r.ID)
		}
	case *pb.LeaseLeasesRequest:
		p.known()
		for _, id := range p.leases.List() {
			p.lease(authpb.Permission_READ, int64(id))
		}
	case *pb.StatusRequest, *pb.MemberListRequest:
		p.known()
	case *pb.AlarmRequest:
		p.known()
		p.adminUnless(r.Action == pb.AlarmRequest_GET)
	case *pb.AuthStatusRequest:
	case *pb.AuthUserGetRequest:
		p.adminUnless(r.Name == p.id.User)
	case *pb.AuthRoleGetRequest:
		roles, _ := p.table.RolesOf(p.id.User)
		p.adminUnless(slices.Contains(roles, r.Role))
	default:
		p.adminUnless(false)
	}
}

// txn checks both branches, not only the one that will be taken.
func (p *permission) txn(r *pb.TxnRequest) {
	for _, c := range r.GetCompare() {
		p.keys(authpb.Permission_READ, c.GetKey(), c.GetRangeEnd())
	}
	for _, ops := range [...][]*pb.RequestOp{r.GetSuccess(), r.GetFailure()} {
		for _, op := range ops {
			if req := requestOf(op); req != nil { // an empty operation is refused later
				p.check(req)
			}
		}
	}
}

// known requires a user.
func (p *permission) known() { p.err = cmp.Or(p.err, p.table.CheckKnown(p.id)) }

func (p *permission) adminUnless(allowed bool) {
	if !allowed {
		p.err = cmp.Or(p.err, p.table.CheckAdmin(p.id))
	}
}

func (p *permission) keys(kind authpb.Permission_Type, key, rangeEnd []byte) {
	if p.err == nil {
		p.err = p.table.Permit(p.id, kind, key, rangeEnd)
	}
}

// lease requires a user with this permission for all keys of the lease.
func (p *permission) lease(kind authpb.Permission_Type, id int64) {
	if p.known(); p.err == nil && p.table.CheckAdmin(p.id) != nil {
		for _, key := range p.leases.Keys(lease.ID(id)) {
			p.keys(kind, []byte(key), nil)
		}
	}
}
