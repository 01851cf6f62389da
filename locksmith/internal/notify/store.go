package notify

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes"
)

const leaseTTLSeconds = 20

func (c *Config) notifierKey(group string) string {
	return c.Prefix + "/notifiers/" + url.QueryEscape(group)
}
func (c *Config) ledgerKey(group string) string {
	return c.Prefix + "/notifications/" + url.QueryEscape(group)
}

func (c *Config) txn(ctx context.Context, conditions []clientv3.Cmp, ops ...clientv3.Op) (*clientv3.TxnResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	return slots.Txn(ctx, c.Client, "notifications", conditions, ops...)
}

// notifiers returns the keys of the elected notifiers of all groups.
func (c *Config) notifiers(ctx context.Context) (map[string]*mvccpb.KeyValue, error) {
	resp, err := c.txn(ctx, nil, clientv3.OpGet(c.notifierKey(""), clientv3.WithPrefix()))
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
	all, err := n.notifiers(ctx)
	if err != nil {
		return false, err
	}
	own := all[n.notifierKey(n.Group)]
	if n.session == nil || n.session.Valid() != nil || own.GetLease() != int64(n.session.Lease()) {
		n.resign()
		if own != nil {
			return false, nil
		}
		return len(all) == 0, n.elect(ctx)
	}
	for _, kv := range all {
		if kv.CreateRevision < own.CreateRevision {
			return false, nil
		}
	}
	return true, nil
}

// elect writes the notifier's key, unless another agent is faster.
func (n *Notifier) elect(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	if n.session, err = recipes.NewSession(ctx, n.Client, &recipes.SessionOptions{TTLSeconds: leaseTTLSeconds}); err != nil {
		return fmt.Errorf("elect the notifier: %w", err)
	}
	key := n.notifierKey(n.Group)
	resp, err := n.txn(ctx, []clientv3.Cmp{clientv3.Compare(clientv3.CreateRevision(key), "=", 0)},
		clientv3.OpPut(key, n.Name, clientv3.WithLease(n.session.Lease())))
	if err != nil || !resp.Succeeded {
		n.resign()
		return err
	}
	n.elected = resp.Header.Revision
	return nil
}

// resign lets another agent take over.
func (n *Notifier) resign() {
	if n.session != nil {
		_ = n.session.Close() // otherwise the lease expires
	}
	n.session, n.failures, n.halted = nil, 0, nil
}

// load reads the ledger of a group.
func (c *Config) load(ctx context.Context, group string) (*ledger, error) {
	resp, err := c.txn(ctx, nil, clientv3.OpGet(c.ledgerKey(group)))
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

// decodeLedger takes a ledger that is damaged for an empty one: to tell something twice is the lesser evil.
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
func (c *Config) save(ctx context.Context, group string, l *ledger) error {
	key := c.ledgerKey(group)
	resp, err := c.txn(ctx, []clientv3.Cmp{clientv3.Compare(clientv3.ModRevision(key), "=", l.modified)}, clientv3.OpPut(key, l.encode()))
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
	all, err := c.notifiers(ctx)
	if err != nil {
		return "", 0, err
	}
	l, err := c.load(ctx, c.Group)
	if err != nil {
		return "", 0, err
	}
	return string(all[c.notifierKey(c.Group)].GetValue()), len(l.Outbox), nil
}
