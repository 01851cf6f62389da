package maintenance

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore"
)

const (
	// DefaultQuotaBytes is etcd's default limit.
	DefaultQuotaBytes = 2 << 30
	// quotaInterval is the time between checks for writes that came through other members. The
	// store is flushed about as often.
	quotaInterval = 500 * time.Millisecond
	// The reserve for history is this part of the quota, and at least minReserveBytes.
	reserveDivisor  = 16
	minReserveBytes = 4 << 20
)

// Quota limits the size of a member's store. It refuses requests that would exceed the limit, and
// raises the alarm NOSPACE, which makes all members refuse writes. Its methods are safe for
// concurrent use.
type Quota struct {
	Member
	Bytes int64      // negative: no limit
	Disks *DiskGuard // nil: the disks set no limit

	observed int64        // on an observer, its quota before Observe
	accepted atomic.Int64 // size of the file that AcceptFile found without room; 0 once MakeRoom has defragmented it
	recent   recentWrites
}

// Observe makes this the quota of an observer. The members check their stores, but they do not check the history of the writes
// that an observer passes on. It does that itself, and takes its own quota for theirs.
func (q *Quota) Observe() { q.observed, q.Bytes = q.Bytes, -1 }

// AcceptFile accepts the file that the store has now. It may have grown while this machine was an observer, without a quota.
// If it lacks room, MakeRoom defragments it, and until then its free pages refuse no write, unless the file grows.
func (q *Quota) AcceptFile() {
	if !q.HasRoom() {
		total, _ := q.Store.Size()
		q.accepted.Store(total)
	}
}

// AsMember returns the quota that this machine has or would have as a member; negative: none. The history of prefixes and
// the reserve are parts of it.
func (q *Quota) AsMember() int64 { return cmp.Or(q.observed, q.Bytes) }

// Allows reports whether the store has space for a request. Requests that take no space
// always pass. If it returns false, call Raise.
func (q *Quota) Allows(req proto.Message) bool {
	cost := kvcore.Cost(req)
	return cost == 0 || q.allows(int64(cost))
}

// ReserveBytes returns how much history all users together may write from the reserve.
func (q *Quota) ReserveBytes() int64 {
	bytes := max(q.AsMember()/reserveDivisor, minReserveBytes)
	if q.AsMember() < 0 { // other members may have a quota
		bytes = DefaultQuotaBytes / reserveDivisor
	}
	if q.Disks != nil && q.HasDiskAlarm() {
		return min(bytes, q.Disks.reserveBytes())
	}
	return bytes
}

// allows reports whether this many more bytes may be written.
func (q *Quota) allows(bytes int64) bool {
	accepted := q.accepted.Load() // first: if MakeRoom has cleared it, the size must be that of the new file
	total, inUse := q.Store.Size()
	if total <= accepted {
		total = inUse
	}
	return q.fits(bytes, total, inUse)
}

// fits reports whether a file of this size has space for more bytes. Data that are not flushed yet first fill free pages.
func (q *Quota) fits(bytes, total, inUse int64) bool {
	if q.Bytes < 0 {
		return true
	}
	growth := max(0, int64(q.Store.Unflushed())-(total-inUse))
	return total+growth+bytes < q.Bytes
}

// Raise raises the alarm for this member and reports whether it is raised. After a
// failure, the next request without space tries again.
func (q *Quota) Raise(ctx context.Context) bool {
	self := q.Node.Status().ID
	if q.Store.HasAlarm(pb.AlarmType_NOSPACE, self) {
		return true
	}
	total, inUse := q.Store.Size()
	advice := "compact, defragment, then disarm the alarm NOSPACE"
	if q.Store.Retention() > 0 {
		advice = "compact, or raise the quota; 'coordctl retention' says what the alarm NOSPACE waits for"
	}
	q.Logger.Warn("the store has reached its quota: "+advice,
		"bytes", total, "in_use_bytes", inUse, "quota_bytes", q.Bytes)
	return q.raise(ctx, pb.AlarmType_NOSPACE, self)
}

// Run raises the alarm if a write was applied and the store has reached its quota, until
// ctx ends: other members, which may have a larger quota, accept writes too. As in etcd,
// an alarm that was disarmed comes back only with another write.
func (q *Quota) Run(ctx context.Context) {
	checked := q.writes()
	q.Repeat(ctx, quotaInterval, func(ctx context.Context) {
		if writes := q.writes(); writes != checked && (q.allows(0) || q.Raise(ctx)) {
			checked = writes
		}
	})
}

// alarms counts the members with the alarm NOSPACE.
func (q *Quota) alarms() (n int64) {
	for _, a := range q.Store.Alarms() {
		if a.Alarm == pb.AlarmType_NOSPACE {
			n++
		}
	}
	return n
}

// diskAlarms is 1 during the alarm of full disks, and otherwise 0.
func (q *Quota) diskAlarms() int {
	if q.HasDiskAlarm() {
		return 1
	}
	return 0
}

// writes counts the applied operations that take space.
func (q *Quota) writes() uint64 {
	counts := q.Store.Counts()
	return counts.Puts.Load() + counts.LeasesGranted.Load()
}
