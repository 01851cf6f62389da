package cluster

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/proto/coordv1"
)

var alarmCommand = cli.Command{
	Use:   "alarm",
	Short: "List or clear the alarms of the members",
	Long: `List or clear the alarms of the members.

  NOSPACE  the store of a member has reached its quota, or most disks are full; the cluster refuses writes
  CORRUPT  the data of a member differs from that of the other members

An alarm stays active until you clear it with disarm. With a retention, NOSPACE also ends by itself: see 'coordctl retention --help'.
The alarm of full disks always ends by itself. It has the member ID 1684632427, and list names the disks.`,
	Example: `  coordctl alarm list
  coordctl alarm disarm                     # after freeing space with del, compaction and defrag`,
	Sub: []cli.Command{{
		Use:     "list",
		Short:   "List the active alarms",
		Example: `  coordctl alarm list`,
		Ask:     listAlarms,
	}, {
		Use:     "disarm",
		Short:   "Clear all alarms",
		Long:    `Clear all alarms and print them. An alarm comes back if its cause still exists.`,
		Example: `  coordctl alarm disarm`,
		Needs:   cli.NeedsRoot,
		Ask: func(r cli.Request) (output.Result, error) {
			return alarms(r.AlarmDisarm(r.Ctx, &clientv3.AlarmMember{}))
		},
	}},
}

func listAlarms(r cli.Request) (output.Result, error) {
	resp, err := r.AlarmList(r.Ctx)
	if err == nil && slices.ContainsFunc(resp.Alarms, coordv1.IsDiskAlarm) {
		r.Notef("%s", explainDiskAlarm(ViewOf(r), adviseRoom(r, resp.Header.GetRevision())))
	}
	return alarms(resp, err)
}

func alarms(resp *clientv3.AlarmResponse, err error) (output.Result, error) {
	return output.Reply((*pb.AlarmResponse)(resp), func(t *output.Text) {
		for _, a := range resp.Alarms {
			t.Linef("memberID:%d alarm:%s", a.GetMemberID(), a.GetAlarm())
			t.Field("MemberID", t.MemberID(a.GetMemberID()))
			t.Field("AlarmType", a.GetAlarm())
			t.Gap()
		}
	}), err
}
