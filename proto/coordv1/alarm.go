package coordv1

import pb "go.etcd.io/etcd/api/v3/etcdserverpb"

// DiskAlarmID takes the place of a member's ID in the alarm NOSPACE that full disks raise. It is "disk" in ASCII.
const DiskAlarmID uint64 = 0x6469736b

// IsDiskAlarm reports whether an alarm says that no majority of the voters has disk space. That alarm ends by itself.
func IsDiskAlarm(a *pb.AlarmMember) bool {
	return a.GetAlarm() == pb.AlarmType_NOSPACE && a.GetMemberID() == DiskAlarmID
}
