package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/contexts"
)

// Holds is for checking and releasing the locks of [LockAll] together.
type Holds []*Hold

// LockAll locks several mutexes, which may be in several clusters, always in the order of their paths. So concurrent
// calls cannot deadlock if they name each lock in the same layout. If one cannot be locked, LockAll unlocks those before
// it. The error is ErrAlreadyHeld if two of them are one lock. LockAll takes one commit for each mutex.
//
// Take no further lock while you hold these, or a deadlock is possible again.
func LockAll(ctx context.Context, mutexes ...*Mutex) (Holds, error) {
	sorted := slices.Clone(mutexes)
	slices.SortFunc(sorted, func(a, b *Mutex) int {
		// Another store can have the same path. Namespaces of one cluster have different epochs.
		x, y := a.session.epoch, b.session.epoch
		byPath := cmp.Compare(strings.TrimSuffix(a.path, "/"), strings.TrimSuffix(b.path, "/")) // in etcd's layout, by name
		return cmp.Or(byPath, cmp.Compare(x.Cluster, y.Cluster), cmp.Compare(x.Text, y.Text))
	})
	for i, m := range sorted {
		if slices.ContainsFunc(sorted[:i], func(other *Mutex) bool { return m.isSame(ctx, other) }) {
			return nil, fmt.Errorf("recipes: lock %s twice: %w", m.path, ErrAlreadyHeld)
		}
	}
	var held Holds
	all := ctx // also ends when one of held ends
	for _, m := range sorted {
		hold, err := m.Lock(all)
		if err == nil {
			held = append(held, hold)
			err = held.Valid() // another hold may have ended meanwhile
		}
		if err != nil {
			release, cancel := contexts.ForRelease(ctx)
			defer cancel()
			return nil, errors.Join(err, held.Unlock(release))
		}
		var stop context.CancelFunc
		all, stop = contexts.Merge(withNested(all, hold), hold.Context())
		defer stop()
	}
	return held, nil
}

// isSame reports whether m and other are surely one lock. Two clusters can have the same locks, even the same cluster
// ID, but not the same leases. If the answer is wrong, as for namespaces, the second Lock finds out.
func (m *Mutex) isSame(ctx context.Context, other *Mutex) bool {
	s, o := m.session, other.session
	common := m.sharesQueue(&other.lock)
	if !common || s == o || s.store.translatesKeys || o.store.translatesKeys {
		return common && s == o
	}
	ctx, cancel := context.WithTimeout(ctx, o.store.timeout())
	defer cancel()
	found, err := o.leases.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: int64(s.lease)})
	return err == nil && found.TTL > 0
}

// Valid returns nil while all locks are owned, else the first loss. See Hold.Valid.
func (h Holds) Valid() error {
	for _, hold := range h {
		if err := hold.Valid(); err != nil {
			return err
		}
	}
	return nil
}

// Remaining returns the shortest Hold.Remaining, 0 if there are no holds.
func (h Holds) Remaining() (least time.Duration) {
	for i, hold := range h {
		if r := hold.Remaining(); i == 0 || r < least {
			least = r
		}
	}
	return least
}

// Guards returns conditions for Txn.If that are all true exactly while the store has every hold as an owner.
func (h Holds) Guards() (all []clientv3.Cmp) {
	for _, hold := range h {
		all = append(all, hold.Guard())
	}
	return all
}

// Unlock unlocks all, the last first, and joins the errors of Hold.Unlock.
func (h Holds) Unlock(ctx context.Context) (err error) {
	for _, hold := range slices.Backward(h) {
		err = errors.Join(err, hold.Unlock(ctx))
	}
	return err
}
