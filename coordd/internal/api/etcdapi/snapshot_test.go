package etcdapi

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/coordd/internal/api/admission"
)

// slowStream sleeps for the duration takes in each Send.
type slowStream struct {
	grpc.ServerStreamingServer[pb.SnapshotResponse]
	ctx   context.Context
	takes time.Duration
}

func (s slowStream) Context() context.Context { return s.ctx }

func (s slowStream) Send(*pb.SnapshotResponse) error {
	time.Sleep(s.takes)
	return nil
}

// TestSnapshotIsThrottledForOtherRequests checks that a snapshot pauses for four times its sending time while there are
// other requests, unless its client is slow.
func TestSnapshotIsThrottledForOtherRequests(t *testing.T) {
	const stints, chunks = 4, admission.BurstBytes / snapshotChunkBytes
	for name, c := range map[string]struct {
		takes time.Duration // for each message
		busy  bool
		times time.Duration // total time as a multiple of the sending time
	}{
		"no other requests": {time.Millisecond, false, 1},
		"other requests":    {time.Millisecond, true, 5},
		"slow client":       {admission.SlowBurst, true, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				w := &snapshotWriter{stream: slowStream{ctx: t.Context(), takes: c.takes}, throttle: admission.NewThrottle(func() bool { return c.busy })}
				if _, err := w.Write(make([]byte, stints*admission.BurstBytes)); err != nil {
					t.Fatal(err)
				}
				if took, want := time.Since(began), c.times*stints*chunks*c.takes; took != want {
					t.Errorf("the snapshot took %v, want %v", took, want)
				}
			})
		})
	}
}
