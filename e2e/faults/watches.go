package main

import (
	"context"
	"fmt"
	"math"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/history"
	"github.com/coordd/coordd/e2e/trial"
)

// prefixes are the prefixes of the load's keys. Each has a separate watch.
var prefixes = []string{keyPrefix, txnPrefix, leasePrefix}

const (
	keyPrefix = "key/"
	txnPrefix = "txn/"
)

// watch records the changes of a prefix from the start of the run.
type watch struct {
	name, prefix string
	*history.Recorder
}

// watches has one watch of all keys at each member and the observer, and one watch of each prefix at any member. The
// first one is the history with which the others are compared.
type watches []watch

func (l *Lab) startWatches(t *trial.T) {
	add := func(name, prefix string, c *clientv3.Client) {
		r, err := history.Record(t, c, prefix)
		t.Check(err)
		t.Cleanup(r.Stop)
		l.watches = append(l.watches, watch{name, prefix, r})
	}
	for _, m := range l.servers() {
		add("all at "+m.Name, "", m.admin)
	}
	for _, prefix := range prefixes {
		add(prefix+" anywhere", prefix, l.client)
	}
}

// revision returns the revision that all watches have reached. Earlier revisions may be compacted.
func (w watches) revision() int64 {
	least := int64(math.MaxInt64)
	for _, one := range w {
		least = min(least, one.Revision())
	}
	return least
}

// until waits until all watches have reached the last revision.
func (w watches) until(ctx context.Context, last int64) (histories [][]history.Event, err error) {
	for _, one := range w {
		context.AfterFunc(ctx, one.Stop)
		events, err := one.Until(last)
		if err != nil {
			return nil, fmt.Errorf("watch of %s: %w", one.name, err)
		}
		histories = append(histories, events)
	}
	return histories, nil
}
