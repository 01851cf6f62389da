package slots

import (
	"context"
	"encoding/json"
	"net/url"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/line"
)

// FleetLock is the HTTP protocol by which clients such as Zincati ask for a slot. They repeat their request instead of waiting in
// the queue, so this file keeps a separate list that shows operators which of them are waiting. No decision reads it.
//
// Clients choose their IDs, and on some servers their groups, so the list has a size limit for each group and one for all. Its keys
// have no lease, because a server may have only the KV service. Instead an entry expires when its client has not asked for the time
// askingFor. Readers skip expired entries, and the next writer deletes them.

const (
	refusedClients = "/refused/"

	// MaxRefusedClients is how many refused clients the list has for one group.
	MaxRefusedClients = 20
	maxRefusedInFleet = 100 // one transaction can delete them all, also on etcd
)

// RefusedClient is a FleetLock client without a slot whose last request was refused.
type RefusedClient struct {
	ID     string        `json:"id"`
	Group  string        `json:"group"`
	Reason reason.Reason `json:"reason"` // the most important one
	Since  time.Time     `json:"since"`  // of its first refusal in a row
	Asked  time.Time     `json:"asked"`  // of its last request, to the minute
}

func (g *Group) refusedKey(id string) string { return g.keysOf(refusedClients) + url.QueryEscape(id) }

// decodeRefused returns an entry of the list. isCurrent is false if it has expired or is damaged.
func decodeRefused(kv *mvccpb.KeyValue, now time.Time) (c RefusedClient, isCurrent bool) {
	if err := json.Unmarshal(kv.Value, &c); err != nil {
		return c, false
	}
	return c, isWithin(askingFor, c.Asked, now)
}

// RefusedClients returns the listed clients of the group that are still asking, the one that has waited longest first.
func (g *Group) RefusedClients(ctx context.Context, now time.Time) ([]RefusedClient, error) {
	read := clientv3.OpGet(g.keysOf(refusedClients), clientv3.WithPrefix(), clientv3.WithLimit(maxRefusedInFleet))
	found, err := g.begin(ctx, "list the refused clients").list(read)
	if err != nil {
		return nil, err
	}

	var clients []RefusedClient
	for _, kv := range found.Kvs {
		if c, isCurrent := decodeRefused(kv, now); isCurrent {
			clients = append(clients, c)
		}
	}
	slices.SortStableFunc(clients, func(a, b RefusedClient) int { return a.Since.Compare(b.Since) })
	return clients, nil
}

// AddRefusedClient adds a client to the list, or updates its entry. If the list is full, it leaves the client out and returns nil.
func (g *Group) AddRefusedClient(ctx context.Context, id string, why reason.Reason, now time.Time) error {
	if err := checkName("machine id", id); err != nil {
		return err
	}
	why.Detail = line.Of(why.Detail, maxRefusalBytes)
	client := RefusedClient{ID: id, Group: g.group, Reason: why, Since: now.UTC(), Asked: now.UTC()}

	all := g.prefix + refusedClients
	t := g.begin(ctx, "list the refusal of "+id)
	return t.change(func() ([]clientv3.Op, error) {
		found, revision, err := t.read(clientv3.OpGet(all, clientv3.WithPrefix(), clientv3.WithLimit(maxRefusedInFleet)))
		if err != nil {
			return nil, err
		}

		// Servers that write at the same time must not exceed the limits together.
		t.require(clientv3.Compare(clientv3.ModRevision(all), "<", revision+1).WithPrefix())
		return g.putRefused(found[0].Kvs, client, now), nil
	})
}

// putRefused returns the writes that delete the expired entries of the list, and store the client if the list has room. It returns
// none if the client's entry has the same reason and was written less than minRewrite ago.
func (g *Group) putRefused(list []*mvccpb.KeyValue, client RefusedClient, now time.Time) (ops []clientv3.Op) {
	key := g.refusedKey(client.ID)
	inGroup, inFleet := 0, 0 // other clients
	for _, kv := range list {
		listed, isCurrent := decodeRefused(kv, now)
		switch isOwn := string(kv.Key) == key; {
		case isOwn && !isCurrent: // left for the put below: a transaction cannot both delete and put a key
		case isOwn:
			if listed.Reason.String() == client.Reason.String() && isWithin(minRewrite, listed.Asked, now) {
				return nil
			}
			client.Since = listed.Since
		case !isCurrent:
			ops = append(ops, clientv3.OpDelete(string(kv.Key)))
		case listed.Group == g.group:
			inGroup++
			inFleet++
		default:
			inFleet++
		}
	}

	if inGroup >= MaxRefusedClients || inFleet >= maxRefusedInFleet {
		return ops
	}
	return append(ops, putJSON(key, client))
}

// RemoveRefusedClient removes a client from the list. It writes nothing if the client is not listed.
func (g *Group) RemoveRefusedClient(ctx context.Context, id string) error {
	t, key := g.begin(ctx, "unlist the refusal of "+id), g.refusedKey(id)
	t.class = releaseWrite
	return t.change(func() ([]clientv3.Op, error) {
		if kv, err := t.get(key); kv == nil {
			return nil, err
		}
		return []clientv3.Op{clientv3.OpDelete(key)}, nil
	})
}
