package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/human"
)

func judgeBackup(f *facts, found *findings) (State, string) {
	view := f.members.value
	last := view.LastBackup()
	isSilent := func(m *coordv1.MemberView) bool { return m.GetState() == nil }
	switch {
	case view.isEtcd:
		return Unknown, "etcd does not know its backups"
	case f.members.err != nil:
		return Unknown, noView
	case last == nil && slices.ContainsFunc(view.GetMembers(), isSilent): // a backup may not reach every member
		return Unknown, "no continuous backup has reported to the members that answer"
	case last == nil:
		return Unused, "no continuous backup; 'coordctl backup run' starts one"
	}
	since := f.now.Sub(time.UnixMilli(last.GetTimeMillis()))
	if since > backupMaxAge {
		found.add(Problem{
			Code: BackupOld, Summary: "The continuous backup has saved nothing for " + human.Age(since) + ".",
			Cause:    fmt.Sprintf("it has stopped, or does not reach the members; its last report had revision %d", last.GetRevision()),
			Commands: []string{view.readBackupLog()},
		})
	}
	return OK, fmt.Sprintf("complete %s ago, with revision %d", human.Age(since), last.GetRevision())
}
