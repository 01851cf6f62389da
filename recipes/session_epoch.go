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
	"github.com/coordd/coordd/recipes/retry"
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
	if err == nil && s.epoch.Text == "" && s.store.translatesKeys {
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

// listen watches the epoch. It replaces the watch
//
//   - from time to time, to check the session's stream. A member that is stopped, or whose machine has failed, breaks no
//     connection, and the client notices it only if it is configured to ping. A member that is cut off or waits for its
//     disk even answers, but has no events.
//   - when keepAlive had to open a new stream. All members may have been stopped and a backup restored. The watch that the
//     client has resumed may then wait for a revision that the restored store reaches much later.
//
// The new watch begins before the old one ends, so that the client keeps the stream open.
func (s *Session) listen() {
	end := s.watchEpoch(s.epoch.ReadAt)
	if s.client.ActiveConnection() == nil {
		return // coordd's own client has no stream to lose
	}
	tick := min(s.ttl, defaultTTL) / 2
	period := time.Tick(tick)
	for started := time.Now(); ; {
		select {
		case <-s.ctx.Done():
			return
		case <-s.renewals.reconnected:
		case <-period:
			if time.Since(started) <= s.checkInterval()-tick/2 { // ticks are not exact
				continue
			}
		}
		started = time.Now()
		s.recordRevision()
		former := end
		end = s.watchEpoch(0)
		former()
	}
}

// maxCheckInterval bounds the time between two checks of a stream that watches holds.
const maxCheckInterval = time.Minute

const defaultTTL = DefaultTTLSeconds * time.Second

// checkPeriod is the time between two checks of a stream that watches holds. If another member could serve the stream, a
// long TTL is no reason to wait longer for one that is degraded.
func (s *Session) checkPeriod() time.Duration {
	if s.store.canHedge() {
		return min(s.ttl, defaultTTL)
	}
	return min(s.ttl, maxCheckInterval)
}

// checkInterval returns the time between two checks of the stream. It is shorter while a call waits for events, and
// for a session with holds, which can be taken away.
func (s *Session) checkInterval() time.Duration {
	switch {
	case s.watches.IsAwaited():
		return s.checkPeriod() / 2
	case s.watches.IsInUse():
		return s.checkPeriod()
	}
	// The session holds nothing, and each acquisition compares the epoch itself. So checks need not cost more than renewals.
	const ttlsPerCheck = 6
	return max(maxCheckInterval, ttlsPerCheck*min(s.ttl, maxCheckInterval))
}

// recordRevision reads the store's revision, and gives all members some time to reach it. From then on, a member without it is
// behind.
func (s *Session) recordRevision() {
	if !s.store.canHedge() {
		return
	}
	var now *clientv3.GetResponse
	err := s.store.repeat(s.ctx, func(ctx context.Context) (err error) {
		now, err = s.store.get(ctx, EpochKey, clientv3.WithCountOnly())
		return err
	})
	if err != nil {
		return
	}
	if now.Header.Revision < s.watches.Settled.Load() { // after a restore
		s.watches.Settled.Store(0)
	}
	retry.Sleep(s.ctx, 2*s.store.hedgeDelay())
	s.watches.Settled.Store(now.Header.Revision)
}

// watchEpoch ends the session when the epoch changes. It returns once the watch is created or the session has ended;
// end stops the watch. The first watch starts at the revision at which the epoch was read. Later ones start at the
// present, with since 0, and read the epoch again.
func (s *Session) watchEpoch(since int64) (end context.CancelFunc) {
	ctx, end := context.WithCancel(s.ctx)
	created, tell := context.WithCancel(ctx)
	s.tasks.Go(func() {
		defer tell()
		for backoff := time.Duration(0); retry.Sleep(ctx, backoff); backoff, since = min(s.ttl/10, time.Second), 0 {
			for resp := range s.watches.Watch(ctx, EpochKey, clientv3.WithRev(since)) {
				if resp.Created && !resp.Canceled {
					tell()
				}

				mayHaveMissed := resp.Created && since == 0
				if !mayHaveMissed && len(resp.Events) == 0 {
					continue
				}
				if found, err := txn.ReadKey(ctx, s.store.read, EpochKey); err == nil {
					_ = s.sameEpoch(found) // a change ends s.ctx
				}
			}
		}
	})
	<-created.Done()
	return end
}
