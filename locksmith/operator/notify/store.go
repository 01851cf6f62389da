package notify

import (
	"context"
	"encoding/json"
	"errors"
	"net/url"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/slots"
)

// This file has what notifiers keep in the store: the election of one for each group, and the ledgers. A notifier that has lost its
// election may not know that yet, so a ledger is written only if it has not changed since it was read.

func (c *Config) notifierKey(group string) string {
	return c.Prefix + "/notifiers/" + url.QueryEscape(group)
}

func (c *Config) ledgerKey(group string) string {
	return c.Prefix + "/notifications/" + url.QueryEscape(group)
}

func txn(ctx context.Context, client *clientv3.Client, conditions []clientv3.Cmp, ops ...clientv3.Op) (*clientv3.TxnResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	return slots.Txn(ctx, client, "notifications", conditions, ops...)
}

// notifiers returns the keys of the elected notifiers of all groups.
func (c *Config) notifiers(ctx context.Context, from *clientv3.Client) (map[string]*mvccpb.KeyValue, error) {
	resp, err := txn(ctx, from, nil, clientv3.OpGet(c.notifierKey(""), clientv3.WithPrefix()))
	if err != nil {
		return nil, err
	}
	all := map[string]*mvccpb.KeyValue{}
	for _, kv := range resp.Responses[0].GetResponseRange().GetKvs() {
		all[string(kv.Key)] = kv
	}
	return all, nil
}

// campaign makes this agent the notifier of its group if there is none. isFirst says that it was elected before those of all
// other groups.
func (n *Notifier) campaign(ctx context.Context) (isFirst bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()

	// Drop what is left of an earlier term, and stand for election unless another agent is the notifier.
	if !n.candidate.IsElected() {
		n.resign()
		if n.candidate.StandsBy(ctx, n.now()) {
			return false, nil
		}
		if err := n.candidate.Campaign(ctx); err != nil || !n.candidate.IsElected() {
			return false, err
		}
	}

	// Check in each round that the key is still ours, because its lease may have expired.
	if n.reader, err = n.live.Reader(ctx, n.now()); err != nil {
		return false, err
	}
	all, err := n.notifiers(ctx, n.reader.Client())
	if err != nil {
		return false, err
	}
	own := all[n.notifierKey(n.Group)]
	if !n.candidate.Owns(own) {
		n.resign()
		return false, nil
	}

	// This agent is the notifier. It is also the first one unless another group's key is older.
	for _, kv := range all {
		if kv.CreateRevision < own.CreateRevision {
			return false, nil
		}
	}
	return true, nil
}

// resign lets another agent take over.
func (n *Notifier) resign() {
	n.candidate.Resign()
	n.live.Stop()
	n.failures, n.halted = 0, nil
}

// load reads the ledger of a group.
func (c *Config) load(ctx context.Context, from *clientv3.Client, group string) (*ledger, error) {
	resp, err := txn(ctx, from, nil, clientv3.OpGet(c.ledgerKey(group)))
	if err != nil {
		return nil, err
	}
	l := &ledger{}
	for _, kv := range resp.Responses[0].GetResponseRange().GetKvs() {
		l = decodeLedger(kv.Value)
		l.modified = kv.ModRevision
	}
	return l, nil
}

// decodeLedger treats a damaged ledger as an empty one: it is better to tell something twice than to tell nothing.
func decodeLedger(value []byte) *ledger {
	l := &ledger{}
	if err := json.Unmarshal(value, l); err != nil {
		return &ledger{}
	}
	if _, err := json.Marshal(l); err != nil { // some times can be read, but not written
		return &ledger{}
	}
	return l
}

func (l *ledger) encode() string {
	_, text := asJSON(l)
	return string(text)
}

var errOvertaken = errors.New("the notifications in the store have changed meanwhile")

// save writes a ledger, unless another notifier has changed it since it was read.
func (n *Notifier) save(ctx context.Context, group string, l *ledger) error {
	n.live.Expire() // the next round must see this write
	key := n.ledgerKey(group)
	resp, err := txn(ctx, n.Client, []clientv3.Cmp{clientv3.Compare(clientv3.ModRevision(key), "=", l.modified)}, clientv3.OpPut(key, l.encode()))
	if err != nil {
		return err
	}
	if !resp.Succeeded {
		return errOvertaken
	}
	l.modified = resp.Header.Revision
	return nil
}

// State returns the name of the machine that sends the events of the group, or "", and how many events wait.
func (c *Config) State(ctx context.Context) (sender string, waiting int, err error) {
	all, err := c.notifiers(ctx, c.Client)
	if err != nil {
		return "", 0, err
	}
	l, err := c.load(ctx, c.Client, c.Group)
	if err != nil {
		return "", 0, err
	}
	return string(all[c.notifierKey(c.Group)].GetValue()), len(l.Outbox), nil
}
