package admission

import (
	"context"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
)

func keepsUp() raftnode.Lag { return raftnode.Lag{} }

// TestMemberThatIsBehindRefusesOnlyUnderLoad checks that writes wait for a slow sync, and that their number is bounded even
// if their callers give up.
func TestMemberThatIsBehindRefusesOnlyUnderLoad(t *testing.T) {
	lag := raftnode.Lag{Behind: true}
	a := NewController(func() raftnode.Lag { return lag }, noClient)
	for period := range 2 {
		admitted := 0
		for range 10 * minLimit {
			if in, err := a.Acquire(t.Context(), pb.KV_Put_FullMethodName); err == nil {
				admitted++
				in.Release(false)
			}
		}
		if admitted != minLimit {
			t.Errorf("period %d behind: %d writes were admitted, want %d", period, admitted, minLimit)
		}
		lag.Lost += 3 * time.Second
	}
}

// TestShortDeadlineIsRefusedEarlier checks that a call with a short deadline meets a shorter queue.
func TestShortDeadlineIsRefusedEarlier(t *testing.T) {
	a := NewController(keepsUp, noClient)
	a.writes.limit.Store(1000)
	enter := func(left time.Duration) (entered int) {
		ctx, cancel := context.WithTimeout(t.Context(), left)
		defer cancel()
		for {
			in, err := a.Acquire(ctx, pb.KV_Put_FullMethodName)
			if err != nil {
				return entered
			}
			defer in.Release(true)
			entered++
		}
	}
	if got := enter(time.Minute); got != 1000 {
		t.Errorf("%d calls with a deadline of a minute were admitted, want 1000", got)
	}
	if got := enter(time.Second); got < 400 || got > 500 {
		t.Errorf("%d calls with a deadline of a second were admitted, want 400 to 500", got)
	}
}

// TestLateCallIsNoOverload checks that a call whose deadline has passed ends with that reason, and that it does not
// count as refused for overload.
func TestLateCallIsNoOverload(t *testing.T) {
	a := NewController(isBehind, noClient)
	ctx, cancel := context.WithDeadline(t.Context(), time.Now().Add(-time.Second))
	defer cancel()
	for _, method := range []string{pb.KV_Range_FullMethodName, pb.KV_Put_FullMethodName, pb.Lease_LeaseGrant_FullMethodName} {
		if _, err := a.Acquire(ctx, method); status.Code(err) != codes.DeadlineExceeded {
			t.Errorf("%s: a late call ended with %v, want DeadlineExceeded", method, err)
		}
	}
	if n := a.reads.refused.Load() + a.writes.refused.Load() + a.refusedBehind.Load(); n != 0 {
		t.Errorf("%d late calls count as refused for overload", n)
	}
}

func isBehind() raftnode.Lag { return raftnode.Lag{Behind: true} }

func noClient(context.Context) string { return "" }

// BenchmarkAdmission measures the cost of admission per call.
func BenchmarkAdmission(b *testing.B) {
	a := NewController(keepsUp, noClient)
	b.ReportAllocs()
	for b.Loop() {
		ctx, cancel := context.WithCancel(b.Context())
		in, err := a.Acquire(ctx, pb.KV_Put_FullMethodName)
		if err != nil {
			b.Fatal(err)
		}
		in.Release(true)
		cancel()
	}
}
