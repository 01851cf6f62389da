package places

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// Break permanently removes the place with this key and create revision, after it has told a holder who does so and why.
// The error is ErrGone if the place is gone, or the key now belongs to another attempt.
func (e Editor) Break(ctx context.Context, key string, revision int64, by keys.Holder) error {
	p, err := e.placeAt(ctx, key)
	if err != nil {
		return fmt.Errorf("recipes: break %s: %w", key, err)
	}
	if p.Revision != revision {
		return fmt.Errorf("recipes: break %s: %w", key, ErrGone)
	}

	// The reason is only a courtesy, so no other failure to give it stops the removal.
	if keys.IsEntry(key) && p.State == Holding {
		if err := e.Ask(ctx, p, by); errors.Is(err, ErrGone) {
			return fmt.Errorf("recipes: break %s: %w", key, err)
		}
	}
	return e.Evict(ctx, p)
}

// placeAt reads the place of a key. It does not read the rest of the queue, so it reports every waiter for a lock as
// Holding.
func (e Editor) placeAt(ctx context.Context, key string) (Place, error) {
	resp, _, err := e.Send(ctx, txn.Txn{Then: []clientv3.Op{clientv3.OpGet(key, clientv3.WithPrefix())}})
	if err != nil {
		return Place{}, err
	}
	kvs := resp.Responses[0].GetResponseRange().GetKvs()

	if keys.IsEntry(key) {
		places := Build(kvs, nil)
		if len(places) != 1 {
			return Place{}, ErrGone
		}
		return places[0], nil
	}

	if len(kvs) == 0 || string(kvs[0].Key) != key {
		return Place{}, ErrGone
	}
	if p, closed := OfBarrier(kvs[0]); closed && strings.HasSuffix(key, keys.Closed) {
		return p, nil
	}
	if p := inEtcdQueue(kvs[0]); p.IsEtcds() {
		return p, nil
	}
	return Place{}, ErrGone // another program's key
}

// Evict is Break without a word to the holder.
func (e Editor) Evict(ctx context.Context, p Place) error {
	held, err := e.Remove(ctx, p, keys.Evicted)
	foundNothing := err == nil && !held
	if foundNothing || storeerr.Is(err, rpctypes.ErrLeaseNotFound) {
		err = ErrGone
	}
	if err != nil {
		return fmt.Errorf("recipes: evict %s: %w", p.Key, err)
	}
	return nil
}

// Remove deletes all keys of a place and puts its tombstone with a value. held reports whether the place existed, or
// may have: a member whose disk hangs passes a request on, and its copy then finds the place gone.
func (e Editor) Remove(ctx context.Context, p Place, tombstone string) (held bool, err error) {
	path, dir, attempt, ok := keys.Split(p.Key)
	var ops []clientv3.Op
	switch {
	case ok && keys.IsLockDir(dir): // with the key in the other mode
		ops = txn.DeletePrefixes(path+keys.WritersDir+attempt, path+keys.ReadersDir+attempt)
	case ok && dir == keys.HoldersDir && p.Holder.Item != "": // with the claim of the item
		ops = txn.DeletePrefixes(p.Key, path+keys.ClaimsDir+p.Holder.Item)
	case ok:
		ops = txn.DeletePrefixes(p.Key)
	case p.IsEtcds(), strings.HasSuffix(p.Key, keys.Closed):
		ops = []clientv3.Op{clientv3.OpDelete(p.Key)}
	default:
		return false, fmt.Errorf("recipes: %q is not the key of a place", p.Key)
	}

	mirror := p.deleteMirror()
	held, err = e.removeKeys(ctx, p, slices.Concat(ops, mirror), tombstone)
	if txn.IsDenied(err) && len(mirror) > 0 { // the user may change only this layout; the holder deletes its other key
		return e.removeKeys(ctx, p, ops, tombstone)
	}
	return held, err
}

// removeKeys commits the deletions of Remove. It adds the tombstone, so that a late duplicate of the creation cannot
// restore the place.
func (e Editor) removeKeys(ctx context.Context, p Place, deletes []clientv3.Op, tombstone string) (held bool, err error) {
	commit := func(puts ...clientv3.Op) (held bool, err error) {
		resp, repeated, err := e.Send(coordv1.WithReserve(ctx), txn.Txn{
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
			e.ExpireLater(ctx, key)
		}
	}

	if coordv1.LacksSpace(err) { // etcd may have applied the request nevertheless, so a place that is gone now has existed
		_, err = commit()
		return err == nil, err
	}
	return held, err
}

// deleteMirror returns the deletion of the place's key in etcd's layout, or nothing if it has none. The holder's value says
// only whether that key exists. Its name follows from the key of the entry.
func (p Place) deleteMirror() []clientv3.Op {
	path, dir, attempt, ok := keys.Split(p.Key)
	if !ok || !p.Holder.BothLayouts || p.Lease == clientv3.NoLease {
		return nil
	}

	prefix := reserved.Locks
	if dir == keys.HoldersDir { // a queued candidate has no key in etcd's layout yet
		prefix = reserved.Elections
	}
	escaped, hasMirrors := strings.CutPrefix(path, prefix+"/")
	name, err := url.PathUnescape(escaped)
	if !hasMirrors || err != nil {
		return nil
	}

	mirror := keys.EtcdKey(keys.EtcdPath(name), p.Lease, attempt, fence.Exclusive)
	switch {
	case dir == keys.HoldersDir:
		return []clientv3.Op{clientv3.OpDelete(mirror), clientv3.OpDelete(keys.Leader(path, attempt))}
	case attempt == keys.LeaseAttempt(p.Lease):
		return []clientv3.Op{clientv3.OpDelete(mirror)}
	}
	return txn.DeletePrefixes(mirror) // a reader's key has a suffix
}
