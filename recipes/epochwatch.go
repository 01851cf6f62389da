package recipes

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/retry"
)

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
	if s.epoch.denied != nil {
		return // the session has no key that it surely may watch
	}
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
		case <-s.reconnected:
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
	if s.hasSeveralEndpoints() {
		return min(s.ttl, defaultTTL)
	}
	return min(s.ttl, maxCheckInterval)
}

// checkInterval returns the time between two checks of the stream. It is shorter while a call waits for events, and
// for a session with holds, which can be taken away.
func (s *Session) checkInterval() time.Duration {
	switch {
	case s.waiting.Load() > 0:
		return s.checkPeriod() / 2
	case s.stream.Load().watches.Load() > 1, s.shared.started.Load(): // one watch is the epoch's
		return s.checkPeriod()
	}
	// The session holds nothing, and each acquisition compares the epoch itself. So checks need not cost more than renewals.
	const ttlsPerCheck = 6
	return max(maxCheckInterval, ttlsPerCheck*min(s.ttl, maxCheckInterval))
}

// recordRevision reads the store's revision, and gives all members some time to reach it. From then on, a member without it is
// behind.
func (s *Session) recordRevision() {
	if !s.hasSeveralEndpoints() {
		return
	}
	var now *clientv3.GetResponse
	err := s.retry(s.ctx, func(ctx context.Context) (err error) {
		now, err = s.hedgedGet(ctx, EpochKey, clientv3.WithCountOnly())
		return err
	})
	if err != nil {
		return
	}
	if now.Header.Revision < s.settled.Load() { // after a restore
		s.settled.Store(0)
	}
	retry.Sleep(s.ctx, 2*s.hedgeDelay())
	s.settled.Store(now.Header.Revision)
}

// watchEpoch ends the session when the epoch changes. It returns once the watch is created or the session has ended;
// end stops the watch. The first watch starts at the revision at which the epoch was read. Later ones start at the
// present, with since 0, and read the epoch again.
func (s *Session) watchEpoch(since int64) (end context.CancelFunc) {
	ctx, end := context.WithCancel(s.ctx)
	created, tell := context.WithCancel(ctx)
	s.spawn(func() {
		defer tell()
		for backoff := time.Duration(0); retry.Sleep(ctx, backoff); backoff, since = min(s.ttl/10, time.Second), 0 {
			for resp := range s.watch(ctx, EpochKey, clientv3.WithRev(since)) {
				if resp.Created && !resp.Canceled {
					tell()
				}
				if resp.Created && since == 0 || len(resp.Events) > 0 {
					if found, err := s.get(ctx, EpochKey); err == nil {
						_ = s.sameEpoch(found) // a change ends s.ctx
					}
				}
			}
		}
	})
	<-created.Done()
	return end
}
