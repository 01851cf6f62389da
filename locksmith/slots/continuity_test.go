package slots

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/coordtest"
)

func TestNoGrantRightAfterAnOutage(t *testing.T) {
	for name, c := range map[string]struct {
		policy    Policy
		outage    time.Duration
		isRefused bool
	}{
		"an outage":          {Policy{CountMissing: true}, 25 * time.Second, true},
		"an election":        {Policy{CountMissing: true}, 4 * time.Second, false},
		"without the policy": {Policy{}, 25 * time.Second, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			server := coordtest.Start(t)
			g := newGroup(t, server.NewClient(t).Client, "web")
			setPolicy(t, g, c.policy)
			server.Pause()
			time.AfterFunc(c.outage, server.Resume)
			if _, err := g.Acquire(t.Context(), Record{ID: "a"}); errors.Is(err, ErrRefused) != c.isRefused {
				t.Errorf("%s: Acquire returns %v", name, err)
			}
			if c.isRefused {
				time.Sleep(afterGap)
				_, err := g.Acquire(t.Context(), Record{ID: "a"})
				testenv.Must(t, err)
			}
		})
	}
}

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
		"another cluster":     {answer(2, 11), nil, true},
		"a full store":        {nil, rpctypes.ErrNoSpace, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			var seen continuity
			seen.observe(time.Now(), answer(1, 10), nil)
			time.Sleep(time.Second)
			seen.observe(time.Now(), c.resp, c.err)
			if seen.hasRecentGap() != c.isGap {
				t.Errorf("%s: a gap: %v", name, !c.isGap)
			}
		})
	}
}
