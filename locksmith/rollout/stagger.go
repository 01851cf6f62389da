package rollout

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

// A machine needs about thirty requests to join the queue. If thousands did that in the same second, their requests would time
// out, and their leases would end. Only a few of them can go down at once, so the others lose nothing if they join later.
//
// This only spreads the load. No limit and no stage relies on it.

const (
	joinBurst    = 100                    // machines that join the queue at once
	joinInterval = 100 * time.Millisecond // between each of the others and the next
)

// NoticeTime is how long a machine at the back of a large rollout may take to notice its start, or a change.
const NoticeTime = time.Minute

// IsLarge reports whether the machines of the rollout are too many to act at once.
func (r *Rollout) IsLarge() bool { return r.Machines > joinBurst }

// JoinTime returns how long all machines of the rollout take to join the queue.
func (r *Rollout) JoinTime() time.Duration { return delayAt(r.Machines) }

func delayAt(position int) time.Duration {
	return time.Duration(max(0, position-joinBurst)) * joinInterval
}

// JoinDelay returns how long the machine waits before it joins the queue, from when its rollout lets all of its stage go.
// It assumes that the machines which are done had the lowest ranks.
func (a *Assignment) JoinDelay() time.Duration {
	if a.Target.Attempt > 1 { // an operator waits for this machine
		return 0
	}
	done := a.Rollout.Machines - a.Rollout.Pending
	return delayAt(a.Target.Rank - done)
}

// A large fleet must not ask its mirror all at once either. The records are close together, so that they have the same versions.
const (
	maxRecordTime    = time.Minute
	maxDownloadTime  = 30 * time.Minute
	downloadInterval = time.Second // between two machines, unless that would exceed maxDownloadTime
)

// RecordDelay returns how long the machine waits before it refreshes its package index for an update.
func (a *Assignment) RecordDelay() time.Duration { return a.spread(joinInterval, maxRecordTime) }

// DownloadDelay returns how long the machine waits between that refresh and the download of its packages.
func (a *Assignment) DownloadDelay() time.Duration {
	return a.spread(downloadInterval, maxDownloadTime)
}

// spread is JoinDelay with another interval. The interval shrinks if the last machine would wait longer than limit.
func (a *Assignment) spread(interval, limit time.Duration) time.Duration {
	interval = min(interval, limit/time.Duration(max(1, a.Rollout.Machines)))
	position := int64(a.JoinDelay() / joinInterval)
	return time.Duration(position) * interval
}

// SortKey orders the machines of a large rollout by stage and priority, as the queue does. A hash shuffles equals, so that all
// zones are near the front. Agents compare their own key with Rollout.Front, so its form must not change.
func SortKey(id string, stage, priority int) string {
	hash := sha256.Sum256([]byte(id))
	return fmt.Sprintf("%02d-%02d-%x", stage, slots.MaxPriority-priority, hash[:4])
}

// rank sets the ranks and the front of a large rollout. A holder gets no rank: the rollout may be its repair, for which all
// others wait.
func (v *View) rank(holders []slots.Record) {
	if !v.IsLarge() {
		return
	}
	var sorted []*Target
	for i := range v.Targets {
		sorted = append(sorted, &v.Targets[i].Target)
	}
	slices.SortStableFunc(sorted, func(a, b *Target) int { return cmp.Compare(a.sortKey, b.sortKey) })
	v.Front = sorted[joinBurst-1].sortKey
	for i, t := range sorted {
		if !slices.ContainsFunc(holders, func(r slots.Record) bool { return r.ID == t.ID }) {
			t.Rank = i + 1
		}
	}
}
