package main

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
)

var alarmCommand = command{
	use:   "alarm",
	short: "List or clear the alarms of the members",
	long: `List or clear the alarms of the members.

  NOSPACE  the store of a member has reached its quota, or most disks are full; the cluster refuses writes
  CORRUPT  the data of a member differ from those of the other members

An alarm stays active until you clear it with disarm. With a retention, NOSPACE also ends by itself: see 'coordctl retention --help'.
The alarm of full disks always ends by itself. It has the member ID 1684632427, and list names the disks.`,
	example: `  coordctl alarm list
  coordctl alarm disarm                     # after freeing space with del, compaction and defrag`,
	sub: []command{{
		use:     "list",
		short:   "List the active alarms",
		example: `  coordctl alarm list`,
		ask:     listAlarms,
	}, {
		use:     "disarm",
		short:   "Clear all alarms",
		long:    `Clear all alarms and print them. An alarm comes back if its cause still exists.`,
		example: `  coordctl alarm disarm`,
		ask:     func(r request) (result, error) { return alarms(r.AlarmDisarm(r.ctx, &clientv3.AlarmMember{})) },
	}},
}

func listAlarms(r request) (result, error) {
	resp, err := r.AlarmList(r.ctx)
	if err == nil && slices.ContainsFunc(resp.Alarms, coordv1.IsDiskAlarm) {
		r.notef("%s", explainDiskAlarm(viewOf(r), adviseRoom(r, resp.Header.GetRevision())))
	}
	return alarms(resp, err)
}

func alarms(resp *clientv3.AlarmResponse, err error) (result, error) {
	return reply((*pb.AlarmResponse)(resp), func(t *text) {
		for _, a := range resp.Alarms {
			t.linef("memberID:%d alarm:%s", a.GetMemberID(), a.GetAlarm())
			t.field("MemberID", t.memberID(a.GetMemberID()))
			t.field("AlarmType", a.GetAlarm())
			t.gap()
		}
	}), err
}
