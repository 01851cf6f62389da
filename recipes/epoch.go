package recipes

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/epochs"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// EpochKey is the key of the store's epoch, a decimal number; without the key the epoch is 0. The epoch is part of
// every token, because revisions of two epochs cannot be compared. It must rise whenever the store's revisions may have
// gone back, as after a restore from a backup. A restored or forced coordd cluster raises it before it lets a client
// write. For other stores run `coordctl epoch bump` before any client reconnects.
const EpochKey = reserved.Epoch

// sessionEpoch is what a session knows of the store's epoch.
type sessionEpoch struct {
	epochs.Epoch
	// denied is the reason if the session may not read the epoch. It can then acquire nothing that has a token.
	denied error
}

// readEpoch reads the epoch for the session. Locks in etcd's layout need no permission for it.
func (s *Session) readEpoch(ctx context.Context) (err error) {
	s.epoch.Epoch, err = epochs.Read(ctx, s.client, EpochKey)
	if storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		s.epoch.denied = fmt.Errorf("recipes: the user needs the permission to read %s: %w", EpochKey, err)
		return nil
	}
	if err == nil && s.epoch.Text == "" && s.translated {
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
	s.epoch.Epoch, err = epochs.Read(ctx, s.client, EpochKey) // perhaps another session created it
	return err
}

// sameEpoch ends the session if EpochKey, or nil if there is no such key, does not have the session's epoch.
func (s *Session) sameEpoch(found *mvccpb.KeyValue) error {
	if s.epoch.Matches(found) {
		return nil
	}
	s.end(ErrEpochChanged)
	return context.Cause(s.ctx)
}
