package rpc

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/coordd/internal/api/keysv2"
	"github.com/coordd/coordd/locksmith/fleetlock"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/v3electionpb"
	"github.com/coordd/coordd/proto/v3lockpb"
)

// writes returns a request for each method that changes keys, leases, alarms or users. The caller holds a lock and leads.
func writes(lock, leader *coordv1.Granted) map[string]proto.Message {
	session := fmt.Sprintf("%016x-%d", lock.Session, ^uint64(0)) // the complement of epoch 0
	return map[string]proto.Message{
		pb.KV_Put_FullMethodName:                      &pb.PutRequest{Key: []byte("k")},
		pb.KV_DeleteRange_FullMethodName:              &pb.DeleteRangeRequest{Key: []byte("k")},
		pb.KV_Txn_FullMethodName:                      txnOf(&pb.PutRequest{Key: []byte("k")}),
		pb.KV_Compact_FullMethodName:                  &pb.CompactionRequest{Revision: 1},
		pb.Lease_LeaseGrant_FullMethodName:            &pb.LeaseGrantRequest{TTL: 60},
		pb.Lease_LeaseRevoke_FullMethodName:           &pb.LeaseRevokeRequest{ID: 1},
		pb.Maintenance_Alarm_FullMethodName:           &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE},
		pb.Auth_AuthEnable_FullMethodName:             &pb.AuthEnableRequest{},
		pb.Auth_AuthDisable_FullMethodName:            &pb.AuthDisableRequest{},
		pb.Auth_UserAdd_FullMethodName:                &pb.AuthUserAddRequest{Name: "u", Password: "p"},
		pb.Auth_UserDelete_FullMethodName:             &pb.AuthUserDeleteRequest{Name: "u"},
		pb.Auth_UserChangePassword_FullMethodName:     &pb.AuthUserChangePasswordRequest{Name: "u", Password: "p"},
		pb.Auth_UserGrantRole_FullMethodName:          &pb.AuthUserGrantRoleRequest{User: "u", Role: "r"},
		pb.Auth_UserRevokeRole_FullMethodName:         &pb.AuthUserRevokeRoleRequest{Name: "u", Role: "r"},
		pb.Auth_RoleAdd_FullMethodName:                &pb.AuthRoleAddRequest{Name: "r"},
		pb.Auth_RoleDelete_FullMethodName:             &pb.AuthRoleDeleteRequest{Role: "r"},
		pb.Auth_RoleGrantPermission_FullMethodName:    &pb.AuthRoleGrantPermissionRequest{Name: "r"},
		pb.Auth_RoleRevokePermission_FullMethodName:   &pb.AuthRoleRevokePermissionRequest{Role: "r"},
		v3lockpb.Lock_Lock_FullMethodName:             &v3lockpb.LockRequest{Name: []byte("l")},
		v3lockpb.Lock_Unlock_FullMethodName:           &v3lockpb.UnlockRequest{Key: []byte("l/1")},
		v3electionpb.Election_Campaign_FullMethodName: &v3electionpb.CampaignRequest{Name: []byte("e")},
		v3electionpb.Election_Proclaim_FullMethodName: &v3electionpb.ProclaimRequest{Leader: &v3electionpb.LeaderKey{Name: []byte("e"), Key: []byte("e/1")}},
		v3electionpb.Election_Resign_FullMethodName:   &v3electionpb.ResignRequest{Leader: &v3electionpb.LeaderKey{Name: []byte("e"), Key: []byte("e/1")}},
		coordv1.Locks_Acquire_FullMethodName:          &coordv1.LockRequest{Name: "l"},
		coordv1.Semaphores_Acquire_FullMethodName:     &coordv1.SemaphoreRequest{Name: "s"},
		coordv1.Semaphores_SetLimit_FullMethodName:    &coordv1.SetLimitRequest{Name: "s", Limit: 2},
		coordv1.Elections_Campaign_FullMethodName:     &coordv1.CampaignRequest{Name: "e"},
		coordv1.Barriers_Hold_FullMethodName:          &coordv1.HoldBarrierRequest{Name: "b"},
		coordv1.Barriers_Release_FullMethodName:       &coordv1.ReleaseBarrierRequest{Name: "b"},
		coordv1.Turns_Enter_FullMethodName:            &coordv1.EnterRequest{Queue: []byte("q"), Key: []byte("q/1"), Txn: txnOf(&pb.PutRequest{Key: []byte("k")})},
		coordv1.Holds_Release_FullMethodName:          &coordv1.ReleaseRequest{Token: lock.Token, Name: "held"},
		coordv1.Holds_AskToRelease_FullMethodName:     &coordv1.AskToReleaseRequest{Token: lock.Token, Name: "held"},
		coordv1.Holds_Abandon_FullMethodName:          &coordv1.AbandonRequest{Session: lock.Session},
		coordv1.Places_Break_FullMethodName:           &coordv1.BreakRequest{Key: []byte(lock.Key), CreateRevision: lock.CreateRevision, Reason: "test"},
		coordv1.Recovery_Restore_FullMethodName:       &coordv1.RestoreRequest{Values: []*coordv1.RestoreValue{{Key: []byte("k")}}},
		coordv1.Space_Limit_FullMethodName:            &coordv1.LimitRequest{Prefix: []byte("k"), MaxKeys: new(int64(9))},
		coordv1.Elections_Proclaim_FullMethodName:     &coordv1.ProclaimRequest{Token: leader.Token, Name: "led"},
		coordv1.Sessions_Open_FullMethodName:          &coordv1.OpenSessionRequest{},
		coordv1.Sessions_Close_FullMethodName:         &coordv1.CloseSessionRequest{Session: session},
		coordv1.Sessions_Acquire_FullMethodName:       &coordv1.AcquireRequest{Session: session, Attempt: "1", Name: &coordv1.AcquireRequest_Lock{Lock: "l"}},
		coordv1.Sessions_Release_FullMethodName:       &coordv1.ReleaseAttemptRequest{Session: session, Attempt: "1", Name: &coordv1.ReleaseAttemptRequest_Lock{Lock: "l"}},
		coordv1.Sessions_BeginRun_FullMethodName:      run(lock),
		coordv1.Sessions_FinishRun_FullMethodName:     run(lock),
	}
}

func run(lock *coordv1.Granted) *coordv1.RunRequest {
	return &coordv1.RunRequest{Token: lock.Token, Scheduled: "2026-01-31T03:00:00Z"}
}

func txnOf(r *pb.PutRequest) *pb.TxnRequest {
	return &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: r}}}}
}

// others are the methods without such changes, Transfer, which needs two candidates, and Fallbacks, which needs users: see
// fallback_test.go. Changes of members have rules of their own: see reconfigure.go.
var others = strings.Fields(`
	/etcdserverpb.KV/Range /etcdserverpb.KV/RangeStream /etcdserverpb.Watch/Watch
	/etcdserverpb.Lease/LeaseKeepAlive /etcdserverpb.Lease/LeaseTimeToLive /etcdserverpb.Lease/LeaseLeases
	/etcdserverpb.Auth/AuthStatus /etcdserverpb.Auth/Authenticate
	/etcdserverpb.Auth/UserGet /etcdserverpb.Auth/UserList /etcdserverpb.Auth/RoleGet /etcdserverpb.Auth/RoleList
	/etcdserverpb.Cluster/MemberList /etcdserverpb.Cluster/MemberAdd /etcdserverpb.Cluster/MemberRemove
	/etcdserverpb.Cluster/MemberUpdate /etcdserverpb.Cluster/MemberPromote
	/etcdserverpb.Maintenance/Status /etcdserverpb.Maintenance/Defragment /etcdserverpb.Maintenance/MoveLeader
	/etcdserverpb.Maintenance/Hash /etcdserverpb.Maintenance/HashKV /etcdserverpb.Maintenance/Snapshot /etcdserverpb.Maintenance/Downgrade
	/v3electionpb.Election/Leader /v3electionpb.Election/Observe
	/coord.v1.Locks/List /coord.v1.Semaphores/List /coord.v1.Semaphores/GetLimit
	/coord.v1.Elections/List /coord.v1.Elections/GetLeader /coord.v1.Elections/Observe /coord.v1.Elections/Transfer
	/coord.v1.Barriers/Wait /coord.v1.Holds/Verify /coord.v1.Sessions/Renew /coord.v1.Places/Observe /coord.v1.Space/GetUsage /coord.v1.Jobs/List
	/coord.v1.Members/Observe /coord.v1.Members/Defragment /coord.v1.Members/MoveLeader /coord.v1.Freshness/Confirm
	/coord.v1.Voters/Keep /coord.v1.Voters/Plan /coord.v1.Retention/Get /coord.v1.Retention/Set /coord.v1.Users/GetLogin
	/coord.v1.History/Changes /coord.v1.History/Moment /coord.v1.History/Follow /coord.v1.Recovery/ReportBackup /coord.v1.Fallbacks/Commit
	/grpc.health.v1.Health/Check /grpc.health.v1.Health/List /grpc.health.v1.Health/Watch
`)

func notEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// TestEveryDoorHasAllChecks adds a check that refuses each write, and sends writes by every way into the member. A way
// beside the checks would make the write succeed.
func TestEveryDoorHasAllChecks(t *testing.T) {
	synctest.Test(t, testEveryDoorHasAllChecks)
}

func testEveryDoorHasAllChecks(t *testing.T) {
	r := newBubbleHarness(t, nil)
	if _, err := coordv1.NewBarriersClient(r.Conn).Hold(t.Context(), &coordv1.HoldBarrierRequest{Name: "b"}); err != nil {
		t.Fatal(err)
	}
	lock := r.Acquire(t, t.Context(), &coordv1.LockRequest{Name: "held"}).Granted()
	if _, err := coordv1.NewSessionsClient(r.Conn).BeginRun(t.Context(), run(lock)); err != nil {
		t.Fatal(err)
	}
	campaign, err := coordv1.NewElectionsClient(r.Conn).Campaign(t.Context(), &coordv1.CampaignRequest{Name: "led"})
	if err != nil {
		t.Fatal(err)
	}
	writes := writes(lock, apitest.Acquisition{T: t, ServerStreamingClient: campaign}.Granted())
	var refused, waited atomic.Int64
	refusal := errors.New("refused by the new check")
	r.server.checks = append(r.server.checks, func(_ *Server, o *operation) (func() error, error) {
		if o.reads {
			return nil, nil
		}
		if waited.CompareAndSwap(0, 1) { // the first operation after a reset must wait
			return func() error { return nil }, nil
		}
		refused.Add(1)
		return nil, refusal
	})
	r.changed()
	for name := range r.server.methods {
		if writes[name] == nil && !slices.Contains(others, name) {
			t.Errorf("%s: add it to writes, or to others if it writes nothing through the checks", name)
		}
	}
	gateway := NewGateway(r.server)
	v2 := keysv2.New(keysv2.Config{
		Conn: r.server.Conn(), Node: r.Node, Store: r.Store, MemberID: apitest.MemberID, MaxRequestBytes: 1 << 20, RequestTimeout: time.Minute,
		Now: time.Now, Permitted: r.server.Permitted, LogIn: r.server.LogIn, Reserve: func(http.ResponseWriter, int) error { return nil },
	})
	reboots, err := fleetlock.New(fleetlock.Config{Client: r.server.InProcess("", false)})
	if err != nil {
		t.Fatal(err)
	}
	ask := func(h http.Handler, method, path, body string, header ...string) func() error {
		return func() error {
			request := httptest.NewRequest(method, path, strings.NewReader(body)).WithContext(t.Context())
			for i := 0; i < len(header); i += 2 {
				request.Header.Set(header[i], header[i+1])
			}
			answer := httptest.NewRecorder()
			if h.ServeHTTP(answer, request); answer.Code < 300 {
				return nil
			}
			return errors.New(answer.Body.String())
		}
	}
	doors := map[string]func() error{
		"a client in this process": func() error { _, err := r.server.InProcess("", false).Put(t.Context(), "k", ""); return err },
		"the JSON gateway":         ask(gateway, http.MethodPost, "/v3/kv/put", `{"key": "aw=="}`),
		"the v2 API":               ask(v2, http.MethodPut, "/v2/keys/k", "value=1", "Content-Type", "application/x-www-form-urlencoded"),
		"FleetLock": ask(reboots, http.MethodPost, "/v1/pre-reboot", `{"client_params": {"id": "a", "group": "default"}}`,
			"fleet-lock-protocol", "true"),
	}
	for name, request := range writes {
		doors[name] = func() error {
			s, err := r.Conn.NewStream(t.Context(), &grpc.StreamDesc{ServerStreams: true}, name)
			if err == nil {
				err = s.SendMsg(request)
			}
			for err == nil {
				err = s.RecvMsg(new(emptypb.Empty))
			}
			return notEOF(err)
		}
	}
	for name, door := range doors {
		for _, waits := range []int64{0, 1} {
			before, revision := refused.Load(), r.Store.Revision()
			waited.Store(waits)
			err := door()
			if err == nil || refused.Load() == before || r.Store.Revision() != revision {
				t.Errorf("%s: the write returned %v, and the check refused %d operations", name, err, refused.Load()-before)
			}
		}
	}
}

// TestUsersChangeDuringACall changes users after a call has passed the checks. Then the newest users must decide: the call
// fails if its caller lost the permission, and succeeds otherwise.
func TestUsersChangeDuringACall(t *testing.T) {
	r := newAuthHarness(t, nil)
	root, alice := r.WithAlice(t)
	var change atomic.Pointer[func() error] // to be made once, after the checks
	r.server.checks = append(r.server.checks, func(*Server, *operation) (func() error, error) {
		if change := change.Swap(nil); change != nil {
			return nil, (*change)()
		}
		return nil, nil
	})
	r.changed()
	kv := pb.NewKVClient(r.Conn)
	put := func() error { _, err := kv.Put(alice, &pb.PutRequest{Key: []byte("mine/a")}); return err }
	get := func() error { _, err := kv.Range(alice, &pb.RangeRequest{Key: []byte("mine/a")}); return err }
	other := func() error { _, err := r.Client.RoleAdd(root, rand.Text()); return err }
	revoke := func() error { _, err := r.Client.UserRevokeRole(root, "alice", "role"); return err }
	for _, c := range []struct {
		name         string
		call, change func() error
		want         error
	}{
		{"a put, another role", put, other, nil},
		{"a read, another role", get, other, nil},
		{"a put, alice's role", put, revoke, rpctypes.ErrPermissionDenied},
		{"a read, alice's role", get, revoke, rpctypes.ErrPermissionDenied},
	} {
		_, _ = r.Client.UserGrantRole(root, "alice", "role") // fails unless an earlier case has revoked it
		revision := r.Store.Revision()
		change.Store(&c.change)
		if err := c.call(); !errors.Is(rpctypes.Error(err), c.want) || change.Load() != nil {
			t.Errorf("%s: the call returned %v, want %v", c.name, err, c.want)
		}
		if c.want != nil && r.Store.Revision() != revision {
			t.Errorf("%s: the refused call changed the store", c.name)
		}
	}
}
