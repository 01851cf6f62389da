package recipes

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// EpochKey is the key of the store's epoch, a decimal number; without the key the epoch is 0. The epoch is part of
// every token, because revisions of two epochs cannot be compared. It must rise whenever the store's revisions may have
// gone back, as after a restore from a backup. A restored or forced coordd cluster raises it before it lets a client
// write. For other stores call BumpEpoch before any client reconnects.
const EpochKey = reserved.Epoch

// ReadEpoch reads the epoch, linearizably, and the mod revision of its key, 0 if there is no key. A transaction that
// compares this mod revision commits only while the epoch is unchanged. It is an error if the value is not an epoch.
func ReadEpoch(ctx context.Context, kv clientv3.KV) (epoch uint64, modRevision int64, err error) {
	found, err := getEpoch(ctx, kv, EpochKey)
	return found.number, found.revision, err
}

func getEpoch(ctx context.Context, kv clientv3.KV, key string) (epoch, error) {
	resp, err := txn.NewReads(kv).Get(ctx, key)
	if err != nil {
		return epoch{}, fmt.Errorf("recipes: read the epoch: %w", err)
	}
	e := epoch{seen: resp.Header.GetRevision(), cluster: resp.Header.GetClusterId()}
	for _, found := range resp.Kvs {
		e.text, e.revision = string(found.Value), found.ModRevision
		if e.number, err = strconv.ParseUint(e.text, 10, 64); err != nil {
			return epoch{}, fmt.Errorf("recipes: the value of %s is %.40q, %w", key, e.text, errNoEpoch)
		}
	}
	return e, nil
}

// BumpEpoch raises the epoch and returns it: the Unix time in microseconds or, if that is not greater, the old epoch
// plus one. So two clusters that are restored from one backup have different epochs. If the user may read all keys,
// BumpEpoch lists them and also raises the epochs of namespaces: the numbers in keys that end in EpochKey. After an
// error some epochs may have been raised, which does no harm. Sessions that began earlier keep the old epoch in their
// tokens.
func BumpEpoch(ctx context.Context, kv clientv3.KV) (uint64, error) {
	epoch, err := raiseEpoch(ctx, kv, EpochKey)
	if err != nil {
		return 0, err
	}
	var below []string
	_, err = eachKey(ctx, kv, "\x00", 0, func(kv *mvccpb.KeyValue) {
		if namespace, ok := strings.CutSuffix(string(kv.Key), EpochKey); ok && namespace != "" {
			below = append(below, string(kv.Key))
		}
	}, clientv3.WithRange("\x00"), clientv3.WithKeysOnly(), clientv3.WithLimit(epochScanPage))
	if err != nil && !storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		return 0, fmt.Errorf("recipes: look for the epochs of namespaces: %w", err)
	}
	for _, key := range below {
		if _, err := raiseEpoch(ctx, kv, key); err != nil && !errors.Is(err, errNoEpoch) {
			return 0, err
		}
	}
	return epoch, nil
}

// epochScanPage is how many keys BumpEpoch lists in one request.
const epochScanPage = 10_000

var errNoEpoch = errors.New("not an epoch, which is a decimal number of 64 bits")

func raiseEpoch(ctx context.Context, kv clientv3.KV, key string) (uint64, error) {
	for {
		old, err := getEpoch(ctx, kv, key)
		if err != nil {
			return 0, err
		}
		if old.number == math.MaxUint64 {
			return 0, fmt.Errorf("recipes: epoch %d is the last there is: put a lower one that was never in use into %s", old.number, key)
		}
		epoch := max(old.number+1, uint64(max(time.Now().UnixMicro(), 0)))
		resp, err := kv.Txn(ctx).
			If(txn.ModifiedAt(key, old.revision)).
			Then(clientv3.OpPut(key, strconv.FormatUint(epoch, 10))).
			Commit()
		if err != nil {
			return 0, fmt.Errorf("recipes: raise the epoch: %w", err)
		}
		if resp.Succeeded {
			return epoch, nil
		}
	}
}

// epoch is what a session knows of the store's epoch.
type epoch struct {
	number uint64
	text   string // the value of EpochKey, "" while there is no such key
	// revision is the mod revision of EpochKey, 0 while there is no such key.
	revision int64
	seen     int64 // the store's revision when it was read
	cluster  uint64
	// denied is the reason if the session may not read the epoch. It can then acquire nothing that has a token.
	denied error
}

// readEpoch reads the epoch for the session. Locks in etcd's layout need no permission for it.
func (s *Session) readEpoch(ctx context.Context) (err error) {
	s.epoch, err = getEpoch(ctx, s.client, EpochKey)
	if storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		s.epoch.denied = fmt.Errorf("recipes: the user needs the permission to read %s: %w", EpochKey, err)
		return nil
	}
	if err == nil && s.epoch.text == "" && s.translated {
		return s.beginEpoch(ctx)
	}
	return err
}

// beginEpoch creates the epoch of a namespace, if the user may: a restore raises only the epochs that exist. A new
// epoch ends the sessions that began without one, so beginEpoch creates none while anybody holds or waits.
func (s *Session) beginEpoch(ctx context.Context) error {
	unused := clientv3.Compare(clientv3.LeaseValue(reserved.Recipes).WithPrefix(), "=", clientv3.NoLease)
	_, err := s.client.Txn(ctx).
		If(txn.Absent(EpochKey), unused).
		Then(clientv3.OpPut(EpochKey, strconv.FormatInt(time.Now().UnixMicro(), 10))).
		Commit()
	switch {
	case storeerr.Is(err, rpctypes.ErrPermissionDenied):
		return nil
	case err != nil:
		return err
	}
	s.epoch, err = getEpoch(ctx, s.client, EpochKey) // perhaps another session created it
	return err
}

// txn.Unchanged returns a condition that is true while the store has the session's epoch. It compares the value: after a
// restore another epoch can have the same revision.
func (e epoch) unchanged() clientv3.Cmp {
	if e.text == "" {
		return txn.Absent(EpochKey)
	}
	return clientv3.Compare(clientv3.Value(EpochKey), "=", e.text)
}

// sameEpoch ends the session if EpochKey, or nil if there is no such key, does not have the session's epoch.
func (s *Session) sameEpoch(found *mvccpb.KeyValue) error {
	if string(found.GetValue()) == s.epoch.text && (found == nil) == (s.epoch.text == "") {
		return nil
	}
	s.end(ErrEpochChanged)
	return context.Cause(s.ctx)
}
