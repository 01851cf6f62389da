package health

import (
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/cmd/internal/safety"
	"github.com/coordd/coordd/proto/coordv1"
)

const (
	seeSpacePage = "See docs/guides/maintenance.md#the-store-is-full."

	roomyPercent = 75 // of its quota: a store below it is not worth giving up the history
	gainDivisor  = 10 // a step is worth its cost if it frees this part of a store

	// slackBytes is the free space that a defragmentation may leave in a file with large values.
	slackBytes = 8 << 20
	// slackDivisor bounds the slack by a part of the data, where it decides whether keys must be deleted.
	slackDivisor = 4
)

// shrinkPlan has the steps that bring the stores of the healthy members well below their quotas, without the deletion of a key.
type shrinkPlan struct {
	members    []*coordv1.MemberView
	compact    bool
	defragment bool
}

func (v memberView) planShrink() shrinkPlan {
	plan := shrinkPlan{members: slices.DeleteFunc(sortedMembers(v), func(m *coordv1.MemberView) bool { return !v.isHealthy(m) })}
	for _, m := range plan.members {
		status := statusOf(m)
		file := status.GetDbSize()
		inUse := status.GetDbSizeInUse()
		quota := status.GetDbSizeQuota()
		defragmented := min(file, inUse+slackBytes)
		if exceeds(defragmented, quota, roomyPercent) && m.GetState().GetHistoryBytes() >= inUse/gainDivisor {
			plan.compact = true
		}
		if plan.compact || isNearlyFull(file, quota) || (exceeds(file, quota, roomyPercent) && file-inUse >= file/gainDivisor) {
			plan.defragment = true
		}
	}
	return plan
}

// obstacle returns a remedy for what keeps the plan from helping, or "".
func (plan shrinkPlan) obstacle() string {
	for _, m := range plan.members {
		quota := statusOf(m).GetDbSizeQuota()
		left := statusOf(m).GetDbSizeInUse()
		if plan.compact {
			left -= m.GetState().GetHistoryBytes()
		}
		shrunk := min(statusOf(m).GetDbSize(), left+min(slackBytes, left/slackDivisor))
		switch {
		case quota == 0, isNearlyFull(shrunk, quota) && m.GetState().HistoryBytes == nil:
			return m.Label() + " does not tell how much a compaction would free."
		case isNearlyFull(shrunk, quota):
			return "Current keys fill the store, so a compaction alone would not help. Delete keys that you do not need, " +
				"and check again for the commands that free their space. Or raise the quota."
		case plan.defragment && !fitsCopy(m, left):
			return noRoomForCopy(m)
		}
	}
	return ""
}

// adviseShrink completes the problem of a store that is full or nearly so.
func (v memberView) adviseShrink(p Problem) Problem {
	if why := v.whyNotShrink(); why != "" {
		p.Remedy = notYet(why) + " " + seeSpacePage
		return p
	}
	p.Commands = v.showUsage()
	plan := v.planShrink()
	if obstacle := plan.obstacle(); obstacle != "" {
		p.Remedy = obstacle + " " + seeSpacePage
		return p
	}
	if plan.compact && v.undoSource > 0 {
		p.Remedy = fmt.Sprintf("An undo from revision %d may be unfinished, and a compaction would delete the rest of its keys. "+
			"To finish it, raise the quota and run it again. If it is finished, compact the history. %s", v.undoSource, seeSpacePage)
		return p
	}

	p.Remedy = "The members that work have room."
	if plan.defragment {
		p.Remedy = "Release the free space in the store files. No data is lost."
	}
	if plan.compact {
		p.Remedy = "Give up the history, and release its space. Current values stay."
		compaction := fmt.Sprintf("coordctl compaction --physical %d", v.revision())
		p.Commands = append(p.Commands, commented(compaction, "deletes the history of all keys, which undo needs"))
	}
	if plan.defragment {
		p.Commands = append(p.Commands, v.defragment(plan.members...))
	}
	if silent := v.silent(); len(silent) > 0 {
		p.Remedy += " Check again after the return of " + few(silent) + ": a file that is still full raises the alarm."
	}
	if p.Code == StoreFull {
		p.Commands = append(p.Commands, commented("coordctl alarm disarm", "lets the cluster accept new data"))
	}
	return p
}

// whyNotShrink also makes sure that the only alarms are those of quotas, because a disarm ends all alarms.
func (v memberView) whyNotShrink() string {
	switch {
	case len(v.alarmed(pb.AlarmType_CORRUPT)) > 0:
		return "the alarm CORRUPT is active"
	case slices.Contains(v.alarmed(pb.AlarmType_NOSPACE), coordv1.DiskAlarmID):
		return "the disks are full"
	}
	return safety.WhyNotChange(v.ObserveMembersResponse)
}

// adviseDefragment completes the problem of a store file that is mostly free space.
func (v memberView) adviseDefragment(p Problem, m *coordv1.MemberView) Problem {
	switch why := safety.WhyNotChange(v.ObserveMembersResponse); {
	case why != "":
		p.Remedy = notYet(why)
	case !fitsCopy(m, statusOf(m).GetDbSizeInUse()):
		p.Remedy = noRoomForCopy(m)
	case m.GetState().GetStuck():
		p.Remedy = notYet(m.Label() + " applies no writes")
	case v.isEtcd && v.WhyNotStop(m.GetId()) != nil:
		p.Remedy = "A defragmentation blocks a member of etcd, and the cluster needs this one. See docs/guides/maintenance.md."
	default:
		p.Commands = []string{v.defragment(m)}
	}
	return p
}

// fitsCopy reports whether the disk of a member, as far as it is known, holds a second store of some size.
func fitsCopy(m *coordv1.MemberView, bytes int64) bool {
	disk := m.GetState().GetDisk()
	return disk == nil || disk.GetFreeBytes() > bytes+disk.GetHeadroomBytes()
}

func noRoomForCopy(m *coordv1.MemberView) string {
	return "A defragmentation copies the store, and the disk of " + m.Label() + " has no room for that. Enlarge its volume first."
}

func (v memberView) defragment(members ...*coordv1.MemberView) string {
	targets := "--cluster"
	if len(members) < len(v.GetMembers()) {
		targets = endpointsFlag(members...)
	}
	cost := "loads one disk at a time; the members keep serving"
	if v.isEtcd {
		cost = "blocks one member at a time"
	}
	return commented("coordctl defrag "+targets, cost)
}

func (v memberView) showUsage() []string {
	if v.isEtcd {
		return nil
	}
	return []string{commented("coordctl du", "shows what fills the store")}
}
