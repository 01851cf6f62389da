package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/recipes/retry"
)

// Numbers of concurrent users.
const (
	keyUsers = 4
	txnUsers = 3
	tenants  = 5
	txnKeys  = 3
)

// startLoad starts the users of the cluster, who work until stop is called. The watches continue.
func (l *Testbed) startLoad(t *experiment.T) (stop func()) {
	clients := []*clientv3.Client{l.client, l.dial(t, l.cluster.Endpoints()...), l.observer.admin}
	l.startWatches(t)
	l.startWorkers(t) // after the watches, which must see everything
	ctx, cancel := context.WithCancel(t)
	var working sync.WaitGroup
	seeds := rand.New(rand.NewPCG(l.Seed, 1000))
	// repeat starts a user that rests for up to maxRest after each action.
	repeat := func(maxRest time.Duration, act func(context.Context, *rand.Rand)) {
		random := rand.New(rand.NewPCG(l.Seed, seeds.Uint64()))
		working.Go(func() {
			for ctx.Err() == nil {
				act(ctx, random)
				retry.Sleep(ctx, time.Duration(random.Int64N(int64(maxRest))))
			}
		})
	}
	keys, txns, known := registers(keyPrefix, 1), registers(txnPrefix, txnKeys), &sync.Map{}
	for i := range keyUsers + txnUsers {
		u := &user{client: clients[i%len(clients)], journal: l.journal, name: fmt.Sprint(i), groups: keys, known: known}
		if i >= keyUsers {
			u.groups = txns
		}
		repeat(6*time.Millisecond, u.request)
	}
	for i := range tenants {
		repeat(200*time.Millisecond, func(ctx context.Context, random *rand.Rand) { rent(ctx, clients[i%len(clients)], l.journal, random) })
	}
	repeat(1400*time.Millisecond, l.operate)
	if l.Change {
		repeat(2*time.Second, l.changeMembers)
	}
	return func() {
		cancel()
		working.Wait()
	}
}
