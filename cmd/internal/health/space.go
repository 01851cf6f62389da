package health

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/cmd/internal/safety"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

func judgeSpace(f *facts, found *findings) (State, string) {
	view := f.members.value
	view.undoSource = f.reach.GetUndoSource()
	reporting := slices.DeleteFunc(sortedMembers(view), func(m *coordv1.MemberView) bool { return m.GetState().GetStatus() == nil })
	if len(reporting) == 0 {
		return Unknown, noView
	}
	isFull := view.addAlarms(found)
	areDisksFull := slices.Contains(view.alarmed(pb.AlarmType_NOSPACE), coordv1.DiskAlarmID)
	for _, p := range DiskProblems(view.ObserveMembersResponse) {
		if areDisksFull && slices.Contains(labels(view.Voters()), p.Subject) {
			p.root = string(DisksFull)
		}
		found.add(p)
	}
	for _, m := range reporting {
		view.addStore(found, m, isFull, f.rollingRestart())
	}
	view.addLimits(reporting, f.limits, found)

	largest := slices.MaxFunc(reporting, func(a, b *coordv1.MemberView) int {
		return cmp.Or(cmp.Compare(quotaUse(a), quotaUse(b)), cmp.Compare(statusOf(a).GetDbSize(), statusOf(b).GetDbSize()))
	})
	summary := "the store has " + human.Size(statusOf(largest).GetDbSize())
	if quota := statusOf(largest).GetDbSizeQuota(); quota > 0 {
		summary += " of " + human.Size(quota)
	}
	if f.reach.GetCompactRevision() > 0 || f.reach.GetAwaitsUpgrade() {
		summary += "; the history " + DescribeReach(f.reach)
	}
	if view.isEtcd {
		return Unknown, summary + "; etcd does not tell its disks"
	}
	if at := slices.IndexFunc(reporting, func(m *coordv1.MemberView) bool { return m.GetState().GetDisk() == nil }); at >= 0 {
		if len(reporting[at].GetState().GetMissingFiles()) > 0 {
			return Unknown, summary + "; " + reporting[at].Label() + " has lost its data files"
		}
		return Unknown, summary + "; " + reporting[at].Label() + " does not tell its disk, and may need an upgrade"
	}
	free := func(m *coordv1.MemberView) int64 { return m.GetState().GetDisk().GetFreeBytes() }
	fullest := slices.MinFunc(reporting, func(a, b *coordv1.MemberView) int { return cmp.Compare(free(a), free(b)) })
	return OK, summary + "; the fullest disk has " + human.Size(free(fullest)) + " free"
}

// quotaUse returns the part of its quota that a member's store takes, or 0 without a quota.
func quotaUse(m *coordv1.MemberView) float64 {
	if quota := statusOf(m).GetDbSizeQuota(); quota > 0 {
		return float64(statusOf(m).GetDbSize()) / float64(quota)
	}
	return 0
}

func statusOf(m *coordv1.MemberView) *pb.StatusResponse { return m.GetState().GetStatus() }

// addAlarms adds the alarms NOSPACE, and reports whether a store has reached its quota.
func (v memberView) addAlarms(found *findings) (isFull bool) {
	var full []string
	for _, id := range v.alarmed(pb.AlarmType_NOSPACE) {
		if id != coordv1.DiskAlarmID {
			full = append(full, v.labelOf(id))
			continue
		}
		found.add(Problem{
			Code: DisksFull, Summary: "The cluster refuses new data, because no majority of the voters has room on its disk.",
			Cause: strings.Join(VoterDisks(v.ObserveMembersResponse), ". "), Commands: append(v.showUsage(), showDisk("each voter")),
			root: string(DisksFull),
		})
	}
	if len(full) > 0 {
		slices.Sort(full)
		found.add(v.adviseShrink(Problem{
			Code: StoreFull, Subject: full[0], Summary: "The store is full, so the cluster refuses new data.",
			Cause: "the alarm NOSPACE is active, because the store has reached its quota on " + few(full),
		}))
	}
	return len(full) > 0
}

// addStore adds the problems of one member's store file.
func (v memberView) addStore(found *findings, m *coordv1.MemberView, isFull bool, restart safety.RollingRestart) {
	name, disk := m.Label(), m.GetState().GetDisk()
	file, inUse, quota := statusOf(m).GetDbSize(), statusOf(m).GetDbSizeInUse(), statusOf(m).GetDbSizeQuota()
	usage := fmt.Sprintf("its file has %s, of which %s are in use", human.Size(file), human.Size(inUse))
	switch {
	case isFull:
	case isNearlyFull(file, quota):
		found.add(v.adviseShrink(Problem{
			Code: StoreNearlyFull, Subject: name, Summary: "The store of " + name + " is nearly full.",
			Cause: usage + ", and its quota is " + human.Size(quota),
			root:  string(StoreNearlyFull), // all members have the same keys
		}))
	case file > minFragmentedBytes && inUse < file/2:
		p := Problem{Code: StoreFragmented, Subject: name, Summary: "The store of " + name + " is mostly free space.", Cause: usage}
		found.add(v.adviseDefragment(p, m))
	}
	if fits := disk.GetFittingQuotaBytes(); fits > 0 && fits < quota && diskTrouble(disk, inUse) == "" {
		remedy := "Enlarge the volume, or delete files of other programs from it."
		if restart.Obstacle == "" && !exceeds(file, fits, roomyPercent) { // otherwise the lower quota would soon be reached
			remedy += " " + restart.Advise(fmt.Sprintf("Or restart the member with --quota-backend-bytes below %d", fits)) + "."
		}
		found.add(Problem{
			Code: DiskBelowQuota, Subject: name, Summary: "The disk of " + name + " is too small for its quota.",
			Cause:    fmt.Sprintf("%s, and the quota is %s", freeText(disk), human.Size(quota)),
			Remedy:   remedy,
			Commands: []string{showDisk(name)},
		})
	}
}

// readLimits returns nil after an error: the members' own figure is enough to find the problem.
func readLimits(ctx context.Context, member Connection) []*coordv1.Folder {
	usage, _ := coordv1.NewSpaceClient(member.Conn).GetUsage(ctx, &coordv1.GetUsageRequest{Limited: true})
	return usage.GetFolders()
}

func (v memberView) addLimits(members []*coordv1.MemberView, limits []*coordv1.Folder, found *findings) {
	var percent uint32
	for _, m := range members {
		percent = max(percent, m.GetState().GetLimitUsePercent())
	}
	if percent <= nearlyFullPercent {
		return
	}
	before := len(found.problems)
	for _, l := range limits {
		prefix := string(l.GetPrefix())
		p := Problem{Code: LimitNearlyReached, Subject: prefix, Summary: "The prefix " + prefix + " is at or near its limit, where it takes no more."}
		switch {
		case isNearlyFull(l.GetKeys(), l.GetMaxKeys()):
			p.Cause = fmt.Sprintf("it has %d of %d keys", l.GetKeys(), l.GetMaxKeys())
			p.Commands = v.raiseLimit(l, "--keys", l.GetKeys())
		case isNearlyFull(l.GetBytes(), l.GetMaxBytes()):
			p.Cause = fmt.Sprintf("it has %s of %s", human.Size(l.GetBytes()), human.Size(l.GetMaxBytes()))
			p.Commands = v.raiseLimit(l, "--bytes", l.GetBytes())
		default:
			continue
		}
		found.add(p)
	}
	if len(found.problems) == before {
		found.add(Problem{
			Code: LimitNearlyReached, Summary: fmt.Sprintf("A prefix uses %d %% of its limit, and takes no more at 100 %%.", percent),
			Cause: "its keys, their bytes or their history have grown", Commands: []string{commented("coordctl limit", "as root: shows which")},
		})
	}
}

// raiseLimit returns the command that lets a prefix grow to twice what it uses, if every store and disk has room for that.
func (v memberView) raiseLimit(l *coordv1.Folder, flag string, used int64) []string {
	prefix := input.ShellOperand(string(l.GetPrefix()))
	lacksRoom := func(m *coordv1.MemberView) bool {
		grown := statusOf(m).GetDbSize() + l.GetBytes()
		return exceeds(grown, statusOf(m).GetDbSizeQuota(), roomyPercent) ||
			diskTrouble(m.GetState().GetDisk(), grown) != "" ||
			!fitsCopy(m, l.GetBytes())
	}
	isFull := len(v.alarmed(pb.AlarmType_NOSPACE)) > 0
	if isFull || slices.ContainsFunc(v.GetMembers(), lacksRoom) || safety.WhyNotChange(v.ObserveMembersResponse) != "" {
		return []string{commented("coordctl du "+prefix, "shows what fills it")}
	}
	raise := fmt.Sprintf("coordctl limit %s %d %s", flag, 2*used, prefix)
	return []string{commented(raise, "lets it take about "+human.Size(l.GetBytes())+" more of the store")}
}

func isNearlyFull(used, limit int64) bool { return exceeds(used, limit, nearlyFullPercent) }

// exceeds reports whether more than some percent of a limit are used. A limit that is not positive is none.
func exceeds(used, limit int64, percent float64) bool {
	return limit > 0 && float64(used) > float64(limit)*percent/100
}

// DiskProblems returns a problem for each member and observer that is short of disk space. The view may be nil.
func DiskProblems(view *coordv1.ObserveMembersResponse) []Problem {
	var found findings
	add := func(name string, disk *coordv1.DiskState, inUse int64) {
		trouble := diskTrouble(disk, inUse)
		p := Problem{
			Code: DiskNearlyFull, Subject: name, Summary: "The disk of " + name + " is " + trouble + ".", Cause: freeText(disk),
			Commands: []string{showDisk(name), commented("coordctl du", "shows what fills the store")},
		}
		if disk.GetNoRoomForSnapshot() {
			p.Summary, p.Remedy = name+" cannot catch up, because its disk has no room for a snapshot.", "Enlarge the volume. Its log names other ways."
		}
		if trouble != "" {
			found.add(p)
		}
	}
	for _, m := range sortedMembers(memberView{ObserveMembersResponse: view}) {
		add(m.Label(), m.GetState().GetDisk(), statusOf(m).GetDbSizeInUse())
	}
	for _, o := range view.GetObservers() {
		add(cmp.Or(o.GetName(), fmt.Sprintf("%x", o.GetId())), o.GetDisk(), 0)
	}
	return found.problems
}

// VoterDisks returns a line about the disk of each voter. The view may be nil.
func VoterDisks(view *coordv1.ObserveMembersResponse) (lines []string) {
	for _, m := range view.Voters() {
		disk := m.GetState().GetDisk()
		state := cmp.Or(diskTrouble(disk, statusOf(m).GetDbSizeInUse()), "has room") + "; " + freeText(disk)
		if !m.GetAnswered() {
			state = "does not answer; check its disk, and start it"
		} else if disk == nil {
			state = "does not report its disk, and counts as having room"
		}
		lines = append(lines, m.Label()+": "+state)
	}
	slices.Sort(lines)
	return lines
}

// diskTrouble says how short of space a disk is, or returns "". inUse is the size of the data in its store.
func diskTrouble(disk *coordv1.DiskState, inUse int64) string {
	switch {
	case disk == nil:
		return ""
	case disk.GetNoRoomForSnapshot():
		return "too full for a snapshot"
	case disk.GetFull():
		return "full"
	case disk.GetLow(), disk.GetRoomBytes() < max(inUse/diskRoomDivisor, minDiskRoomBytes):
		return "nearly full"
	}
	return ""
}

func showDisk(machine string) string {
	return commented("df -h /var/lib/coordd", "on "+machine+"; or its --data-dir")
}

func freeText(disk *coordv1.DiskState) string {
	return human.Size(disk.GetFreeBytes()) + " of " + human.Size(disk.GetTotalBytes()) + " are free"
}
