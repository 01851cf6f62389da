package recipes

import (
	"context"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Only an election gets early tries, and they add little to the load on a store that stays down.
func TestBackoffIsShortOnlyForElections(t *testing.T) {
	for _, test := range []struct {
		failed error
		first  time.Duration
		tries  int // in ten seconds
	}{
		{rpctypes.ErrNoLeader, minElectionBackoff, 27},
		{rpctypes.ErrGRPCNoLeader, minElectionBackoff, 27},
		{rpctypes.ErrLeaderChanged, minElectionBackoff, 27},
		{rpctypes.ErrTooManyRequests, minBackoff, 24},
		{status.Error(codes.Unavailable, "connection refused"), minBackoff, 24},
		{context.DeadlineExceeded, minBackoff, 24},
	} {
		tries := 0
		for waited, backoff := time.Duration(0), time.Duration(0); waited < 10*time.Second; waited += backoff {
			tries++
			backoff = nextBackoff(backoff, test.failed)
		}
		if first := nextBackoff(0, test.failed); first != test.first || tries != test.tries {
			t.Errorf("%v: a first backoff of %s and %d tries, want %s and %d", test.failed, first, tries, test.first, test.tries)
		}
	}
}
