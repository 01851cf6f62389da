//go:build long

package conformance

import (
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// TestRequestsThatCrashEtcd sends coordd the requests that make etcd 3.7.3 panic. coordd must refuse them, store nothing and
// continue to serve.
func TestRequestsThatCrashEtcd(t *testing.T) {
	r := newFixture(t, startServers(t, harness.Coordd, &group{noUsers: true}), nil)
	for what, ask := range map[string]func() error{
		"an unknown action on alarms": func() error {
			_, err := r.Alarm(r.ctx, &pb.AlarmRequest{Action: 9, MemberID: 5, Alarm: pb.AlarmType_NOSPACE})
			return err
		},
		"a role's name that is too long for a bbolt key": func() error {
			_, err := r.RoleAdd(r.ctx, &pb.AuthRoleAddRequest{Name: string(make([]byte, 64<<10))})
			return err
		},
		"a user's name that is too long for a bbolt key": func() error {
			_, err := r.UserAdd(r.ctx, &pb.AuthUserAddRequest{Name: string(make([]byte, 64<<10)), Password: "p"})
			return err
		},
	} {
		if err := ask(); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s: %v, want InvalidArgument", what, err)
		}
	}
	alarms, err := r.Alarm(r.ctx, &pb.AlarmRequest{})
	if err != nil || len(alarms.Alarms) > 0 {
		t.Errorf("refused requests left the alarms %v, %v", alarms, err)
	}
	roles, err := r.RoleList(r.ctx, &pb.AuthRoleListRequest{})
	if err != nil || len(roles.Roles) > 0 {
		t.Errorf("refused requests left the roles %v, %v", roles, err)
	}
	users, err := r.UserList(r.ctx, &pb.AuthUserListRequest{})
	if err != nil || len(users.Users) > 0 {
		t.Errorf("refused requests left the users %v, %v", users, err)
	}
	r.put("alive", "yes")
}
