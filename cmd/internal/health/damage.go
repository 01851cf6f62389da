package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/cmd/internal/safety"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/human"
)

const rebuildPage = "docs/guides/rebuild-member.md"

// olderCopiesPage says what to do if the histories of the members conflict.
const olderCopiesPage = rebuildPage + "#members-have-started-from-older-copies"

// keepRestored begins each remedy that would give up the data of a member. Members that start empty beside a restored one, or from
// older copies beside a current one, are the majority, so the alarm names the only member that has the data.
func keepRestored(member string) string {
	return "If the others started from older disk copies, stop " + member + " and see " + olderCopiesPage + ". " +
		"If " + member + " was restored, keep its data and restore the others. That applies only if they started without data: " +
		"stop all members, and restore each one from the backup, as in docs/guides/restore.md#restore-with-etcds-flags. "
}

func (v memberView) addSecondClusters(found *findings) {
	signs := safety.SecondClusters(v.ObserveMembersResponse)
	if len(signs) == 0 {
		return
	}
	p := Problem{Code: OtherCluster, Summary: "There is another cluster, which grants locks too.", Cause: strings.Join(signs, "; ")}
	if len(v.GetOtherClusters()) > 0 {
		p.Commands = []string{"coordctl member plan"}
	} else {
		p.Remedy = "A machine was erased or restored, or new members were started without 'member add'. " +
			"Decide which cluster to keep, and remove no member while both run. See " + rebuildPage + "#two-clusters-count-the-same-member."
	}
	found.add(p)
}

func (v memberView) addMissingFiles(found *findings) {
	for _, m := range sortedMembers(v) {
		if files := m.GetState().GetMissingFiles(); len(files) > 0 {
			found.add(Problem{
				Code:     DataFilesGone,
				Subject:  m.Label(),
				Summary:  "The data files of " + m.Label() + " are gone, so it loses its data when it stops.",
				Cause:    "deleted or replaced: " + few(files),
				Commands: []string{saveSnapshot(m)},
			})
		}
	}
}

// saveSnapshot returns the command that saves the data of one member. The file's name keeps it from replacing other data.
func saveSnapshot(m *coordv1.MemberView) string {
	command := fmt.Sprintf("coordctl snapshot save %s %x-%d.db", endpointsFlag(m), m.GetId(), statusOf(m).GetHeader().GetRevision())
	return commented(command, "saves the data of "+m.Label()+" in up to "+human.Size(statusOf(m).GetDbSize()))
}

func (v memberView) addCorruption(found *findings, now time.Time) {
	ids := v.alarmed(pb.AlarmType_CORRUPT)
	if slices.Contains(ids, 0) {
		found.add(v.allDiffer(ids))
		return
	}
	for _, id := range ids {
		found.add(v.oneDiffers(id, now))
	}
}

// allDiffer returns the problem of the alarm for all members. Members with an alarm of their own are known to be wrong.
func (v memberView) allDiffer(alarmed []uint64) Problem {
	p := Problem{
		Code:    MembersDiffer,
		Summary: "The members have different data, and serve no keys.",
		Cause:   "the alarm CORRUPT is active, and no majority agrees",
		Remedy: keepRestored("a member") +
			"Otherwise save a snapshot of each member, find the right one, and restore the cluster from it. See docs/guides/restore.md.",
	}
	var wrong []string
	for _, m := range sortedMembers(v) {
		if slices.Contains(alarmed, m.GetId()) {
			wrong = append(wrong, m.Label())
		} else if m.GetAnswered() {
			p.Commands = append(p.Commands, saveSnapshot(m))
		}
	}
	if len(wrong) > 0 {
		p.Cause = "the alarm CORRUPT is active for all members, and a majority has found other data on " + few(wrong)
		p.Remedy = keepRestored(few(wrong)) + "Otherwise do not restore from " + few(wrong) + ". " +
			"If the other members are a majority and have equal hashes, you need no restore: " +
			"stop " + few(wrong) + ", run 'coordctl alarm disarm', and then rebuild as in " + rebuildPage + ". Otherwise see docs/guides/restore.md."
		p.Commands = append(p.Commands, commented("coordctl endpoint hashkv --cluster", "shows the hashes"))
	}
	if silent := v.silent(); len(silent) > 0 {
		p.Remedy = "Restore nothing yet. First bring back " + few(silent) + ", whose data can show which member is right, and check again. " +
			"If you cannot, see " + rebuildPage + "#the-alarm-corrupt."
	}
	return p
}

func (v memberView) oneDiffers(id uint64, now time.Time) Problem {
	name := v.labelOf(id)
	p := Problem{
		Code:     MembersDiffer,
		Subject:  name,
		Summary:  "Member " + name + " has other data than the majority.",
		Cause:    "the alarm CORRUPT is active",
		Commands: []string{"coordctl alarm list"},
	}
	m := v.member(id)
	if m == nil {
		p.Remedy = "That member has left the cluster. 'coordctl alarm disarm' ends all alarms, so fix the others first."
		return p
	}
	switch why := safety.WhyNotRestart(v.ObserveMembersResponse, m, now); {
	case why != "":
		p.Remedy = keepRestored("this member") + "Do not rebuild it yet, because " + why + ". See " + rebuildPage + "."
	case v.isEtcd:
		p.Remedy = keepRestored("this member") + "Otherwise replace the member with an empty one, and then end the alarm."
	case !m.GetState().GetJoins(): // its flags are unknown, and a damaged store may not name the other members
		p.Remedy = keepRestored("this member") + "Otherwise check its disk and memory. " +
			"Make sure that its --initial-cluster names the other members too, " +
			"and then start it once with --rebuild-from-peers. The others keep the quorum. See " + rebuildPage + "."
		p.Commands = []string{commented("coordctl member list", "shows the names and peer URLs")}
	default:
		p.Commands = v.rebuild(name)
	}
	return p
}
