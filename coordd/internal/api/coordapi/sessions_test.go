package coordapi

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
)

// exclusive has the fields that name something with one holder, for each kind. Its keys are below the path.
var exclusive = []struct{ kind, name, more, path string }{
	{"lock", `"lock": "n"`, ``, "/coordd/locks/n"},
	{"semaphore", `"semaphore": "n"`, `, "limit": 1`, "/coordd/semaphores/n"},
	{"election", `"election": "n"`, `, "value": "v"`, "/coordd/elections/n"},
}

// plain is a client with a session.
type plain struct {
	coordv1.SessionsClient
	t       *testing.T
	ctx     context.Context
	session string
}

func (r *harness) open(t *testing.T, ctx context.Context, ttlSeconds int32) plain {
	t.Helper()
	p := plain{SessionsClient: coordv1.NewSessionsClient(r.Conn), t: t, ctx: ctx}
	opened, err := p.Open(ctx, &coordv1.OpenSessionRequest{TtlSeconds: ttlSeconds})
	if err != nil {
		t.Fatal(err)
	}
	p.session = opened.GetSession()
	return p
}

func (p plain) fill(request proto.Message, attempt any, fields string) {
	if err := protojson.Unmarshal(fmt.Appendf(nil, `{"session": %q, "attempt": "%v", %s}`, p.session, attempt, fields), request); err != nil {
		p.t.Error(err)
	}
}

func (p plain) acquire(attempt any, fields string) (*coordv1.AcquireResponse, error) {
	request := new(coordv1.AcquireRequest)
	p.fill(request, attempt, fields)
	return p.Acquire(p.ctx, request)
}

func (p plain) granted(attempt any, fields string) *coordv1.Granted {
	p.t.Helper()
	got, err := p.acquire(attempt, fields)
	if got.GetGranted().GetToken() == "" {
		p.t.Fatalf("Acquire of %s returned %v, %v; want a grant", fields, got, err)
	}
	return got.GetGranted()
}

func (p plain) waits(attempt any, fields string) {
	p.t.Helper()
	if got, err := p.acquire(attempt, fields+`, "keep_place": true`); !got.GetWaiting() {
		p.t.Fatalf("Acquire of %s returned %v, %v; want waiting", fields, got, err)
	}
}

func (p plain) refused(want codes.Code, attempt any, fields string) {
	p.t.Helper()
	if got, err := p.acquire(attempt, fields); status.Code(err) != want {
		p.t.Fatalf("Acquire of %s returned %v, %v; want %v", fields, got, err, want)
	}
}

func (p plain) release(attempt any, name string) (released bool) {
	p.t.Helper()
	request := new(coordv1.ReleaseAttemptRequest)
	p.fill(request, attempt, name)
	got, err := p.Release(p.ctx, request)
	if err != nil {
		p.t.Fatal(err)
	}
	return got.GetReleased()
}

// heldRevision releases an attempt whose end must be recorded.
func (p plain) heldRevision(attempt any, name string) int64 {
	p.t.Helper()
	request := new(coordv1.ReleaseAttemptRequest)
	p.fill(request, attempt, name)
	got, err := p.Release(p.ctx, request)
	if err != nil || got.HeldRevision == nil {
		p.t.Fatalf("Release of %s returned %v, %v; want held_revision", name, got, err)
	}
	return got.GetHeldRevision()
}

func (p plain) renew(holds ...*coordv1.Granted) (*coordv1.RenewSessionResponse, error) {
	request := &coordv1.RenewSessionRequest{Session: p.session}
	for _, g := range holds {
		request.Holds = append(request.Holds, &coordv1.HeldToken{Token: g.GetToken()})
	}
	return p.Renew(p.ctx, request)
}

// awaitContenders returns when so many hold or wait for what has this path.
func (r *harness) awaitContenders(t *testing.T, path string, want int) {
	t.Helper()
	apitest.Eventually(apitest.Minute(t), t, func() bool {
		got, err := r.Client.Get(t.Context(), path+"/h/", clientv3.WithRange(path+"/q0"), clientv3.WithKeysOnly())
		n := 0
		for i := 0; err == nil && i < len(got.Kvs); i++ {
			if key := string(got.Kvs[i].Key); len(key)-strings.LastIndexByte(key, '/') > 32 {
				n++
			}
		}
		return err == nil && n == want
	})
}

func forEachKind(t *testing.T, test func(t *testing.T, r *harness, name, ask, path string)) {
	for _, c := range exclusive {
		t.Run(c.kind, func(t *testing.T) {
			t.Parallel()
			test(t, newHarness(t, nil), c.name, c.name+c.more, c.path)
		})
	}
}

func TestPlainCallsAreSafeToRepeat(t *testing.T) {
	forEachKind(t, func(t *testing.T, r *harness, name, ask, path string) {
		a, b, c := r.open(t, t.Context(), 600), r.open(t, t.Context(), 600), r.open(t, t.Context(), 600)
		first := a.granted(1, ask)
		b.waits(1, ask)
		revision := r.Store.Revision()
		b.waits(1, ask)
		if again := a.granted(1, ask); !proto.Equal(again, first) || r.Store.Revision() != revision {
			t.Errorf("repetitions wrote %d revisions and granted %v, first %v", r.Store.Revision()-revision, again, first)
		}
		a.refused(codes.AlreadyExists, 2, ask) // attempts of one session exclude each other
		if !a.release(1, name) || a.release(1, name) {
			t.Error("the first release did not report the hold, or the second did")
		}
		if next := b.granted(1, ask+`, "wait_ms": 60000`); next.GetCreateRevision() <= first.GetCreateRevision() {
			t.Errorf("%v was granted after %v", next, first)
		}
		b.release(1, name)

		// Late copies: of an attempt that was released, that was refused, and whose release came first.
		if c.release(1, name) {
			t.Error("an attempt that never began was released")
		}
		a.refused(codes.AlreadyExists, 1, ask)
		a.refused(codes.AlreadyExists, 2, ask+`, "keep_place": true`)
		c.refused(codes.AlreadyExists, 1, ask)
		r.awaitContenders(t, path, 0)
	})
}

func TestEachRepetitionOfAReleaseSaysWhetherTheHoldLasted(t *testing.T) {
	forEachKind(t, func(t *testing.T, r *harness, name, ask, _ string) {
		a, b := r.open(t, t.Context(), 600), r.open(t, t.Context(), 600)
		want := func(p plain, attempt string, revision int64) {
			t.Helper()
			for try := range 2 {
				if got := p.heldRevision(attempt, name); got != revision {
					t.Errorf("%s: try %d has held_revision %d, want %d", attempt, try, got, revision)
				}
			}
		}

		intact := a.granted("intact", ask)
		b.waits("waiting", ask)
		want(b, "waiting", 0)
		want(a, "intact", intact.GetCreateRevision())
		want(a, "unknown", 0)

		byToken := &coordv1.ReleaseRequest{Token: a.granted("by token", ask).GetToken()}
		if _, err := coordv1.NewHoldsClient(r.Conn).Release(t.Context(), byToken); err != nil {
			t.Fatal(err)
		}
		want(a, "by token", 0)

		if _, err := r.Client.Delete(t.Context(), a.granted("deleted", ask).GetKey()); err != nil {
			t.Fatal(err)
		}
		want(a, "deleted", 0)
	})
}

// A deleted key leaves no tombstone, so a late copy of Acquire begins the attempt again. That is another hold.
func TestReleaseTellsAGrantFromALaterOneOfItsAttempt(t *testing.T) {
	r := newHarness(t, nil)
	a, name := r.open(t, t.Context(), 600), `"shared_lock": "n"`
	first := a.granted(1, name)
	if _, err := r.Client.Delete(t.Context(), "/coordd/locks/", clientv3.WithPrefix()); err != nil {
		t.Fatal(err)
	}
	if _, err := r.Client.Delete(t.Context(), "n/", clientv3.WithPrefix()); err != nil {
		t.Fatal(err)
	}

	second := a.granted(1, name)
	if got := a.heldRevision(1, name); got != second.GetCreateRevision() || got == first.GetCreateRevision() {
		t.Errorf("held_revision is %d after the grants %v and %v", got, first, second)
	}
}

func TestPlainCallersThatGiveUpLeaveTheQueue(t *testing.T) {
	forEachKind(t, func(t *testing.T, r *harness, name, ask, path string) {
		holder, caller := r.open(t, t.Context(), 600), r.open(t, t.Context(), 600)
		holder.granted(1, ask+`, "wait_ms": 1`)
		caller.refused(codes.AlreadyExists, "over", ask+`, "wait_ms": 20`)
		r.awaitContenders(t, path, 1)
		hangUp := func(attempt, more string) {
			ctx, cancel := context.WithCancel(t.Context())
			var call sync.WaitGroup
			defer call.Wait()
			defer cancel()
			impatient := caller
			impatient.ctx = ctx
			call.Go(func() { _, _ = impatient.acquire(attempt, ask+`, "wait_ms": 600000`+more) })
			r.awaitContenders(t, path, 2)
		}
		hangUp("gone", ``)
		r.awaitContenders(t, path, 1)
		hangUp("kept", `, "keep_place": true`)
		caller.waits("kept", ask)
		if !caller.release("kept", name) {
			t.Error("Release did not find the waiter")
		}
		r.awaitContenders(t, path, 1)
	})
}

// Copies of one call give up while the holder releases. Whatever the order, all must give the same answer, and it must be true.
func TestCopiesOfACallAgree(t *testing.T) {
	forEachKind(t, func(t *testing.T, r *harness, name, ask, _ string) {
		holder, caller := r.open(t, t.Context(), 600), r.open(t, t.Context(), 600)
		for round := range 30 {
			holder.granted(round, ask)
			var calls sync.WaitGroup
			grants := make([]*coordv1.Granted, 4)
			for i := range grants {
				calls.Go(func() {
					got, err := caller.acquire(round, fmt.Sprintf(`%s, "wait_ms": %d`, ask, round%3+i))
					if grants[i] = got.GetGranted(); err != nil && status.Code(err) != codes.AlreadyExists {
						t.Error(err)
					}
				})
			}
			time.Sleep(time.Duration(round) * 200 * time.Microsecond)
			holder.release(round, name)
			calls.Wait()
			if slices.ContainsFunc(grants, func(g *coordv1.Granted) bool { return g.GetToken() != grants[0].GetToken() }) {
				t.Fatalf("the copies returned %v", grants)
			}
			if held := caller.release(round, name); held != (grants[0] != nil) {
				t.Fatalf("the copies returned %v, but the attempt existed: %t", grants[0], held)
			}
		}
	})
}

// The member renews nothing for a client that is silent, not even while one of its calls waits.
func TestSilentClientLosesItsSession(t *testing.T) {
	synctest.Test(t, testSilentClientLosesItsSession)
}

func testSilentClientLosesItsSession(t *testing.T) {
	r := newBubbleHarness(t, nil)
	frozen, next := r.open(t, t.Context(), 3), r.open(t, t.Context(), 600)
	next.granted("other", `"lock": "other"`)
	if _, err := frozen.acquire(1, `"lock": "l"`); err != nil {
		t.Fatal(err)
	}
	frozen.refused(codes.Aborted, 2, `"lock": "other", "wait_ms": 60000`)
	next.granted(1, `"lock": "l", "wait_ms": 60000`)
	if _, err := frozen.renew(); status.Code(err) != codes.Aborted {
		t.Errorf("Renew returned %v, want Aborted", err)
	}
	for p, want := range map[plain]bool{frozen: false, next: true} {
		if got, err := p.Close(t.Context(), &coordv1.CloseSessionRequest{Session: p.session}); err != nil || got.GetClosed() != want {
			t.Errorf("Close returned %v, %v; want %t", got, err, want)
		}
	}
	r.awaitContenders(t, "/coordd/locks/l", 0)
}

func TestRenewalReportsOnHolds(t *testing.T) {
	r := newHarness(t, nil)
	p := r.open(t, t.Context(), 600)
	kept, asked, broken := p.granted(1, `"shared_lock": "kept"`), p.granted(2, `"election": "asked"`), p.granted(3, `"semaphore": "broken", "limit": 2`)
	deleted, foreign := p.granted(4, `"lock": "deleted"`), r.open(t, t.Context(), 600).granted(1, `"lock": "foreign"`)
	_, errAsk := coordv1.NewHoldsClient(r.Conn).AskToRelease(t.Context(), &coordv1.AskToReleaseRequest{Token: asked.GetToken(), Reason: "deploy"})
	earlier := recipes.Holder{Host: "h", BothLayouts: true} // as a member of an earlier release writes it
	if _, err := r.Client.Put(t.Context(), deleted.GetKey(), earlier.String(), clientv3.WithIgnoreLease()); err != nil {
		t.Fatal(err)
	}
	_, errDelete := r.Client.Delete(t.Context(), "deleted/", clientv3.WithPrefix()) // as etcdctl's users free a lock
	if err := errors.Join(errAsk, errDelete, admin.Break(t.Context(), r.Client, broken.GetKey(), broken.GetCreateRevision(), recipes.Holder{})); err != nil {
		t.Fatal(err)
	}
	got, err := p.renew(kept, asked, broken, deleted, foreign)
	if err != nil || got.GetValidForMs() != 594_000 {
		t.Fatalf("Renew returned %v, %v", got, err)
	}
	if want := []string{broken.GetToken(), deleted.GetToken(), foreign.GetToken()}; !slices.Equal(got.GetLost(), want) {
		t.Errorf("lost are %q, want %q", got.GetLost(), want)
	}
	if a := got.GetReleaseAsked(); len(a) != 1 || a[0].GetToken() != asked.GetToken() || a[0].GetReason() != "deploy" {
		t.Errorf("asked for are %v", a)
	}
	p.refused(codes.AlreadyExists, 3, `"semaphore": "broken"`)
	p.refused(codes.AlreadyExists, 4, `"lock": "deleted"`)
	r.awaitContenders(t, "/coordd/locks/deleted", 0)
}

func TestPlainCallsContendWithRecipes(t *testing.T) {
	r := newHarness(t, nil)
	p := r.open(t, t.Context(), 600)
	session, err := recipes.NewSession(t.Context(), r.Client, &recipes.SessionOptions{TTLSeconds: 600})
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close()
	ofEtcd, err := concurrency.NewSession(r.Client)
	if err != nil {
		t.Fatal(err)
	}
	defer ofEtcd.Close()
	held := p.granted(1, `"shared_lock": "l"`)
	p.granted(2, `"shared_lock": "l"`)
	p.refused(codes.AlreadyExists, 1, `"lock": "l"`) // the same text is another attempt in the other mode
	if _, err := recipes.NewMutex(session, "l", nil).TryLock(t.Context()); !errors.Is(err, recipes.ErrLocked) {
		t.Errorf("TryLock returned %v", err)
	}
	// Somebody deletes one of its two keys. The release must remove the other.
	if _, err := r.Client.Delete(t.Context(), held.GetKey()); err != nil {
		t.Fatal(err)
	}
	if err := concurrency.NewMutex(ofEtcd, "l").TryLock(t.Context()); !errors.Is(err, concurrency.ErrLocked) {
		t.Errorf("etcd's TryLock returned %v", err)
	}
	if p.release(1, `"shared_lock": "l"`) || !p.release(2, `"shared_lock": "l"`) {
		t.Error("Release reported the lost hold, or not the other")
	}
	if err := concurrency.NewMutex(ofEtcd, "l").TryLock(t.Context()); err != nil {
		t.Fatal(err)
	}
	p.refused(codes.AlreadyExists, 3, `"lock": "l", "wait_ms": 10`)
}

func TestLateCampaignKeepsTheProclaimedValue(t *testing.T) {
	r := newHarness(t, nil)
	p, elections := r.open(t, t.Context(), 600), coordv1.NewElectionsClient(r.Conn)
	token := p.granted(1, `"election": "e", "value": "old"`).GetToken()
	if _, err := elections.Proclaim(t.Context(), &coordv1.ProclaimRequest{Token: token, Value: "new"}); err != nil {
		t.Fatal(err)
	}
	p.granted(1, `"election": "e", "value": "old"`)
	if got, err := elections.GetLeader(t.Context(), &coordv1.GetLeaderRequest{Name: "e"}); got.GetLeader().GetValue() != "new" {
		t.Errorf("the leader is %v, %v", got, err)
	}
}

func TestPlainRunOnce(t *testing.T) {
	r := newHarness(t, nil)
	p := r.open(t, t.Context(), 600)
	const due = "2026-01-31T04:00:00+01:00"
	run := &coordv1.RunRequest{Scheduled: due}
	begin := func(attempt int, want bool) {
		t.Helper()
		p.release(attempt-1, `"lock": "job"`)
		run.Token = p.granted(attempt, `"lock": "job"`).GetToken()
		for range 2 {
			if got, err := p.BeginRun(t.Context(), run); err != nil || got.GetDue() != want {
				t.Fatalf("BeginRun returned %v, %v; want %t", got, err, want)
			}
		}
	}
	finish := func(token, scheduled string, want codes.Code) {
		t.Helper()
		if _, err := p.FinishRun(t.Context(), &coordv1.RunRequest{Token: token, Scheduled: scheduled}); status.Code(err) != want {
			t.Fatalf("FinishRun for %s returned %v, want %v", scheduled, err, want)
		}
	}
	begin(1, true)
	interrupted := run.Token
	begin(2, true)
	finish(interrupted, due, codes.Aborted)
	finish(run.Token, "2999-01-01T00:00:00Z", codes.InvalidArgument)
	finish(p.granted("shared", `"shared_lock": "other"`).GetToken(), due, codes.InvalidArgument)
	finish(run.Token, due, codes.OK)
	finish(run.Token, due, codes.OK)
	begin(3, false)
	p.release(3, `"lock": "job"`)

	scheduled, _ := time.Parse(time.RFC3339, due)
	if err := recipes.Run(t.Context(), r.Client, nil, func(ctx context.Context, s *recipes.Session) error {
		_, err := recipes.NewMutex(s, "job", nil).RunOnce(ctx, scheduled, func(context.Context, *recipes.Hold) error { return errors.New("it ran again") })
		return err
	}); err != nil {
		t.Error(err)
	}
}

func TestSessionEndsWithItsEpoch(t *testing.T) {
	r := newHarness(t, nil)
	old := r.open(t, t.Context(), 600)
	old.granted(1, `"lock": "l"`)
	if _, err := admin.BumpEpoch(t.Context(), r.Client); err != nil {
		t.Fatal(err)
	}
	if _, err := old.renew(); status.Code(err) != codes.Aborted {
		t.Errorf("Renew returned %v, want Aborted", err)
	}
	old.refused(codes.Aborted, 1, `"lock": "l"`)
	old.refused(codes.Aborted, 2, `"lock": "other"`)
	if _, err := old.Close(t.Context(), &coordv1.CloseSessionRequest{Session: old.session}); err != nil {
		t.Fatal(err)
	}
	r.open(t, t.Context(), 600).granted(1, `"lock": "l"`)
}

// A full store refuses a new attempt. One that is in the queue gets its turn, and releases.
func TestPlainCallsInAFullStore(t *testing.T) {
	r := newHarness(t, nil)
	p := r.open(t, t.Context(), 600)
	p.granted(1, `"lock": "l"`)
	p.waits(2, `"lock": "l"`)
	r.Alarm(t, pb.AlarmRequest_ACTIVATE, apitest.MemberID, pb.AlarmType_NOSPACE)
	r.open(t, t.Context(), 600).refused(codes.ResourceExhausted, 1, `"lock": "new"`)
	p.waits(2, `"lock": "l"`)
	p.release(1, `"lock": "l"`)
	if got, err := p.renew(p.granted(2, `"lock": "l"`)); err != nil || len(got.GetLost()) > 0 {
		t.Errorf("Renew returned %v, %v", got, err)
	}
}

func TestPlainCallsHaveLimits(t *testing.T) {
	r := newHarness(t, func(c *rpc.Config) { c.Limits.Acquisitions.Total = 8 })
	p := r.open(t, t.Context(), 600)
	held := p.granted(1, `"lock": "l"`)
	r.server.Limits.Acquisitions.Acquire("local", 8)
	p.refused(codes.ResourceExhausted, 2, `"lock": "m"`)
	if _, err := p.renew(held); err != nil {
		t.Error(err)
	}
	r.server.Limits.Acquisitions.Release("local", 8)

	id, _ := parseSessionID(p.session)
	for i := 0; i < maxSessionKeys; {
		puts := make([]clientv3.Op, 125)
		for j := range puts {
			puts[j], i = clientv3.OpPut(fmt.Sprint("k", i), "", clientv3.WithLease(id.lease)), i+1
		}
		if _, err := r.Client.Txn(t.Context()).Then(puts...).Commit(); err != nil {
			t.Fatal(err)
		}
	}
	p.refused(codes.ResourceExhausted, 2, `"lock": "m"`)
	p.granted(1, `"lock": "l"`)
	p.release(1, `"lock": "l"`)
}

// A user needs no permission for etcd's layout, and can do nothing with a session that holds what it may not write.
func TestPlainCallsHaveTheCallersPermissions(t *testing.T) {
	t.Parallel()
	r := newAuthHarness(t, nil)
	root, _ := r.WithAlice(t)
	_, errLock := r.Client.RoleGrantPermission(root, "role", "/coordd/locks/a/", "/coordd/locks/a0", clientv3.PermissionType(clientv3.PermReadWrite))
	_, errEpoch := r.Client.RoleGrantPermission(r.Login(t, "root", "r"), "role", recipes.EpochKey, "", clientv3.PermissionType(clientv3.PermRead))
	if err := errors.Join(errLock, errEpoch); err != nil {
		t.Fatal(err)
	}
	alice, other := r.open(t, r.Login(t, "alice", "a"), 600), r.open(t, r.Login(t, "root", "r"), 600)
	alice.refused(codes.PermissionDenied, 1, `"lock": "b"`)
	if first := alice.granted(2, `"lock": "a"`); !proto.Equal(alice.granted(2, `"lock": "a"`), first) {
		t.Error("the repetition has another grant")
	}
	alice.refused(codes.AlreadyExists, 3, `"lock": "a"`)
	alice.refused(codes.AlreadyExists, 4, `"lock": "a", "wait_ms": 10`)
	alice.release(2, `"lock": "a"`)
	alice.refused(codes.AlreadyExists, 3, `"lock": "a"`)

	other.granted(1, `"lock": "b"`)
	alice.session = other.session
	alice.refused(codes.PermissionDenied, 5, `"lock": "a"`)
	_, errRenew := alice.renew()
	_, errClose := alice.Close(alice.ctx, &coordv1.CloseSessionRequest{Session: other.session})
	if status.Code(errRenew) != codes.PermissionDenied || status.Code(errClose) != codes.PermissionDenied {
		t.Errorf("for the session of another user, Renew returned %v and Close %v", errRenew, errClose)
	}
}

func TestPlainCallsRefuseBadRequests(t *testing.T) {
	r := newHarness(t, nil)
	p, long := r.open(t, t.Context(), 600), strings.Repeat("n", recipes.MaxNameBytes+1)
	before := r.Store.Revision()
	p.refused(codes.InvalidArgument, "", `"lock": "l"`)
	p.refused(codes.InvalidArgument, long, `"lock": "l"`)
	for _, fields := range []string{
		`"lock": ""`, `"lock": "` + long + `"`, `"lock": "l", "reason": "` + long + `"`, `"lock": "l", "identity": "` + long + `"`,
		`"lock": "l", "limit": 3`, `"lock": "l", "value": "v"`, `"semaphore": "s", "weight": -1`,
		`"election": "e", "value": "` + strings.Repeat("v", recipes.MaxValueBytes+1) + `"`,
	} {
		p.refused(codes.InvalidArgument, 1, fields)
	}
	p.refused(codes.FailedPrecondition, 1, `"semaphore": "s"`)
	_, errTTL := p.Open(t.Context(), &coordv1.OpenSessionRequest{TtlSeconds: -1})
	_, errHolds := p.renew(make([]*coordv1.Granted, maxRenewedHolds+1)...)
	_, errTime := p.BeginRun(t.Context(), &coordv1.RunRequest{Scheduled: "9999-12-31T23:00:00-05:00"})
	for i, err := range []error{errTTL, errHolds, errTime} {
		if status.Code(err) != codes.InvalidArgument {
			t.Errorf("request %d: %v, want InvalidArgument", i, err)
		}
	}
	lease, _, _ := strings.Cut(p.session, "-")
	p.session = lease + "-0" // has the epoch itself, and not its complement
	p.refused(codes.Aborted, 1, `"lock": "l"`)
	p.session = sessionID{lease: 7}.String()
	p.refused(codes.Aborted, 1, `"lock": "l"`)
	p.session = "7"
	p.refused(codes.InvalidArgument, 1, `"lock": "l"`)
	if now := r.Store.Revision(); now != before {
		t.Errorf("the refused requests changed the store: revision %d, was %d", now, before)
	}
}

func FuzzSessionID(f *testing.F) {
	for _, text := range []string{"694d8a3c1f2e4b07-0", "0000000000000000-0", "-000000000000001-1", "694d8a3c1f2e4b07-0 "} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if id, err := parseSessionID(text); err == nil && (id.String() != text || id.lease <= 0) {
			t.Errorf("%q is the session %v", text, id)
		}
	})
}

// The waiter ahead has room too, but does not take its turn.
func TestSemaphoreWithRoomRefusesNoShortWait(t *testing.T) {
	for _, how := range []string{``, `, "wait_ms": 1`, `, "keep_place": true`} {
		synctest.Test(t, func(t *testing.T) {
			r := newBubbleHarness(t, nil)
			slow, p := r.open(t, t.Context(), 600), r.open(t, t.Context(), 600)
			p.granted("all", `"semaphore": "n", "limit": 3, "weight": 3`)
			slow.waits("slow", `"semaphore": "n"`)
			p.release("all", `"semaphore": "n"`)

			p.granted("fits", `"semaphore": "n", "weight": 2`+how)
			p.refused(codes.AlreadyExists, "too much", `"semaphore": "n"`)
			slow.granted("slow", `"semaphore": "n", "keep_place": true`)
		})
	}
}

// The caller finds the member too slow, hangs up at any moment of its try, and repeats it.
func TestRepeatedTryGetsWhatIsFree(t *testing.T) {
	forEachKind(t, func(t *testing.T, r *harness, name, ask, _ string) {
		caller := r.open(t, t.Context(), 600)
		for attempt := range 100 {
			ctx, hangUp := context.WithTimeout(t.Context(), time.Duration(attempt)*20*time.Microsecond)
			impatient := caller
			impatient.ctx = ctx
			_, _ = impatient.acquire(attempt, ask) // it may have been answered in time
			hangUp()

			caller.granted(attempt, ask)
			caller.release(attempt, name)
		}
	})
}
