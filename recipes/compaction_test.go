package recipes

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/internal/scan"
)

// namesRevision reports whether a request reads at a given revision.
func namesRevision(req any) bool {
	if get, ok := req.(*pb.RangeRequest); ok {
		return get.Revision != 0
	}
	return slices.ContainsFunc(transactionOf(req).GetSuccess(), func(op *pb.RequestOp) bool { return op.GetRequestRange().GetRevision() != 0 })
}

// overtaken returns a fixture whose next reads at a given revision find it compacted, as many as left says.
func (f *fixture) overtaken(left *atomic.Int32) *fixture {
	compact := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if namesRevision(req) && left.Add(-1) >= 0 {
			f.store("other", "")
			testenv.Must(f, second(f.client.Compact(f.Context(), f.revision())))
		}
		return invoke(ctx, method, req, reply, cc, opts...)
	}

	away := *f
	away.client = dial(f.T, f.client.Endpoints()[0], grpc.WithChainUnaryInterceptor(compact))
	away.session = openSession(f.T, away.client, 60)
	return &away
}

func TestReadsAtOneRevisionSurviveACompaction(t *testing.T) {
	onEachOwnStore(t, func(f *fixture) {
		ctx, cancel := context.WithTimeout(f.Context(), time.Minute)
		defer cancel()

		hold := f.lock(f.inBoth(f.session, "lock", false))
		f.store("election/data", "")
		f.campaign(NewElection(f.session, "election", &ElectionOptions{BothLayouts: true}), "value")
		f.putKeys(numbered(DefaultSemaphorePrefix+"/%d/limit", scan.PageKeys+1))
		f.store(sharePrefix("share")+workersLock+"/q/r/"+hold.entry.attempt(), `{"shards": 2}`)

		var left atomic.Int32
		away := f.overtaken(&left)
		for name, call := range map[string]func() error{
			"Places":    func() error { return second(f.inBoth(away.session, "lock", false).Places(ctx)) },
			"Leader":    func() error { return second(NewElection(away.session, "election", nil).Leader(ctx)) },
			"Standing":  func() error { _, _, err := away.claimOf(hold.Token(), "lock").Standing(ctx); return err },
			"ReadShare": func() error { return second(ReadShare(ctx, away.client, "share")) },
			"List":      func() error { return second(Tools.List(ctx, away.client, DefaultLockPrefix)) },
			"pages":     func() error { return second(Tools.List(ctx, away.client, DefaultSemaphorePrefix)) },
			"ListNames": func() error { return second(Tools.ListNames(ctx, away.client, Tools.Kinds(), nil)) },
		} {
			left.Store(1)
			if err := call(); err != nil {
				f.Errorf("%s: %v", name, err)
			}
			if left.Load() > 0 {
				f.Errorf("%s has not read at a past revision", name)
			}
		}
	})
}

func TestBumpEpochSurvivesACompactionBeforeEachPage(t *testing.T) {
	onEachOwnStore(t, func(f *fixture) {
		const last = "z" + EpochKey
		f.putKeys(numbered("data/%d", 10_001))
		f.store(last, "1")

		var left atomic.Int32
		left.Store(100)
		testenv.Must(f, second(Tools.BumpEpoch(f.Context(), f.overtaken(&left).client)))

		resp, err := f.client.Get(f.Context(), last)
		testenv.Must(f, err)
		if got := string(resp.Kvs[0].Value); got == "1" || left.Load() == 100 {
			f.Errorf("the epoch of the namespace is %s after %d compactions", got, 100-left.Load())
		}
	})
}
