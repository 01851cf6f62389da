package recipes

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
)

// A leader transfers to a candidate that gives up at that moment. That candidate must not become the leader
// without noticing.
func TestTransferToACancelledCandidate(t *testing.T) {
	var faults faults
	f := newFixture(t, faults.option())
	options := &ElectionOptions{Prefix: f.options.Prefix}
	leader := f.campaign(NewElection(openSession(t, dial(t, startServer(t)), 60), "office", options), "leader")
	ctx, giveUp := context.WithCancel(t.Context())
	watch := f.client.Watch(ctx, options.Prefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	<-watch
	candidacy := f.campaignLater(ctx, NewElection(f.session, "office", options), "candidate")
	candidate := ""
	for candidate == "" {
		for _, ev := range (<-watch).Events {
			if key := string(ev.Kv.Key); strings.Contains(key, keys.QueueDir) && !strings.HasSuffix(key, keys.AboutSuffix) {
				candidate = key
			}
		}
	}
	transfer := sync.OnceValue(func() error { return leader.Transfer(t.Context(), candidate) })
	faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
		if isRemoval(req) {
			if err := transfer(); err != nil {
				t.Error(err)
			}
		}
		return send(ctx)
	})
	giveUp()
	if o := <-candidacy; !errors.Is(o.err, context.Canceled) {
		t.Fatalf("the campaign of a candidate that gave up: %v, want Canceled", o.err)
	}
	f.awaitKeys(options.Prefix+"/office"+keys.QueueDir, 0) // a slow removal goes on after Campaign has returned
	f.awaitKeys(options.Prefix+"/office"+keys.HoldersDir, 0)
	if now, err := NewElection(f.session, "office", options).Leader(t.Context()); !errors.Is(err, ErrNoLeader) {
		t.Errorf("the leader is %v, %v, want none", now.KV, err)
	}
	next := f.campaign(NewElection(openSession(t, dial(t, startServer(t)), 60), "office", options), "next")
	if err := next.Resign(t.Context()); err != nil {
		t.Error(err)
	}
}
