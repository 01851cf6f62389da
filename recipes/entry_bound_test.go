package recipes

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/e2e/testenv"
)

// slowDeletions holds back each transaction that deletes something, until resume is closed.
type slowDeletions struct {
	held   atomic.Int64
	full   chan struct{} // closed when maxReleases are held
	resume chan struct{}
}

func (s *slowDeletions) intercept(
	ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	deletes := func(op *pb.RequestOp) bool { return op.GetRequestDeleteRange() != nil }
	if slices.ContainsFunc(transactionOf(req).GetSuccess(), deletes) {
		if s.held.Add(1) == maxReleases {
			close(s.full)
		}
		<-s.resume
	}
	return invoke(ctx, method, req, reply, cc, opts...)
}

func TestReleasesOfAllSessionsShareABound(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		slow := &slowDeletions{full: make(chan struct{}), resume: make(chan struct{})}
		client := dial(f.T, f.client.Endpoints()[0], grpc.WithChainUnaryInterceptor(slow.intercept))
		sessions := []*Session{openSession(f.T, client, 60), openSession(f.T, client, 60)}
		var holds []*Hold
		for i := range 2 * maxReleases {
			hold, err := f.mutex(sessions[i%2], fmt.Sprint(i)).Lock(f.Context())
			testenv.Must(f, err)
			holds = append(holds, hold)
		}

		var releases sync.WaitGroup
		defer releases.Wait()
		defer close(slow.resume)
		for _, hold := range holds {
			releases.Go(func() {
				if err := hold.Unlock(f.Context()); err != nil {
					f.Error(err)
				}
			})
		}
		<-slow.full

		// Neither acquisitions nor renewals wait for the releases.
		for i, s := range sessions {
			_, err := f.mutex(s, fmt.Sprint("further-", i)).Lock(f.Context())
			testenv.Must(f, err)
			_, err = s.renewLease(f.Context(), s.lease)
			testenv.Must(f, err)
		}
		if held := slow.held.Load(); held != maxReleases {
			f.Errorf("%d releases are in flight, want %d", held, maxReleases)
		}
	})
}
