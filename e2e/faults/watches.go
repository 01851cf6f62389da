package main

import (
	"context"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/internal/history"
	"github.com/coordd/coordd/e2e/must"
)

const keyPrefix, txnPrefix = "key/", "txn/"

// prefixes are the prefixes of the load's keys.
var prefixes = []string{keyPrefix, txnPrefix, leasePrefix}

// watch records the changes of a prefix from the start of the run.
type watch struct {
	name, prefix string
	*history.Recorder
}

// startWatches starts a watch of all keys at each server, and one of each prefix at any member.
func (l *Testbed) startWatches(t *experiment.T) {
	for _, s := range l.servers() {
		l.watches = append(l.watches, watch{"all at " + s.Name, "", must.Get(history.Record(t, s.admin, ""))})
	}
	for _, prefix := range prefixes {
		l.watches = append(l.watches, watch{prefix + " anywhere", prefix, must.Get(history.Record(t, l.client, prefix))})
	}
}

// endWatches puts a last key below each prefix, and returns what each watch has seen up to there.
func (l *Testbed) endWatches(ctx context.Context) (histories [][]history.Event, err error) {
	var puts []clientv3.Op
	for _, prefix := range prefixes {
		puts = append(puts, clientv3.OpPut(prefix+"end", ""))
	}
	var last int64
	if err := untilSuccess(ctx, func(t *experiment.T) { last = must.Get(l.client.Txn(t).Then(puts...).Commit()).Header.Revision }); err != nil {
		return nil, err
	}
	for _, w := range l.watches {
		context.AfterFunc(ctx, w.Stop)
		events, err := w.Until(last)
		if err != nil {
			return nil, fmt.Errorf("watch of %s: %w", w.name, err)
		}
		histories = append(histories, events)
	}
	return histories, nil
}
