package recipes

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Tools has the calls of package admin. The tests of this package cannot import that, because it imports recipes, so
// TestMain fills them in.
var Tools struct {
	Break        func(ctx context.Context, kv clientv3.KV, key string, revision int64, by Holder) error
	BumpEpoch    func(context.Context, clientv3.KV) (uint64, error)
	ReadEpoch    func(context.Context, clientv3.KV) (epoch uint64, modRevision int64, err error)
	KeyPrefixes  func(namePrefix string) []string
	EtcdLockKeys func(key string) []string

	Kinds     func() []Kind
	List      func(ctx context.Context, kv clientv3.KV, prefix string) ([]Listing, error)
	ListNames func(context.Context, *clientv3.Client, []Kind, []string) ([]KindListing, error)

	RetryJob  func(ctx context.Context, kv clientv3.KV, name string) (time.Time, error)
	CancelJob func(ctx context.Context, s *Session, name string) (JobRun, error)
	RefuseJob func(ctx context.Context, s *Session, name string) error
	ErrNoRun  error
}

// Listing is admin.Listing.
type Listing struct {
	Name, Path string
	Limit      *int64
	Places     []Place
}

// KindListing is admin.KindListing.
type KindListing struct {
	Kind     Kind
	Listings []Listing
	Covers   func(name string) bool
}

// listKind returns the listings of all names of a kind.
func listKind(ctx context.Context, c *clientv3.Client, kind, prefix string) ([]Listing, error) {
	all, err := Tools.ListNames(ctx, c, []Kind{{kind, prefix}}, nil)
	if err != nil {
		return nil, err
	}
	return all[0].Listings, nil
}
