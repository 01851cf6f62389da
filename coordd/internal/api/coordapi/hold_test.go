package coordapi

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

// TestCoordRefusesBadRequests checks that invalid requests get a clear error and store nothing.
func TestCoordRefusesBadRequests(t *testing.T) {
	r := newHarness(t, nil)
	long := strings.Repeat("n", recipes.MaxNameBytes+1)
	mangled := "f1:00000000000000cd:0:x:7::/coordd/locks/l:q/w/" + strings.Repeat("0", 31) + "g"
	elsewhere := "f1:00000000000000cd:0:x:7::/elsewhere/l:q/w/" + strings.Repeat("0", 32)
	digest := "f1:00000000000000cd:0:x:7::~" + strings.Repeat("A", 43) + ":q/w/" + strings.Repeat("0", 32)
	lock := "f1:00000000000000cd:0:x:7::/coordd/locks/l:q/w/" + strings.Repeat("0", 32)
	acquire := func(request *coordv1.LockRequest) func(context.Context) error {
		return func(ctx context.Context) error { return r.Acquire(t, ctx, request).Ended() }
	}
	semaphore := func(request *coordv1.SemaphoreRequest) func(context.Context) error {
		return func(ctx context.Context) error {
			s, err := coordv1.NewSemaphoresClient(r.Conn).Acquire(ctx, request)
			if err != nil {
				return err
			}
			return apitest.Acquisition{T: t, ServerStreamingClient: s}.Ended()
		}
	}
	verify := func(token, name string) func(context.Context) error {
		return func(ctx context.Context) error {
			_, err := coordv1.NewHoldsClient(r.Conn).Verify(ctx, &coordv1.VerifyRequest{Token: token, Name: name})
			return err
		}
	}
	before := r.Store.Revision()
	for what, c := range map[string]struct {
		call func(context.Context) error
		want codes.Code
	}{
		"no name":                            {acquire(&coordv1.LockRequest{}), codes.InvalidArgument},
		"a name that is too long":            {acquire(&coordv1.LockRequest{Name: long}), codes.InvalidArgument},
		"a negative TTL":                     {acquire(&coordv1.LockRequest{Name: "l", TtlSeconds: -1}), codes.InvalidArgument},
		"a huge TTL":                         {acquire(&coordv1.LockRequest{Name: "l", TtlSeconds: 1 << 62}), codes.InvalidArgument},
		"a long reason":                      {acquire(&coordv1.LockRequest{Name: "l", Reason: long}), codes.InvalidArgument},
		"a long identity":                    {acquire(&coordv1.LockRequest{Name: "l", Identity: long}), codes.InvalidArgument},
		"an invalid attempt":                 {acquire(&coordv1.LockRequest{Name: "l", Attempt: "../x"}), codes.InvalidArgument},
		"a session without an attempt":       {acquire(&coordv1.LockRequest{Name: "l", Session: 7}), codes.InvalidArgument},
		"an unknown session":                 {acquire(&coordv1.LockRequest{Name: "l", Session: 7, Attempt: strings.Repeat("0", 32)}), codes.Aborted},
		"a negative weight":                  {semaphore(&coordv1.SemaphoreRequest{Name: "s", Weight: -1}), codes.InvalidArgument},
		"a huge weight":                      {semaphore(&coordv1.SemaphoreRequest{Name: "s", Weight: 1 << 40}), codes.InvalidArgument},
		"a negative limit":                   {semaphore(&coordv1.SemaphoreRequest{Name: "s", Limit: -1}), codes.InvalidArgument},
		"a malformed token":                  {verify("f1:"+mangled, ""), codes.InvalidArgument},
		"a token with a malformed key":       {verify(mangled, ""), codes.InvalidArgument},
		"a token with an unknown key prefix": {verify(elsewhere, ""), codes.InvalidArgument},
		"a token that needs a name":          {verify(digest, ""), codes.InvalidArgument},
		"a token of another name":            {verify(lock, "other"), codes.InvalidArgument},
		"a token that was never granted":     {verify(lock, "l"), codes.OK},
		"the limit of a semaphore without a limit": {func(ctx context.Context) error {
			_, err := coordv1.NewSemaphoresClient(r.Conn).GetLimit(ctx, &coordv1.GetLimitRequest{Name: "s"})
			return err
		}, codes.FailedPrecondition},
		"a limit that is out of range": {func(ctx context.Context) error {
			_, err := coordv1.NewSemaphoresClient(r.Conn).SetLimit(ctx, &coordv1.SetLimitRequest{Name: "s", Limit: -1})
			return err
		}, codes.InvalidArgument},
		"a turn without a transaction": {func(ctx context.Context) error {
			_, err := coordv1.NewTurnsClient(r.Conn).Enter(ctx, &coordv1.EnterRequest{Queue: []byte("q/"), Key: []byte("q/a")})
			return err
		}, codes.InvalidArgument},
		"a turn without a queue": {func(ctx context.Context) error {
			_, err := coordv1.NewTurnsClient(r.Conn).Enter(ctx, &coordv1.EnterRequest{Txn: &pb.TxnRequest{}, Key: []byte("q/a")})
			return err
		}, codes.InvalidArgument},
		"a proclamation with a lock's token": {func(ctx context.Context) error {
			_, err := coordv1.NewElectionsClient(r.Conn).Proclaim(ctx, &coordv1.ProclaimRequest{Token: lock})
			return err
		}, codes.InvalidArgument},
		"the leader of an election without a name": {func(ctx context.Context) error {
			_, err := coordv1.NewElectionsClient(r.Conn).GetLeader(ctx, &coordv1.GetLeaderRequest{})
			return err
		}, codes.InvalidArgument},
		"abandoning without a session": {func(ctx context.Context) error {
			_, err := coordv1.NewHoldsClient(r.Conn).Abandon(ctx, &coordv1.AbandonRequest{})
			return err
		}, codes.InvalidArgument},
		"abandoning an unknown session": {func(ctx context.Context) error {
			_, err := coordv1.NewHoldsClient(r.Conn).Abandon(ctx, &coordv1.AbandonRequest{Session: 7})
			return err
		}, codes.NotFound},
	} {
		if err := c.call(t.Context()); status.Code(err) != c.want {
			t.Errorf("%s: %v, want %v", what, err, c.want)
		}
	}
	if now := r.Store.Revision(); now != before {
		t.Errorf("the refused requests changed the store: revision %d, was %d", now, before)
	}
	if leases, err := r.Client.Leases(t.Context()); err != nil || len(leases.Leases) != 0 {
		t.Errorf("after refused requests, the leases are %v, %v; want none", leases, err)
	}
}

// TestCoordStandings checks that Verify recognises tokens from before a restore and from another cluster.
func TestCoordStandings(t *testing.T) {
	r := newHarness(t, nil)
	holds := coordv1.NewHoldsClient(r.Conn)
	name := strings.Repeat("long/", 100) // too long for the token, which has a digest instead
	held := r.Acquire(t, t.Context(), &coordv1.LockRequest{Name: name}).Granted()
	token, err := fence.Parse(held.GetToken())
	if err != nil {
		t.Fatal(err)
	}
	standing := func(change func(*fence.Fields)) coordv1.Standing {
		t.Helper()
		fields := token.Fields()
		change(&fields)
		changed, err := fence.New(fields)
		if err != nil {
			t.Fatal(err)
		}
		answer, err := holds.Verify(t.Context(), &coordv1.VerifyRequest{Token: changed.String(), Name: name})
		if err != nil {
			t.Fatal(err)
		}
		return answer.GetStanding()
	}
	r.Acquire(t, t.Context(), &coordv1.LockRequest{Name: name}).Begun()
	r.AwaitQueue(t, strings.TrimSuffix(held.GetKey(), "/"+held.GetAttempt()), 2)
	queue, err := r.Client.Get(t.Context(), recipes.DefaultLockPrefix, clientv3.WithLastCreate()...)
	if err != nil {
		t.Fatal(err)
	}
	for what, c := range map[string]struct {
		change func(*fence.Fields)
		want   coordv1.Standing
	}{
		"the holder's token":         {func(*fence.Fields) {}, coordv1.Standing_STANDING_CURRENT},
		"an older token":             {func(f *fence.Fields) { f.Revision-- }, coordv1.Standing_STANDING_STALE},
		"a token of another cluster": {func(f *fence.Fields) { f.Cluster++ }, coordv1.Standing_STANDING_OTHER_CLUSTER},
		"a token of another epoch":   {func(f *fence.Fields) { f.Epoch++ }, coordv1.Standing_STANDING_OTHER_EPOCH},
		"a waiter's token": {func(f *fence.Fields) {
			f.Revision = queue.Kvs[0].CreateRevision
			f.Key = strings.TrimPrefix(string(queue.Kvs[0].Key), held.GetKey()[:strings.Index(held.GetKey(), "/q/")+1])
		}, coordv1.Standing_STANDING_STALE},
	} {
		if got := standing(c.change); got != c.want {
			t.Errorf("%s: %v, want %v", what, got, c.want)
		}
	}
	if _, err := r.Client.Put(t.Context(), recipes.EpochKey, "7"); err != nil {
		t.Fatal(err)
	}
	if got := standing(func(f *fence.Fields) { f.Epoch = 7 }); got != coordv1.Standing_STANDING_STALE {
		t.Errorf("the holder's token with the epoch after a restore: %v", got)
	}
}

// TestCoordAttemptOfAnotherSession checks that a session cannot continue another session's attempt.
func TestCoordAttemptOfAnotherSession(t *testing.T) {
	r := newHarness(t, nil)
	held := r.Acquire(t, t.Context(), &coordv1.LockRequest{Name: "l"}).Granted()
	err := r.Acquire(t, t.Context(), &coordv1.LockRequest{Name: "l", Attempt: held.GetAttempt(), Try: true}).Ended()
	if status.Code(err) != codes.AlreadyExists {
		t.Errorf("with an attempt of another session: %v, want AlreadyExists", err)
	}
	other := r.Acquire(t, t.Context(), &coordv1.LockRequest{Name: "l", Attempt: held.GetAttempt()})
	other.Begun()
	if err := other.Ended(); status.Code(err) != codes.AlreadyExists {
		t.Errorf("with an attempt of another session: %v, want AlreadyExists", err)
	}
	if leases, err := r.Client.Leases(t.Context()); err != nil || len(leases.Leases) != 1 {
		t.Errorf("the leases are %v, %v; want only the holder's", leases, err)
	}
}

// TestCoordHoldOutlivesItsStream checks that the key and the lease remain when the caller disconnects and when the
// member stops.
func TestCoordHoldOutlivesItsStream(t *testing.T) {
	r := newHarness(t, nil)
	ctx, leave := context.WithCancel(t.Context())
	a := r.Acquire(t, ctx, &coordv1.LockRequest{Name: "l", TtlSeconds: 60})
	held := a.Granted()
	leave()
	_ = a.Ended() // waits for the end, which the test has caused
	again := r.Acquire(t, t.Context(), &coordv1.LockRequest{Name: "l", Session: held.GetSession(), Attempt: held.GetAttempt()})
	if got := again.Granted(); got.GetToken() != held.GetToken() || got.GetSession() != held.GetSession() {
		t.Fatalf("the resumed lock is %v, want %v", got, held)
	}
	waiter := r.Acquire(t, t.Context(), &coordv1.LockRequest{Name: "l", TtlSeconds: 60})
	waiter.Begun()
	r.AwaitQueue(t, "/coordd/locks/l", 2)
	r.server.Stop(time.Minute) // waits for both and for their goroutines
	for _, a := range []apitest.Acquisition{again, waiter} {
		if err := a.Ended(); status.Code(err) != codes.Unavailable {
			t.Errorf("a stream of a stopped member ended with %v, want Unavailable", err)
		}
	}
	if n := len(r.Store.Leases().List()); n != 2 {
		t.Errorf("%d leases, want those of the holder and the waiter", n)
	}
}

// TestCoordRenewsTheSession checks that even a session with a short TTL is renewed while its stream is open, and that
// the caller is told.
func TestCoordRenewsTheSession(t *testing.T) {
	synctest.Test(t, testCoordRenewsTheSession)
}

func testCoordRenewsTheSession(t *testing.T) {
	r := newBubbleHarness(t, nil)
	a := r.Acquire(t, t.Context(), &coordv1.LockRequest{Name: "l", TtlSeconds: 2})
	held := a.Granted()
	for range 6 { // one and a half TTLs
		e, err := a.Recv()
		if err != nil || e.GetRenewed().GetValidForMs() == 0 {
			t.Fatalf("the stream returned %v, %v; want a renewal", e, err)
		}
	}
	if _, err := r.Client.Revoke(t.Context(), clientv3.LeaseID(held.GetSession())); err != nil {
		t.Fatal(err)
	}
	if err := a.Ended(); status.Code(err) != codes.Aborted {
		t.Errorf("after the lease was revoked, the stream ended with %v, want Aborted", err)
	}
}

// TestCoordReportsReleaseRequests checks that holders learn of a request to release, and may ignore it.
func TestCoordReportsReleaseRequests(t *testing.T) {
	r := newHarness(t, nil)
	a := r.Acquire(t, t.Context(), &coordv1.LockRequest{Name: "l"})
	held := a.Granted()
	if _, err := r.Client.Put(t.Context(), held.GetKey()+"/a", `{"host":"h","identity":"i","reason":"r"}`); err != nil {
		t.Fatal(err)
	}
	e, err := a.Next()
	if by := e.GetReleaseAsked(); err != nil || by.GetHost() != "h" || by.GetIdentity() != "i" || by.GetReason() != "r" {
		t.Fatalf("the stream returned %v, %v; want the request to release", e, err)
	}
	if _, err := coordv1.NewHoldsClient(r.Conn).Release(t.Context(), &coordv1.ReleaseRequest{Token: held.GetToken()}); err != nil {
		t.Fatal(err)
	}
	if err := a.Ended(); !errors.Is(err, io.EOF) {
		t.Errorf("after the release, the stream ended with %v, want EOF", err)
	}
	if leases, err := r.Client.Leases(t.Context()); err != nil || len(leases.Leases) != 0 {
		t.Errorf("after the release, the leases are %v, %v; want none", leases, err)
	}
}

// TestCoordPermissions checks that a call always has exactly the permissions of its caller.
func TestCoordPermissions(t *testing.T) {
	synctest.Test(t, testCoordPermissions)
}

func testCoordPermissions(t *testing.T) {
	r := newBubbleHarness(t, nil)
	r.EnableAuth(t)
	root, alice := r.WithAlice(t)
	grant := func(from, to string, kind clientv3.PermissionType) {
		t.Helper()
		if _, err := r.Client.RoleGrantPermission(root, "role", from, to, kind); err != nil {
			t.Fatal(err)
		}
		root, alice = r.Login(t, "root", "r"), r.Login(t, "alice", "a")
	}
	refused := func(ctx context.Context, name string, want codes.Code) {
		t.Helper()
		if err := r.Acquire(t, ctx, &coordv1.LockRequest{Name: name, Try: true}).Ended(); status.Code(err) != want {
			t.Errorf("lock %s: %v, want %v", name, err, want)
		}
	}
	grant("/coordd/locks/a/", "/coordd/locks/a0", clientv3.PermissionType(clientv3.PermReadWrite))
	refused(t.Context(), "a", codes.InvalidArgument) // etcd's error for a missing user
	refused(alice, "a", codes.PermissionDenied)      // refused for the epoch key
	grant(recipes.EpochKey, "", clientv3.PermissionType(clientv3.PermRead))
	refused(alice, "b", codes.PermissionDenied)
	a := r.Acquire(t, alice, &coordv1.LockRequest{Name: "a", TtlSeconds: 2})
	held := a.Granted()
	for range 4 {
		if e, err := a.Recv(); err != nil || e.GetRenewed() == nil {
			t.Fatalf("the stream returned %v, %v; want a renewal", e, err)
		}
	}
	holds := coordv1.NewHoldsClient(r.Conn)
	if _, err := holds.Release(t.Context(), &coordv1.ReleaseRequest{Token: held.GetToken()}); err == nil {
		t.Error("Release succeeded without a user")
	}
	if got, err := holds.Release(alice, &coordv1.ReleaseRequest{Token: held.GetToken()}); err != nil || !got.GetReleased() {
		t.Errorf("Release returned %v, %v", got, err)
	}
	if err := a.Ended(); !errors.Is(err, io.EOF) {
		t.Errorf("after the release, the stream ended with %v, want EOF", err)
	}
}

// TestCoordServesManyWaiters checks that many waiters get a lock in the order of their keys.
func TestCoordServesManyWaiters(t *testing.T) {
	const waiters = 100
	r := newHarness(t, nil)
	first := r.Acquire(t, t.Context(), &coordv1.LockRequest{Name: "l"}).Granted()
	granted, failed := make(chan *coordv1.Granted, waiters), make(chan error, waiters)
	for range waiters {
		a := r.Acquire(t, t.Context(), &coordv1.LockRequest{Name: "l", TtlSeconds: 60})
		go func() {
			for {
				e, err := a.Recv()
				if err != nil {
					failed <- err
					return
				}
				if g := e.GetGranted(); g != nil {
					granted <- g
					return
				}
			}
		}()
	}
	r.AwaitQueue(t, "/coordd/locks/l/q", waiters+1)
	holds := coordv1.NewHoldsClient(r.Conn)
	for last := first; ; {
		if got, err := holds.Release(t.Context(), &coordv1.ReleaseRequest{Token: last.GetToken()}); err != nil || !got.GetReleased() {
			t.Fatalf("Release returned %v, %v", got, err)
		}
		if r.queue(t) == 0 {
			return
		}
		var next *coordv1.Granted
		select {
		case next = <-granted:
		case err := <-failed:
			t.Fatalf("a waiter has failed: %v", err)
		}
		if next.GetCreateRevision() <= last.GetCreateRevision() {
			t.Fatalf("the lock went to revision %d after revision %d", next.GetCreateRevision(), last.GetCreateRevision())
		}
		last = next
	}
}

// queue returns how many clients hold or wait for the lock l.
func (r *harness) queue(t *testing.T) int64 {
	t.Helper()
	got, err := r.Client.Get(t.Context(), "/coordd/locks/l/q/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		t.Fatal(err)
	}
	return got.Count
}

// TestCoordBoundsItsStreams checks that a member refuses a stream of a client that has taken all, and that another
// client still gets its lock.
func TestCoordBoundsItsStreams(t *testing.T) {
	r := newHarness(t, func(c *rpc.Config) { c.Limits.Acquisitions.Total = 8 })
	r.server.Limits.Acquisitions.Acquire("local", 8)
	if err := r.Acquire(t, t.Context(), &coordv1.LockRequest{Name: "l"}).Ended(); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("a stream above the limit ended with %v, want ResourceExhausted", err)
	}
	r.server.Limits.Acquisitions.Release("local", 8)
	r.server.Limits.Acquisitions.Acquire("user alice", 8)
	r.Acquire(t, t.Context(), &coordv1.LockRequest{Name: "l"}).Granted()
}
