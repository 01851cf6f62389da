package continuity

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func TestGapsOfTheStore(t *testing.T) {
	answer := func(cluster uint64, revision int64) *clientv3.TxnResponse {
		return &clientv3.TxnResponse{Header: &pb.ResponseHeader{ClusterId: cluster, Revision: revision}}
	}
	for name, c := range map[string]struct {
		resp  *clientv3.TxnResponse
		err   error
		isGap bool
	}{
		"a later revision":    {answer(1, 11), nil, false},
		"a canceled request":  {nil, context.Canceled, false},
		"an earlier revision": {answer(1, 9), nil, true},
		"a raised revision":   {answer(1, 1_000_000_005), nil, true},
		"another cluster":     {answer(2, 11), nil, true},
		"a full store":        {nil, rpctypes.ErrNoSpace, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			var seen Tracker
			seen.Observe(time.Now(), answer(1, 10), nil)
			time.Sleep(time.Second)
			seen.Observe(time.Now(), c.resp, c.err)
			if seen.GapEnd().IsZero() == c.isGap {
				t.Errorf("%s: a gap: %v", name, !c.isGap)
			}
		})
	}
}
