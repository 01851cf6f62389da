package main

import (
	"fmt"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/internal/wire"
	"github.com/coordd/coordd/e2e/must"
)

// longTTLSeconds is the TTL of leases that must not expire. It is long, so that renewals, three per TTL, do not
// affect the measurements.
const longTTLSeconds = 600

// keepAlive is a number of clients that each renew one lease continuously on a separate stream.
func keepAlive(clients, connections int) measure {
	return func(t *experiment.T, s *system) result {
		base := grant(t, s, clients, func() int64 { return longTTLSeconds })
		renewals := make([]*wire.Request, clients)
		for i := range renewals {
			renewals[i] = renewal(base + int64(i))
		}
		renew := operation{stream: true, request: func(i int) *wire.Request { return renewals[i] }, check: renewedFor(longTTLSeconds)}
		return loop(clients, connections, renew).drive(t, s)
	}
}

func renewal(lease int64) *wire.Request {
	return wire.NewRequest(pb.Lease_LeaseKeepAlive_FullMethodName, &pb.LeaseKeepAliveRequest{ID: lease}, nil)
}

// renewedFor returns the check of the answer to a renewal.
func renewedFor(ttlSeconds int) func(*client, []byte) error {
	return func(_ *client, answer []byte) error {
		return expect(endsWith(answer, 3, ttlSeconds), "the TTL of its lease")
	}
}

// grant creates n leases with consecutive IDs, and returns the first one.
func grant(t *experiment.T, s *system, n int, ttlSeconds func() int64) (base int64) {
	base = rand.Int64N(1 << 62)
	times(n, func(i int) *wire.Request {
		lease := &pb.LeaseGrantRequest{ID: base + int64(i), TTL: ttlSeconds()}
		return wire.NewRequest(pb.Lease_LeaseGrant_FullMethodName, lease, nil)
	}).exhaust(t, s)
	return base
}

// leasedPrefix is the prefix of the keys attached to expiring leases.
const leasedPrefix = "bench/l/"

// attach puts a key for each of n leases from base on. In etcd's layout, the i-th key holds the lock leasedPrefix + i.
func attach(t *experiment.T, s *system, n int, base int64) {
	each(n, func(i int) *pb.RequestOp {
		return putOp(fmt.Appendf(nil, "%s%d/1", leasedPrefix, i), nil, base+int64(i))
	}).exhaust(t, s)
}

// massExpiry lets many leases, each with one key, expire in the same second, beside puts. It measures the puts, and how
// long after that second the last key is deleted.
func massExpiry(leases int, puts load) measure {
	return func(t *experiment.T, s *system) result {
		lead := s.duration + 15*time.Second // to measure the puts alone, and to create the leases
		quiet := puts.drive(t, s)
		due, client := time.Now().Add(lead), s.client(t)
		attach(t, s, leases, grant(t, s, leases, func() int64 { return int64(time.Until(due) / time.Second) }))
		t.Sleep(time.Until(due.Add(-1500 * time.Millisecond))) // the first lease expires 1 s before due
		if n := countKeys(t, client, leasedPrefix); n != leases {
			t.Fatalf("only %d of %d leases exist shortly before their expiry", n, leases)
		}
		return puts.lateness(t, s, due, func() {
			for countKeys(t, client, leasedPrefix) > 0 {
				t.Sleep(20 * time.Millisecond)
			}
		}).comparedWith(quiet)
	}
}

// lateness measures the load until await returns, and how long after due that is.
func (l load) lateness(t *experiment.T, s *system, due time.Time, await func()) result {
	var after time.Duration
	r := l.driveWhile(t, s, func() {
		await()
		after = max(0, time.Since(due))
	})
	r[took] = after.Seconds()
	return r
}

func countKeys(t *experiment.T, client *clientv3.Client, prefix string) int {
	return int(must.Get(client.Get(t, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())).Count)
}

// awaitKeys waits until at least n keys begin with prefix.
func awaitKeys(t *experiment.T, client *clientv3.Client, prefix string, n int) {
	for countKeys(t, client, prefix) < n {
		t.Sleep(20 * time.Millisecond)
	}
}
