package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// Break permanently removes the holder or waiter with this key and create revision, so that others can continue when a
// holder does not. A running holder learns who did it and why, if that can be written. Its Hold.Context ends as soon
// as it hears of this. Until then, only resources that compare tokens refuse its writes. For a Delayed place, Break ends
// the lock delay. The error is ErrKeyDeleted if the place is gone or the key now belongs to another attempt. If kv is a
// client with several endpoints, Break sends its requests as Hedge does. After any other error, read the places again.
func Break(ctx context.Context, kv clientv3.KV, key string, revision int64, by Holder) error {
	return newThirdParty(kv).breakPlace(ctx, key, revision, by)
}

func (t thirdParty) breakPlace(ctx context.Context, key string, revision int64, by Holder) error {
	p, err := placeAt(ctx, t.send, key)
	if err == nil && p.Revision != revision {
		err = ErrKeyDeleted
	}
	if err != nil {
		return fmt.Errorf("recipes: break %s: %w", key, err)
	}

	if _, _, _, hears := keys.Split(key); hears && p.State == Holding {
		// The reason is only a courtesy, so no other failure to give it stops the removal.
		if err := t.askToRelease(ctx, p, by); errors.Is(err, ErrKeyDeleted) {
			return fmt.Errorf("recipes: break %s: %w", key, err)
		}
	}
	return t.evict(ctx, p)
}

// Break takes a place, as from Mutex.Places, away from its holder or waiter, in the name of the session's owner. See the
// function Break. Unlike that, it continues until a healthy member answers or ctx ends.
func (s *Session) Break(ctx context.Context, p Place, reason string) error {
	return thirdParty{send: s.sendUntilAnswered, client: s.client}.breakPlace(ctx, p.Key, p.Revision, Holder(s.holder(reason)))
}

// placeAt reads the place of a key. It does not read the rest of the queue, so it reports every waiter for a lock as
// Holding.
func placeAt(ctx context.Context, send txn.Sender, key string) (Place, error) {
	read, _, err := send(ctx, txn.Txn{Then: []clientv3.Op{clientv3.OpGet(key, clientv3.WithPrefix())}})
	if err != nil {
		return Place{}, err
	}
	resp := read.Responses[0].GetResponseRange()
	if _, _, _, ok := keys.Split(key); ok {
		if places := buildPlaces(resp.Kvs, nil); len(places) == 1 {
			return places[0], nil
		}
		return Place{}, ErrKeyDeleted
	}
	if len(resp.Kvs) == 0 || string(resp.Kvs[0].Key) != key {
		return Place{}, ErrKeyDeleted
	}
	p, found := etcdPlace(resp.Kvs[0]), false
	if strings.HasSuffix(key, keys.Closed) {
		p, found = barrierPlace(resp.Kvs[0])
	}
	if !found && !isEtcdLock(p) {
		return Place{}, ErrKeyDeleted // not a key of recipes or of a lock in etcd's layout
	}
	return p, nil
}

// evict is Break without a word to the holder.
func (t thirdParty) evict(ctx context.Context, p Place) error {
	held, err := t.removePlace(ctx, p, keys.Evicted)
	if storeerr.Is(err, rpctypes.ErrLeaseNotFound) || (err == nil && !held) {
		err = ErrKeyDeleted
	}
	if err != nil {
		return fmt.Errorf("recipes: evict %s: %w", p.Key, err)
	}
	return nil
}

// removePlace deletes all keys of a place and puts its tombstone with a value. held reports whether the place existed, or
// may have: a member whose disk hangs passes a request on, and its copy then finds the place gone.
func (t thirdParty) removePlace(ctx context.Context, p Place, tombstone string) (held bool, err error) {
	path, dir, attempt, ok := keys.Split(p.Key)
	var ops []clientv3.Op
	switch {
	case ok && (dir == keys.WritersDir || dir == keys.ReadersDir): // with the key in the other mode
		ops = txn.DeletePrefixes(path+keys.WritersDir+attempt, path+keys.ReadersDir+attempt)
	case ok && dir == keys.HoldersDir && p.Holder.Item != "": // with the claim of the item
		ops = txn.DeletePrefixes(p.Key, path+keys.ClaimsDir+p.Holder.Item)
	case ok:
		ops = txn.DeletePrefixes(p.Key)
	case isEtcdLock(p), strings.HasSuffix(p.Key, keys.Closed):
		ops = []clientv3.Op{clientv3.OpDelete(p.Key)}
	default:
		return false, fmt.Errorf("recipes: %q is not the key of a place", p.Key)
	}

	mirror := deleteMirror(p.Key, p.Lease, p.Holder)
	held, err = t.removeKeys(ctx, p, slices.Concat(ops, mirror), tombstone)
	if txn.IsDenied(err) && len(mirror) > 0 { // the user may change only this layout; the holder deletes its other key
		return t.removeKeys(ctx, p, ops, tombstone)
	}
	return held, err
}

// removeKeys commits the deletions of removePlace. It adds the tombstone, so that a late duplicate of the creation cannot
// restore the place.
func (t thirdParty) removeKeys(ctx context.Context, p Place, deletes []clientv3.Op, tombstone string) (held bool, err error) {
	commit := func(puts ...clientv3.Op) (held bool, err error) {
		resp, repeated, err := t.send(coordv1.WithReserve(ctx), txn.Txn{
			If:   []clientv3.Cmp{txn.CreatedAt(p.Key, p.Revision)},
			Then: slices.Concat(deletes, puts),
		})
		return err == nil && (resp.Succeeded || repeated), err
	}
	path, _, attempt, ok := keys.Split(p.Key)
	if !ok || p.Lease == clientv3.NoLease {
		return commit()
	}

	key := keys.Tombstone(path, attempt)
	held, err = commit(clientv3.OpPut(key, tombstone, clientv3.WithLease(p.Lease)))
	if txn.IsDenied(err) {
		held, err = commit(clientv3.OpPut(key, tombstone))
		if held {
			t.expireLater(ctx, key)
		}
	}

	if coordv1.LacksSpace(err) { // etcd may have applied the request nevertheless, so a place that is gone now has existed
		_, err = commit()
		return err == nil, err
	}
	return held, err
}
