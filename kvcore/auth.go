package kvcore

import (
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
	return (&permission{table, s.leases, id}).check(req)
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

// applyAuth applies a change of users, roles or permissions.
func (s *Store) applyAuth(req proto.Message) (proto.Message, error) {
	table, response, err := s.current.auth.Apply(req, s.header(), s.queue)
	if err != nil {
		return nil, err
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

// permission decides what one user may do.
type permission struct {
	table  *auth.Table
	leases *lease.Table
	id     auth.Identity
}

// check decides who may make which request. Only administrators may make the others.
func (p *permission) check(req proto.Message) error {
	switch r := req.(type) {
	case *pb.RangeRequest:
		return p.read(r.Key, r.RangeEnd)
	case *pb.PutRequest:
		return p.put(r)
	case *pb.DeleteRangeRequest:
		return p.deleteRange(r)
	case *pb.TxnRequest:
		return p.txn(r)
	case *pb.WatchCreateRequest:
		return p.read(r.Key, r.RangeEnd)
	case *pb.StatusRequest, *pb.MemberListRequest:
		return p.table.CheckKnown(p.id)
	case *pb.LeaseGrantRequest:
		return p.grant(r.ID)
	case *pb.LeaseRevokeRequest:
		return p.lease(r.ID, authpb.Permission_WRITE)
	case *pb.LeaseKeepAliveRequest:
		return p.lease(r.ID, authpb.Permission_WRITE)
	case *pb.LeaseTimeToLiveRequest:
		if !r.Keys {
			return p.table.CheckKnown(p.id)
		}
		return p.lease(r.ID, authpb.Permission_READ)
	case *pb.LeaseLeasesRequest:
		return p.allLeases()
	case *pb.AlarmRequest:
		if r.Action == pb.AlarmRequest_GET {
			return p.table.CheckKnown(p.id)
		}
	case *pb.AuthStatusRequest:
		return nil
	case *pb.AuthUserGetRequest:
		if r.Name == p.id.User {
			return nil
		}
	case *pb.AuthRoleGetRequest:
		if roles, _ := p.table.RolesOf(p.id.User); slices.Contains(roles, r.Role) {
			return nil
		}
	}
	return p.table.CheckAdmin(p.id)
}

func (p *permission) read(key, rangeEnd []byte) error {
	return p.table.Permit(p.id, authpb.Permission_READ, key, rangeEnd)
}

func (p *permission) write(key, rangeEnd []byte) error {
	return p.table.Permit(p.id, authpb.Permission_WRITE, key, rangeEnd)
}

// put allows a user to attach a key to a lease only if the user may write all keys of the
// lease. Otherwise the user could not revoke it.
func (p *permission) put(r *pb.PutRequest) error {
	err := p.write(r.Key, nil)
	if err == nil && r.Lease != 0 {
		err = p.lease(r.Lease, authpb.Permission_WRITE)
	}
	if err == nil && r.PrevKv {
		err = p.read(r.Key, nil)
	}
	return err
}

func (p *permission) deleteRange(r *pb.DeleteRangeRequest) error {
	if err := p.write(r.Key, r.RangeEnd); err != nil || !r.PrevKv {
		return err
	}
	return p.read(r.Key, r.RangeEnd)
}

// txn checks both branches, not only the one that will be taken.
func (p *permission) txn(r *pb.TxnRequest) error {
	for _, c := range r.GetCompare() {
		if err := p.read(c.GetKey(), c.GetRangeEnd()); err != nil {
			return err
		}
	}
	for _, ops := range [...][]*pb.RequestOp{r.GetSuccess(), r.GetFailure()} {
		for _, op := range ops {
			if req := requestOf(op); req != nil { // an empty operation is refused later
				if err := p.check(req); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// grant requires a user. Keys attached to a missing lease with this ID will end with the
// new lease, so the user must be allowed to write them. If the lease exists, grant fails later.
func (p *permission) grant(id int64) error {
	if p.leases.Has(lease.ID(id), 0) {
		return p.table.CheckKnown(p.id)
	}
	return p.lease(id, authpb.Permission_WRITE)
}

// lease requires a user with this permission for all keys of the lease.
func (p *permission) lease(id int64, kind authpb.Permission_Type) error {
	if err := p.table.CheckKnown(p.id); err != nil || p.table.CheckAdmin(p.id) == nil {
		return err
	}
	for _, key := range p.leases.Keys(lease.ID(id)) {
		if err := p.table.Permit(p.id, kind, []byte(key), nil); err != nil {
			return err
		}
	}
	return nil
}

func (p *permission) allLeases() error {
	for _, id := range p.leases.List() {
		if err := p.lease(int64(id), authpb.Permission_READ); err != nil {
			return err
		}
	}
	return p.table.CheckKnown(p.id)
}
