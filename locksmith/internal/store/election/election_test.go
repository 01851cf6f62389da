package election

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/coordtest"
)

// agent is a candidate whose requests are counted, and slow.
type agent struct {
	*Candidate
	line     *coordtest.Line
	calls    atomic.Int32 // also streams
	repeats  bool         // it sends each transaction twice
	isCutOff bool
}

func newAgent(t *testing.T, server *coordtest.Server, name string) *agent {
	a := &agent{line: server.NewLine()}
	config := a.line.Config()
	config.DialOptions = append(config.DialOptions,
		grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			a.calls.Add(1)
			time.Sleep(revokeTimeout / 2)
			return invoke(ctx, method, request, reply, conn, opts...)
		}),
		grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
			a.calls.Add(1)
			return open(ctx, desc, conn, method, opts...)
		}))
	client, err := clientv3.New(config)
	testenv.Must(t, err)
	t.Cleanup(func() { client.Close() })
	txn := func(ctx context.Context, ops ...clientv3.Op) (*clientv3.TxnResponse, error) {
		if a.repeats {
			_, _ = client.Txn(ctx).Then(ops...).Commit()
		}
		return client.Txn(ctx).Then(ops...).Commit()
	}
	a.Candidate = New(Config{Client: client, Txn: txn, Key: "duty", Peers: "agents/", Name: name, Flags: []string{"duty-flag"}, IsCutOff: func() bool { return a.isCutOff }})
	t.Cleanup(a.Stop)
	return a
}

func TestAllCampaignAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, agents := coordtest.Start(t), []*agent{}
		var all sync.WaitGroup
		for i := range 10 {
			a := newAgent(t, server, fmt.Sprint(i))
			agents = append(agents, a)
			all.Go(func() {
				if err := a.Campaign(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		time.Sleep(3 * TTLSeconds * time.Second)
		keys, err := server.NewClient(t).Get(t.Context(), "duty", clientv3.WithPrefix())
		testenv.Must(t, err)
		if len(keys.Kvs) != 2 {
			t.Fatalf("the keys are %v, want the key and its flag", keys.Kvs)
		}
		for i, a := range agents {
			isNamed := string(keys.Kvs[0].Value) == fmt.Sprint(i)
			if a.IsElected() != isNamed || a.Owns(keys.Kvs[0]) != isNamed {
				t.Errorf("agent %d is elected: %t, but the key is %v", i, a.IsElected(), keys.Kvs[0])
			}
			if !isNamed && a.calls.Load() > 3 {
				t.Errorf("agent %d has made %d calls to lose", i, a.calls.Load())
			}
		}
	})
}

func TestStandbyTakesOver(t *testing.T) {
	for name, test := range map[string]struct {
		end   func(*agent)
		after time.Duration
	}{
		"the first resigns": {(*agent).Resign, time.Second},
		"the first crashes": {func(a *agent) { a.line.Partition() }, (TTLSeconds + 2) * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := coordtest.Start(t)
				first, second := newAgent(t, server, "first"), newAgent(t, server, "second")
				testenv.Must(t, first.Campaign(t.Context()))
				if !second.StandsBy(t.Context(), time.Now()) {
					t.Fatal("the second does not see the first")
				}
				test.end(first)
				time.Sleep(test.after)
				if first.IsElected() || second.StandsBy(t.Context(), time.Now()) {
					t.Fatal("the first is still elected")
				}
				second.repeats = true
				testenv.Must(t, second.Campaign(t.Context()))
				if !second.IsElected() || second.Revision() <= first.Revision() {
					t.Errorf("the second is elected: %t, at revision %d after %d", second.IsElected(), second.Revision(), first.Revision())
				}
			})
		})
	}
}

// TestFewOfManyCampaign: 50 standbys are among 2,000 peers. One of them should campaign at once, and all if the others never do.
func TestFewOfManyCampaign(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := coordtest.Start(t)
		client := server.NewClient(t)
		for i := range 2000 {
			_, err := client.Put(t.Context(), fmt.Sprint("agents/", i), "")
			testenv.Must(t, err)
		}
		var standbys []*agent
		for i := range 50 {
			standbys = append(standbys, newAgent(t, server, fmt.Sprint(i)))
		}
		look := func() (campaigns int) {
			time.Sleep(time.Second)
			for _, a := range standbys {
				if !a.StandsBy(t.Context(), time.Now()) {
					campaigns++
				}
			}
			return campaigns
		}
		for range 2 {
			if got := []int{look(), look(), look(), look()}; got[0] > 15 || got[3] != len(standbys) {
				t.Errorf("at four looks, %v standbys campaign; want few at first, and then all", got)
			}
			testenv.Must(t, standbys[0].Campaign(t.Context()))
			if got := look(); got != 0 {
				t.Errorf("%d standbys campaign although the key exists", got)
			}
			standbys[0].Resign()
		}
	})
}

func TestCutOffAgentStandsBy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAgent(t, coordtest.Start(t), "a")
		a.isCutOff = true
		if !a.StandsBy(t.Context(), time.Now()) || a.calls.Load() > 0 {
			t.Errorf("before its report, the agent campaigns, or has made %d calls", a.calls.Load())
		}
	})
}
