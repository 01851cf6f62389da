//go:build long

package authz

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/harness"
)

// state is the part of the cluster's state that no refused request may change. Each change of users, roles and
// permissions raises users.
type state struct {
	revision, compacted int64
	leases              string
	members             string
	alarms              string
	users               uint64
	usersOn             bool
}

// look reads the state from the leader.
func (r *fixture) look(t *testing.T) (s state) {
	t.Helper()
	ctx := harness.WithTimeout(t, waitTimeout)
	fail := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	auth, err := r.admin.AuthStatus(ctx)
	fail(err)
	s.users, s.usersOn = auth.AuthRevision, auth.Enabled
	hash, err := r.admin.HashKV(ctx, r.leader.ClientURL, 0)
	fail(err)
	s.revision, s.compacted = hash.Header.Revision, hash.CompactRevision
	leases, err := r.admin.Leases(ctx)
	fail(err)
	s.leases = list(leases.Leases)
	members, err := r.admin.MemberList(ctx)
	fail(err)
	s.members = list(members.Members)
	alarms, err := r.admin.AlarmList(ctx)
	fail(err)
	s.alarms = list(alarms.Alarms)
	return s
}

// wantUnchanged fails the test if the state has changed.
func (r *fixture) wantUnchanged(t *testing.T, by string) {
	t.Helper()
	if diff := cmp.Diff(r.state, r.look(t), cmp.AllowUnexported(state{})); diff != "" {
		t.Errorf("%s changed the state (-before +after):\n%s", by, diff)
	}
}

// list formats items in sorted order.
func list[T any](things []T) string {
	var lines []string
	for _, thing := range things {
		lines = append(lines, fmt.Sprint(thing))
	}
	slices.Sort(lines)
	return strings.Join(lines, ", ")
}

// mend reverts effects of permitted requests that would change later answers or end by themselves.
func (r *fixture) mend(t *testing.T) {
	t.Helper()
	ctx := harness.WithTimeout(t, waitTimeout)
	now := r.look(t)
	if now == r.state {
		return
	}
	if !now.usersOn {
		if _, err := r.admin.AuthEnable(ctx); err != nil {
			t.Fatal(err)
		}
		r.logIn(t)
	}
	if now.alarms != "" {
		if _, err := r.admin.AlarmDisarm(ctx, &clientv3.AlarmMember{}); err != nil {
			t.Fatal(err)
		}
	}
	if now.leases != r.state.leases {
		leases, err := r.admin.Leases(ctx)
		if err != nil {
			t.Fatal(err)
		}
		for _, l := range leases.Leases {
			if !strings.Contains(r.state.leases, fmt.Sprint(l)) {
				if _, err := r.admin.Revoke(ctx, l.ID); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	r.state = r.look(t)
}
