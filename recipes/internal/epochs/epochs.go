// Package epochs reads the epoch of a store: see recipes.EpochKey.
package epochs

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// ErrNoEpoch says that the key of an epoch has another value.
var ErrNoEpoch = errors.New("not an epoch, which is a decimal number of 64 bits")

// Epoch is the answer to a read of an epoch's key.
type Epoch struct {
	Number      uint64
	Text        string // the value of the key, "" while there is none
	ModRevision int64  // of the key, 0 while there is none
	ReadAt      int64  // the store's revision
	Cluster     uint64
}

// Read reads the epoch in a key, linearizably.
func Read(ctx context.Context, kv clientv3.KV, key string) (Epoch, error) {
	resp, err := txn.NewReads(kv).Get(ctx, key)
	if err != nil {
		return Epoch{}, fmt.Errorf("recipes: read the epoch: %w", err)
	}

	e := Epoch{ReadAt: resp.Header.GetRevision(), Cluster: resp.Header.GetClusterId()}
	if len(resp.Kvs) == 0 {
		return e, nil
	}

	e.Text, e.ModRevision = string(resp.Kvs[0].Value), resp.Kvs[0].ModRevision
	e.Number, err = strconv.ParseUint(e.Text, 10, 64)
	if err != nil {
		return Epoch{}, fmt.Errorf("recipes: the value of %s is %.40q, %w", key, e.Text, ErrNoEpoch)
	}
	return e, nil
}

// Unchanged returns a condition that is true while the store has this epoch. It compares the value, because after a
// restore another epoch can have the same revision.
func (e Epoch) Unchanged() clientv3.Cmp {
	if e.Text == "" {
		return txn.Absent(reserved.Epoch)
	}
	return clientv3.Compare(clientv3.Value(reserved.Epoch), "=", e.Text)
}

// Matches reports whether the key of the epoch, or nil if there is none, has this epoch.
func (e Epoch) Matches(kv *mvccpb.KeyValue) bool {
	if kv == nil {
		return e.Text == ""
	}
	return e.Text != "" && string(kv.Value) == e.Text
}
