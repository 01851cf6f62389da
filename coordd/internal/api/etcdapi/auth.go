package etcdapi

import (
	"context"
	"encoding/base64"
	"errors"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/internal/api/token"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/proto/coordpb"
)

// Authenticate checks a password and returns a token that every member accepts.
func (s *Services) Authenticate(ctx context.Context, r *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	if err := s.ReadIndex(ctx); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, s.RequestTimeout, raftnode.ErrTimeout)
	defer cancel()
	for {
		table, text := s.Store.Auth(), ""
		err := s.Passwords.Check(ctx, table, r.GetName(), r.GetPassword())
		if err == nil {
			text, err = s.Tokens.Issue(r.GetName(), table)
		}
		if err == nil && s.Tokens.Replicated() {
			hash := token.Hash(text)
			_, err = s.Node.ProposeTimed(ctx, &coordpb.TokenAssignRequest{
				User: r.GetName(), TokenSha256: hash[:], AuthRevision: table.Revision(),
			}, rpc.TimesOf(ctx))
		}
		switch {
		case errors.Is(err, auth.ErrOldRevision):
			// Users changed after the check, perhaps this password too: check again.
		case errors.Is(err, raftnode.ErrLeaderChanged):
			// The token may be lost. A second one does no harm.
		default:
			return &pb.AuthenticateResponse{Header: s.Header(s.Store.Revision()), Token: text}, rpc.WithCause(ctx, err)
		}
	}
}

// changeUsers replicates a change and waits until the other members have applied it, so that an acknowledged change of
// users holds on every member. It waits for one election timeout at most: a member that is partitioned for longer has no
// leader.
func changeUsers[R rpc.HeaderResponse](ctx context.Context, s *Services, r proto.Message) (R, error) {
	response, err := rpc.Propose[R](ctx, s.Server, r)
	if err != nil {
		return response, err
	}
	index, _ := s.Store.Applied()
	ctx, cancel := context.WithTimeout(ctx, s.ElectionTimeout)
	defer cancel()
	var others sync.WaitGroup
	for _, m := range s.Store.Members() {
		if m.GetId() != s.MemberID {
			others.Go(func() { _, _ = s.Member(m.GetId()).Link(ctx, &coordpb.LinkRequest{Index: index}) }) // an unreachable member: see above
		}
	}
	others.Wait()
	return response, nil
}

func (s *Services) AuthEnable(ctx context.Context, r *pb.AuthEnableRequest) (*pb.AuthEnableResponse, error) {
	return changeUsers[*pb.AuthEnableResponse](ctx, s, r)
}

func (s *Services) AuthDisable(ctx context.Context, r *pb.AuthDisableRequest) (*pb.AuthDisableResponse, error) {
	return changeUsers[*pb.AuthDisableResponse](ctx, s, r)
}

func (s *Services) UserAdd(ctx context.Context, r *pb.AuthUserAddRequest) (_ *pb.AuthUserAddResponse, err error) {
	r = proto.CloneOf(r)
	if !r.GetOptions().GetNoPassword() {
		if r.HashedPassword, err = s.hashPassword(ctx, r, r.Password); err != nil {
			return nil, err
		}
	}
	r.Password = ""
	return changeUsers[*pb.AuthUserAddResponse](ctx, s, r)
}

func (s *Services) UserChangePassword(ctx context.Context, r *pb.AuthUserChangePasswordRequest) (_ *pb.AuthUserChangePasswordResponse, err error) {
	r = proto.CloneOf(r)
	if r.Password != "" {
		if r.HashedPassword, err = s.hashPassword(ctx, r, r.Password); err != nil {
			return nil, err
		}
	}
	r.Password = ""
	return changeUsers[*pb.AuthUserChangePasswordResponse](ctx, s, r)
}

// hashPassword hashes a password before it is proposed: the salt is random, and the log must not contain passwords.
// Hashing takes much CPU time, so hashPassword first checks that the caller may make the request.
func (s *Services) hashPassword(ctx context.Context, r proto.Message, password string) (string, error) {
	if _, err := s.Prepare(ctx, r, false); err != nil {
		return "", err
	}
	hash, err := s.Passwords.Hash(ctx, password)
	return base64.StdEncoding.EncodeToString(hash), err
}

func (s *Services) UserDelete(ctx context.Context, r *pb.AuthUserDeleteRequest) (*pb.AuthUserDeleteResponse, error) {
	return changeUsers[*pb.AuthUserDeleteResponse](ctx, s, r)
}

func (s *Services) UserGrantRole(ctx context.Context, r *pb.AuthUserGrantRoleRequest) (*pb.AuthUserGrantRoleResponse, error) {
	return changeUsers[*pb.AuthUserGrantRoleResponse](ctx, s, r)
}

func (s *Services) UserRevokeRole(ctx context.Context, r *pb.AuthUserRevokeRoleRequest) (*pb.AuthUserRevokeRoleResponse, error) {
	return changeUsers[*pb.AuthUserRevokeRoleResponse](ctx, s, r)
}

func (s *Services) RoleAdd(ctx context.Context, r *pb.AuthRoleAddRequest) (*pb.AuthRoleAddResponse, error) {
	return changeUsers[*pb.AuthRoleAddResponse](ctx, s, r)
}

func (s *Services) RoleDelete(ctx context.Context, r *pb.AuthRoleDeleteRequest) (*pb.AuthRoleDeleteResponse, error) {
	return changeUsers[*pb.AuthRoleDeleteResponse](ctx, s, r)
}

func (s *Services) RoleGrantPermission(ctx context.Context, r *pb.AuthRoleGrantPermissionRequest) (*pb.AuthRoleGrantPermissionResponse, error) {
	return changeUsers[*pb.AuthRoleGrantPermissionResponse](ctx, s, r)
}

func (s *Services) RoleRevokePermission(ctx context.Context, r *pb.AuthRoleRevokePermissionRequest) (*pb.AuthRoleRevokePermissionResponse, error) {
	return changeUsers[*pb.AuthRoleRevokePermissionResponse](ctx, s, r)
}

// AuthStatus answers every caller without a token. A token must be valid.
func (s *Services) AuthStatus(ctx context.Context, r *pb.AuthStatusRequest) (*pb.AuthStatusResponse, error) {
	table, err := s.Prepare(ctx, r, false)
	return &pb.AuthStatusResponse{
		Header: s.Header(s.Store.Revision()), Enabled: table.Enabled(), AuthRevision: table.Revision(),
	}, err
}

func (s *Services) UserGet(ctx context.Context, r *pb.AuthUserGetRequest) (*pb.AuthUserGetResponse, error) {
	table, err := s.Prepare(ctx, r, false)
	if err != nil {
		return nil, err
	}
	roles, err := table.RolesOf(r.GetName())
	if err != nil {
		return nil, err
	}
	return &pb.AuthUserGetResponse{Header: s.Header(s.Store.Revision()), Roles: roles}, nil
}

func (s *Services) UserList(ctx context.Context, r *pb.AuthUserListRequest) (*pb.AuthUserListResponse, error) {
	table, err := s.Prepare(ctx, r, false)
	return &pb.AuthUserListResponse{Header: s.Header(s.Store.Revision()), Users: table.Users()}, err
}

func (s *Services) RoleGet(ctx context.Context, r *pb.AuthRoleGetRequest) (*pb.AuthRoleGetResponse, error) {
	table, err := s.Prepare(ctx, r, false)
	if err != nil {
		return nil, err
	}
	permissions, err := table.Permissions(r.GetRole())
	if err != nil {
		return nil, err
	}
	return &pb.AuthRoleGetResponse{Header: s.Header(s.Store.Revision()), Perm: permissions}, nil
}

func (s *Services) RoleList(ctx context.Context, r *pb.AuthRoleListRequest) (*pb.AuthRoleListResponse, error) {
	table, err := s.Prepare(ctx, r, false)
	return &pb.AuthRoleListResponse{Header: s.Header(s.Store.Revision()), Roles: table.Roles()}, err
}
