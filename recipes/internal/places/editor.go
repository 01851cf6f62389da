package places

import (
	"context"
	"errors"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// The store lets a user attach a key to a lease only if the user may write all keys of that lease, and one session can hold
// names of several applications. So the permission for a name does not include the leases of its holders and waiters. A
// call that writes for another client tries that client's lease first. After a denial, it uses leases of its own:
//
//	tombstone           is kept for keepSeconds: see removeKeys
//	request to release  appears for a moment below the holder's key, and is kept as a note: see askWithoutLease
//	leadership          is offered to the candidate, which takes it with its own lease: see Leadership.Transfer in package recipes

// MaxTTLSeconds is the longest TTL of a session.
const MaxTTLSeconds = 24 * 60 * 60

// keepSeconds is how long a tombstone or a note lasts that cannot end with its attempt's lease. An owner that has stopped
// loses that lease within MaxTTLSeconds. One that runs learns of its loss, and when it releases an entry whose creation
// may still be on its way, it moves the tombstone to its own lease.
const keepSeconds = 2 * MaxTTLSeconds

// ErrGone says that a place does not exist any more.
var ErrGone = errors.New("recipes: queue entry deleted")

var errNoLeases = errors.New("recipes: this needs a lease; pass a *clientv3.Client instead of its KV")

// Editor changes the places of other clients.
type Editor struct {
	Send   txn.Sender
	Client *clientv3.Client // for leases; nil if the caller has given only a KV
}

// NewEditor returns an Editor that hedges its requests.
func NewEditor(kv clientv3.KV) Editor {
	client, _ := kv.(*clientv3.Client)
	return Editor{Send: txn.Hedged(kv), Client: client}
}

// Grant returns a new lease that nobody renews.
func (e Editor) Grant(ctx context.Context, ttlSeconds int64) (clientv3.LeaseID, error) {
	if e.Client == nil || e.Client.Lease == nil {
		return clientv3.NoLease, errNoLeases
	}
	granted, err := txn.Hedge(coordv1.WithReserve(ctx), e.Client, func(ctx context.Context) (*clientv3.LeaseGrantResponse, error) {
		return e.Client.Grant(ctx, ttlSeconds)
	})
	if err != nil {
		return clientv3.NoLease, err
	}
	return granted.ID, nil
}

// revoke ends a lease of Grant, even if ctx has ended. If that fails, the lease expires.
func (e Editor) revoke(ctx context.Context, lease clientv3.LeaseID) {
	ctx, cancel := contexts.ForCleanup(ctx)
	defer cancel()
	_, _ = txn.Hedge(ctx, e.Client, func(ctx context.Context) (*clientv3.LeaseRevokeResponse, error) {
		return e.Client.Revoke(ctx, lease)
	})
}

// ExpireLater gives a lease of keepSeconds to a key that was put without one. In this order, a call that is refused
// leaves no lease behind, and one that fails here leaves only a small key that keeps nobody out.
func (e Editor) ExpireLater(ctx context.Context, key string) {
	ctx, cancel := contexts.ForCleanup(ctx)
	defer cancel()
	lease, err := e.Grant(ctx, keepSeconds)
	if err != nil {
		return
	}

	_, _, _ = e.Send(coordv1.WithReserve(ctx), txn.Txn{
		If: []clientv3.Cmp{
			txn.Exists(key),
			clientv3.Compare(clientv3.LeaseValue(key), "=", clientv3.NoLease),
		},
		Then: []clientv3.Op{clientv3.OpPut(key, "", clientv3.WithIgnoreValue(), clientv3.WithLease(lease))},
	})
}
