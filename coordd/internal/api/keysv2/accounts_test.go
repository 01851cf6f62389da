package keysv2

import (
	"context"
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
)

// losingAuth creates users and roles, but then loses its leader. It counts what exists.
type losingAuth struct {
	pb.AuthClient
	users, roles int
}

func (a *losingAuth) RoleList(context.Context, *pb.AuthRoleListRequest, ...grpc.CallOption) (*pb.AuthRoleListResponse, error) {
	return &pb.AuthRoleListResponse{Roles: []string{"app"}}, nil
}

func (a *losingAuth) UserAdd(context.Context, *pb.AuthUserAddRequest, ...grpc.CallOption) (*pb.AuthUserAddResponse, error) {
	a.users++
	return nil, nil
}

func (a *losingAuth) UserGrantRole(context.Context, *pb.AuthUserGrantRoleRequest, ...grpc.CallOption) (*pb.AuthUserGrantRoleResponse, error) {
	return nil, rpctypes.ErrGRPCNoLeader
}

func (a *losingAuth) UserDelete(ctx context.Context, _ *pb.AuthUserDeleteRequest, _ ...grpc.CallOption) (*pb.AuthUserDeleteResponse, error) {
	if ctx.Err() == nil {
		a.users--
	}
	return nil, ctx.Err()
}

func (a *losingAuth) RoleAdd(context.Context, *pb.AuthRoleAddRequest, ...grpc.CallOption) (*pb.AuthRoleAddResponse, error) {
	a.roles++
	return nil, nil
}

func (a *losingAuth) RoleGrantPermission(context.Context, *pb.AuthRoleGrantPermissionRequest, ...grpc.CallOption) (*pb.AuthRoleGrantPermissionResponse, error) {
	return nil, rpctypes.ErrGRPCNoLeader
}

func (a *losingAuth) RoleDelete(ctx context.Context, _ *pb.AuthRoleDeleteRequest, _ ...grpc.CallOption) (*pb.AuthRoleDeleteResponse, error) {
	if ctx.Err() == nil {
		a.roles--
	}
	return nil, ctx.Err()
}

// TestFailedCreationIsUndone checks that no user or role remains if one of the requests that create it fails, even if the
// client has gone.
func TestFailedCreationIsUndone(t *testing.T) {
	ctx, leave := context.WithCancel(t.Context())
	leave()
	auth := new(losingAuth)
	h := &Handler{cfg: Config{RequestTimeout: time.Minute}, auth: auth}
	if err := h.addUser(ctx, true, &accountChange{Name: "alice", Password: "x", Roles: []string{"app"}}); !errors.Is(err, rpctypes.ErrGRPCNoLeader) || auth.users != 0 {
		t.Errorf("addUser returned %v and left %d users, want the error and none", err, auth.users)
	}
	in := &roleChange{role: role{Name: "x", Permissions: permissions{patterns{Read: []string{"/x"}}}}}
	if err := h.addRole(ctx, in); !errors.Is(err, rpctypes.ErrGRPCNoLeader) || auth.roles != 0 {
		t.Errorf("addRole returned %v and left %d roles, want the error and none", err, auth.roles)
	}
}
