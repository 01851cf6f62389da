package maintenance

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/proto/coordv1"
)

// In a cluster with a retention, the alarm NOSPACE ends by itself. The quota limits the file, which a compaction does not
// shrink. So during the alarm each member without room defragments its store, and the leader disarms when all have room.
// If it does so too early, the next write raises the alarm again.

const (
	// roomDivisor says which part of its quota a member must have free. With less, the alarm would return at once.
	roomDivisor = 10
	// growthDivisor says by which part of the quota the file must grow until it is defragmented again.
	growthDivisor = 100
	// A failed defragmentation is repeated after a pause that doubles: it may have filled the disk.
	minDefragmentBackoff = time.Minute
	maxDefragmentBackoff = time.Hour
)

// HasRoom reports whether so much of the quota is free that the alarm NOSPACE may end. Free pages always count here: a
// defragmentation may not release all of them.
func (q *Quota) HasRoom() bool {
	total, inUse := q.Store.Size()
	return q.fits(q.Bytes/roomDivisor, total, inUse)
}

// endsByItself returns the NOSPACE alarms, if the cluster has a retention. It leaves that of full disks to DiskGuard.
func (m *Member) endsByItself() []*pb.AlarmMember {
	if m.Store.Retention() == 0 {
		return nil
	}
	return slices.DeleteFunc(m.Store.Alarms(), func(a *pb.AlarmMember) bool { return a.Alarm != pb.AlarmType_NOSPACE || coordv1.IsDiskAlarm(a) })
}

// defragmented is the state of a store after a defragmentation.
type defragmented struct{ compactRevision, bytes int64 }

// MakeRoom defragments the store while it lacks room during the alarm: at first, after each compaction, and when the file has
// grown. It also does so once after [Quota.AcceptFile]. It returns when ctx ends. defragment must first flush the store.
func (q *Quota) MakeRoom(ctx context.Context, defragment func(context.Context) error) {
	var last *defragmented
	backoff := minDefragmentBackoff
	q.Repeat(ctx, retentionInterval, func(ctx context.Context) {
		oversized := q.accepted.Load() > 0
		if !oversized && len(q.endsByItself()) == 0 {
			last, backoff = nil, minDefragmentBackoff
			return
		}
		if !oversized && (q.HasRoom() || !q.changedSince(last)) {
			return
		}
		compacted := q.Store.CompactRevision()
		if q.Store.Corrupt(q.Node.Status().ID) || q.Store.AwaitCompaction(ctx, compacted) != nil {
			return
		}
		switch err := defragment(ctx); {
		case ctx.Err() != nil:
		case err != nil:
			q.Logger.Warn("cannot defragment the full store; trying again", "error", err, "after", backoff)
			q.Sleep(ctx, backoff)
			backoff = min(2*backoff, maxDefragmentBackoff)
		default:
			q.accepted.Store(0)
			total, _ := q.Store.Size()
			q.Logger.Info("defragmented the full store", "bytes", total, "quota_bytes", q.Bytes, "has_room", q.HasRoom())
			last = &defragmented{compacted, total}
		}
	})
}

// changedSince reports whether another defragmentation may free space. The alarm may have ended and returned between two looks.
func (q *Quota) changedSince(last *defragmented) bool {
	total, _ := q.Store.Size()
	return last == nil || q.Store.CompactRevision() != last.compactRevision || total > last.bytes+q.Bytes/growthDivisor
}

// DisarmNoSpace ends the alarm while this member is the leader, until ctx ends. members returns the state of all members.
func (m *Member) DisarmNoSpace(ctx context.Context, members func() *coordv1.ObserveMembersResponse) {
	var logged []string
	m.Repeat(ctx, retentionInterval, func(ctx context.Context) {
		alarms := m.endsByItself()
		if len(alarms) == 0 || !m.Node.Status().IsLeader() {
			logged = nil
			return
		}
		if lacking := withoutRoom(members(), alarms); len(lacking) > 0 {
			if !slices.Equal(lacking, logged) {
				m.Logger.Warn("the alarm NOSPACE ends when every member answers and has a tenth of its quota free", "waits_for", lacking)
			}
			logged = lacking
			return
		}
		for _, a := range alarms {
			request := &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: a.MemberID, Alarm: pb.AlarmType_NOSPACE}
			if !m.propose(ctx, request, "cannot disarm the alarm NOSPACE") {
				return
			}
		}
		m.Logger.Info("disarmed the alarm NOSPACE: every member has room")
	})
}

// WithoutRoom names the members for which the end of the alarm waits. One that lacks an alarm also lacks the writes before it.
func (m *Member) WithoutRoom(now *coordv1.ObserveMembersResponse) []string {
	if alarms := m.endsByItself(); len(alarms) > 0 {
		return withoutRoom(now, alarms)
	}
	return nil
}

func withoutRoom(now *coordv1.ObserveMembersResponse, alarms []*pb.AlarmMember) (names []string) {
	for _, m := range now.GetMembers() {
		lacks := func(a *pb.AlarmMember) bool {
			return !slices.ContainsFunc(m.GetState().GetAlarms(), func(b *pb.AlarmMember) bool { return a.Alarm == b.Alarm && a.MemberID == b.MemberID })
		}
		if !m.GetState().GetHasRoom() || slices.ContainsFunc(alarms, lacks) {
			names = append(names, cmp.Or(m.GetName(), fmt.Sprintf("%x", m.GetId())))
		}
	}
	return names
}
