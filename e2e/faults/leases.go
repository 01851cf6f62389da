package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/history"
	"github.com/coordd/coordd/recipes/retry"
)

// Each lease has a marker key below leaseMarks that only its end deletes, and one more key below
// leasePrefix.
const (
	leasePrefix = "lease/"
	leaseMarks  = leasePrefix + "mark/"
)

const minTTL, maxTTL = 2, 4 // seconds

// rent gets a lease, renews it for a while, and then revokes it or lets it expire. It records only what is certain.
func rent(ctx context.Context, client *clientv3.Client, j *journal, random *rand.Rand) {
	sent := j.now()
	granted, err := client.Grant(within(ctx, requestTimeout), minTTL+random.Int64N(maxTTL-minTTL+1))
	if !j.count(err) {
		return
	}
	id, ttl := granted.ID, time.Duration(granted.TTL)*time.Second
	leaseRecord := &history.LeaseRecord{Lease: int64(id), Key: fmt.Sprintf("%s%016x", leaseMarks, id), Renewals: []history.Renewal{{Sent: sent, TTL: ttl}}}
	_, err = client.Txn(within(ctx, requestTimeout)).Then(
		clientv3.OpPut(leaseRecord.Key, "", clientv3.WithLease(id)),
		clientv3.OpPut(fmt.Sprintf("%salso/%016x", leasePrefix, id), "", clientv3.WithLease(id)),
	).Commit()
	if !j.count(err) {
		return
	}
	for range random.IntN(5) {
		retry.Sleep(ctx, ttl/3)
		sent := j.now()
		if renewed, err := client.KeepAliveOnce(within(ctx, requestTimeout), id); j.count(err) {
			leaseRecord.Renewals = append(leaseRecord.Renewals, history.Renewal{Sent: sent, TTL: time.Duration(renewed.TTL) * time.Second})
		}
	}
	leaseRecord.Revoked = random.IntN(3) == 0
	if leaseRecord.Revoked {
		_, err := client.Revoke(within(ctx, requestTimeout), id)
		j.count(err)
	}
	j.addLeaseRecord(leaseRecord)
}
