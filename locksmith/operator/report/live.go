package report

import (
	"context"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/store/mirror"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
)

// usersMaxAge is how long a [Live] remembers whether the store authenticates its clients.
const usersMaxAge = time.Minute

// Live is a copy in memory of the keys of the fleet and its rollouts, for a program that reads them again and again. The embedded
// Mirror keeps the copy up to date. Only one goroutine may use a Live.
type Live struct {
	*mirror.Mirror
	direct *Reader // reads the store itself, not the copy

	hasUsers   bool
	usersAsked time.Time
}

// Live returns a copy of what rd reads. The caller stops it.
func (rd *Reader) Live() *Live {
	return &Live{direct: rd, Mirror: mirror.New(mirror.Config{
		Store: rd.client, MaxAge: mirror.DefaultMaxAge,
		Keys:     clientv3.OpGet(rd.prefix+"/", clientv3.WithPrefix()),
		Triggers: []clientv3.Op{clientv3.OpGet(recipes.EpochKey), rd.store.Records("")},
		Read: func(ctx context.Context, reads ...clientv3.Op) (*clientv3.TxnResponse, error) {
			return slots.Txn(ctx, rd.client, "follow the fleet", nil, reads...)
		},
	})}
}

// Reader brings the copy up to date, and returns a reader of it. A user who may not follow all keys gets a reader of the store.
func (l *Live) Reader(ctx context.Context, now time.Time) (*Reader, error) {
	err := l.Sync(ctx, now)
	if storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		return l.direct, nil
	}
	if err != nil {
		return nil, err
	}
	// The copy has only keys, and cannot tell whether the store authenticates its clients. So ask the store, and pass the answer on.
	if now.Sub(l.usersAsked).Abs() >= usersMaxAge {
		if l.hasUsers, err = l.direct.store.HasUsers(ctx); err != nil {
			return nil, err
		}
		l.usersAsked = now
	}
	return NewReader(l.Client(), l.direct.prefix).KnowingUsers(l.hasUsers), nil
}

// Read returns the report of a rollout from the copy. If that shows the rollout as over, failed or stuck, Read reads it again from
// the store itself, because scripts act on such a result and the copy may lag.
func (l *Live) Read(ctx context.Context, r *rollout.Rollout) (*Report, error) {
	reader, err := l.Reader(ctx, time.Now())
	if err != nil {
		return nil, err
	}
	report, err := reader.Read(ctx, r)
	if err != nil || !report.State.IsOutcome() {
		return report, err
	}
	return l.direct.Read(ctx, r)
}
