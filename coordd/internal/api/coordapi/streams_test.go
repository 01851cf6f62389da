package coordapi

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
)

func TestStreamsSayWhyTheyEnd(t *testing.T) {
	r := newHarness(t, nil)
	wantEnd := func(a apitest.Acquisition, reason coordv1.EndReason, code codes.Code) {
		t.Helper()
		last, _ := a.Next()
		_, err := a.Recv()
		if errors.Is(err, io.EOF) {
			err = nil
		}
		if last.GetEnded().GetReason() != reason || status.Code(err) != code {
			t.Errorf("the stream ended with %v and %v, want %v and %v", last, err, reason, code)
		}
	}
	holder := r.Acquire(t, t.Context(), &coordv1.LockRequest{Name: "l", WaitMs: 1, TtlSeconds: 600})
	held := holder.Granted()
	if e, err := r.Acquire(t, t.Context(), &coordv1.LockRequest{Name: "l", Try: true}).Recv(); status.Code(err) != codes.AlreadyExists {
		t.Errorf("a refused try returned %v, %v; an event would turn its HTTP status into 200", e, err)
	}
	impatient := r.Acquire(t, t.Context(), &coordv1.LockRequest{Name: "l", WaitMs: 20, TtlSeconds: 600})
	impatient.Begun()
	wantEnd(impatient, coordv1.EndReason_END_REASON_TIMEOUT, codes.AlreadyExists)
	if leases, err := r.Client.Leases(t.Context()); err != nil || len(leases.Leases) != 1 || r.queue(t) != 1 {
		t.Errorf("the caller that gave up left its session or its place: %v, %v", leases, err)
	}
	if _, err := coordv1.NewHoldsClient(r.Conn).Release(t.Context(), &coordv1.ReleaseRequest{Token: held.GetToken()}); err != nil {
		t.Fatal(err)
	}
	wantEnd(holder, coordv1.EndReason_END_REASON_RELEASED, codes.OK)

	holder = r.Acquire(t, t.Context(), &coordv1.LockRequest{Name: "l", TtlSeconds: 600})
	if _, err := r.Client.Delete(t.Context(), holder.Granted().GetKey()); err != nil {
		t.Fatal(err)
	}
	wantEnd(holder, coordv1.EndReason_END_REASON_LOST, codes.Aborted)

	stream, err := coordv1.NewSemaphoresClient(r.Conn).Acquire(t.Context(), &coordv1.SemaphoreRequest{Name: "no limit"})
	if err != nil {
		t.Fatal(err)
	}
	refused := apitest.Acquisition{T: t, ServerStreamingClient: stream}
	refused.Begun()
	wantEnd(refused, coordv1.EndReason_END_REASON_FAILED, codes.FailedPrecondition)
}

func TestStreamsAreNeverSilentForLong(t *testing.T) {
	synctest.Test(t, testStreamsAreNeverSilentForLong)
}

func testStreamsAreNeverSilentForLong(t *testing.T) {
	r := newBubbleHarness(t, nil)
	plainObserver, errPlain := coordv1.NewElectionsClient(r.Conn).Observe(t.Context(), &coordv1.ObserveRequest{Name: "e"})
	observer, err := coordv1.NewElectionsClient(r.Conn).Observe(apitest.Minute(t), &coordv1.ObserveRequest{Name: "e", Heartbeat: true})
	if err := errors.Join(err, errPlain); err != nil {
		t.Fatal(err)
	}
	holder := r.Acquire(t, apitest.Minute(t), &coordv1.LockRequest{Name: "l", TtlSeconds: recipes.MaxTTLSeconds})
	holder.Granted()
	if e, err := holder.Recv(); e.GetRenewed().GetValidForMs() < uint32(time.Hour.Milliseconds()) {
		t.Errorf("the holder got %v, %v; want a renewal", e, err)
	}
	for range 2 {
		if got, err := observer.Recv(); got.GetNobody() == nil {
			t.Errorf("the observer got %v, %v", got, err)
		}
	}
	r.open(t, t.Context(), 600).granted(1, `"election": "e"`)
	_, _ = plainObserver.Recv()
	if got, err := plainObserver.Recv(); got.GetLeader() == nil {
		t.Errorf("an observer that wants no heartbeats got %v, %v; want the next change", got, err)
	}
}

// cutOff is the lease service of a member that has lost its majority after the grant.
type cutOff struct {
	pb.LeaseClient
	t *testing.T
}

func (cutOff) LeaseKeepAlive(context.Context, ...grpc.CallOption) (pb.Lease_LeaseKeepAliveClient, error) {
	return nil, rpctypes.ErrGRPCTimeout
}

func (c cutOff) LeaseRevoke(context.Context, *pb.LeaseRevokeRequest, ...grpc.CallOption) (*pb.LeaseRevokeResponse, error) {
	c.t.Error("the holder waits for a revocation that nobody will answer, while the next one has the lock")
	return &pb.LeaseRevokeResponse{}, nil
}

// The session expires before the member notices that it is cut off.
func TestStreamEndsWithItsSession(t *testing.T) {
	synctest.Test(t, testStreamEndsWithItsSession)
}

func testStreamEndsWithItsSession(t *testing.T) {
	r := newBubbleHarness(t, nil)
	client, leases := r.etcd.ClientFor(t.Context())
	defer client.Close()
	session, err := recipes.NewSession(t.Context(), client, &recipes.SessionOptions{TTLSeconds: 2, Leases: cutOff{leases, t}})
	if err != nil {
		t.Fatal(err)
	}
	defer session.Detach()
	<-session.Context().Done()
	h := holder{ctx: t.Context(), session: session}
	h.close()
	if reason := endReason(session.Valid()); reason != coordv1.EndReason_END_REASON_LOST {
		t.Errorf("the stream ends with %v", reason)
	}
}
