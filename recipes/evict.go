package recipes

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
)

// AskToRelease asks the holder at a place to release what it holds. The holder sees the request by Hold.ReleaseAsked,
// and who asks and why by Hold.Asker; it may refuse. reason has at most MaxReasonBytes. The error is ErrKeyDeleted if
// the hold has ended meanwhile.
func (s *Session) AskToRelease(ctx context.Context, p Place, reason string) error {
	switch {
	case p.State != Holding && p.State != Unknown || p.Revision < 1:
		return fmt.Errorf("recipes: %q holds nothing", p.Key)
	case isEtcdLock(p):
		return fmt.Errorf("%w: %q", ErrCannotAsk, p.Key)
	case len(reason) > MaxReasonBytes:
		return fmt.Errorf("recipes: reason has %d bytes, at most %d", len(reason), MaxReasonBytes)
	}
	by := s.holder(reason)
	return s.perform(ctx, "ask "+p.Key+" to release", func(ctx context.Context) error {
		return s.retry(ctx, func(ctx context.Context) error { return askToRelease(ctx, sendHedged(s.client), p, by) })
	})
}

// askToRelease puts the request below the holder's key, where the holder watches. The error is ErrKeyDeleted if that
// key is gone.
func askToRelease(ctx context.Context, send sender, p Place, by Holder) error {
	resp, _, err := send(coordv1.WithReserve(ctx), transaction{
		when: []clientv3.Cmp{createdAt(p.Key, p.Revision)},
		then: []clientv3.Op{clientv3.OpPut(p.Key+askSuffix, by.String(), clientv3.WithLease(p.Lease))},
	})
	if storeerr.Is(err, rpctypes.ErrLeaseNotFound) || (err == nil && !resp.Succeeded) {
		return ErrKeyDeleted
	}
	return err
}

// evicted is the value of an attempt's tombstone after Break.
const evicted = "evicted"

// Break permanently removes the holder or waiter with this key and create revision, so that others can continue when a
// holder does not. A running holder learns who did it and why, if that can be written. Its Hold.Context ends as soon
// as it hears of this. Until then, only resources that compare tokens refuse its writes. For a Delayed place, Break ends
// the lock delay. The error is ErrKeyDeleted if the place is gone or the key now belongs to another attempt. If kv is a
// client with several endpoints, Break sends its requests as Hedge does. After any other error, read the places again.
func Break(ctx context.Context, kv clientv3.KV, key string, revision int64, by Holder) error {
	return breakPlace(ctx, sendHedged(kv), key, revision, by)
}

func breakPlace(ctx context.Context, send sender, key string, revision int64, by Holder) error {
	p, err := placeAt(ctx, send, key)
	if err == nil && p.Revision != revision {
		err = ErrKeyDeleted
	}
	_, _, _, hears := splitKey(key)
	if err == nil && hears && p.State == Holding {
		err = askToRelease(ctx, send, p, by)
		if storeerr.Is(err, rpctypes.ErrPermissionDenied) || coordv1.LacksSpace(err) {
			err = nil
		}
	}
	if err != nil {
		return fmt.Errorf("recipes: break %s: %w", key, err)
	}
	return evict(ctx, send, p)
}

// Break takes a place, as from Mutex.Places, away from its holder or waiter, in the name of the session's owner. See the
// function Break. Unlike that, it continues until a healthy member answers or ctx ends.
func (s *Session) Break(ctx context.Context, p Place, reason string) error {
	return breakPlace(ctx, s.sendUntilAnswered, p.Key, p.Revision, s.holder(reason))
}

// placeAt reads the place of a key. It does not read the rest of the queue, so it reports every waiter for a lock as
// Holding.
func placeAt(ctx context.Context, send sender, key string) (Place, error) {
	read, _, err := send(ctx, transaction{then: []clientv3.Op{clientv3.OpGet(key, clientv3.WithPrefix())}})
	if err != nil {
		return Place{}, err
	}
	resp := read.Responses[0].GetResponseRange()
	if _, _, _, ok := splitKey(key); ok {
		if places := buildPlaces(resp.Kvs, nil); len(places) == 1 {
			return places[0], nil
		}
		return Place{}, ErrKeyDeleted
	}
	if len(resp.Kvs) == 0 || string(resp.Kvs[0].Key) != key {
		return Place{}, ErrKeyDeleted
	}
	p, found := etcdPlace(resp.Kvs[0]), false
	if strings.HasSuffix(key, closedKey) {
		p, found = barrierPlace(resp.Kvs[0])
	}
	if !found && !isEtcdLock(p) {
		return Place{}, ErrKeyDeleted // not a key of recipes or of a lock in etcd's layout
	}
	return p, nil
}

// Evict is Break without a word to the holder.
//
// Deprecated: use Session.Break, or the function Break without a session.
func Evict(ctx context.Context, kv clientv3.KV, p Place) error { return evict(ctx, sendHedged(kv), p) }

func evict(ctx context.Context, send sender, p Place) error {
	held, err := removePlace(ctx, send, p, evicted)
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
func removePlace(ctx context.Context, send sender, p Place, tombstone string) (held bool, err error) {
	path, dir, attempt, ok := splitKey(p.Key)
	var ops []clientv3.Op
	switch {
	case ok && (dir == writersDir || dir == readersDir): // with the key in the other mode
		ops = deletePrefixes(path+writersDir+attempt, path+readersDir+attempt)
	case ok && dir == holdersDir && p.Holder.Item != "": // with the claim of the item
		ops = deletePrefixes(p.Key, path+claimsDir+p.Holder.Item)
	case ok:
		ops = deletePrefixes(p.Key)
	case isEtcdLock(p), strings.HasSuffix(p.Key, closedKey):
		ops = []clientv3.Op{clientv3.OpDelete(p.Key)}
	default:
		return false, fmt.Errorf("recipes: %q is not the key of a place", p.Key)
	}
	deletes := slices.Concat(ops, deleteMirror(p.Key, p.Lease, p.Holder))
	all := deletes
	if ok && p.Lease != clientv3.NoLease { // a late duplicate of the creation must not restore it
		all = append(all, clientv3.OpPut(path+abandonedDir+attempt, tombstone, clientv3.WithLease(p.Lease)))
	}
	there := []clientv3.Cmp{createdAt(p.Key, p.Revision)}
	resp, repeated, err := send(coordv1.WithReserve(ctx), transaction{when: there, then: all})
	if coordv1.LacksSpace(err) { // etcd may have applied the request nevertheless, so a place that is gone now has existed
		_, _, err = send(ctx, transaction{when: there, then: deletes})
		if !storeerr.Is(err, rpctypes.ErrPermissionDenied) {
			return err == nil, err
		}
	}
	if storeerr.Is(err, rpctypes.ErrPermissionDenied) && p.Holder.BothLayouts {
		// The user may change only this layout and attach nothing to the lease. The holder deletes its other key.
		resp, repeated, err = send(ctx, transaction{when: there, then: ops})
	}
	return err == nil && (resp.Succeeded || repeated), err
}
