package restore

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore"
)

// restrictions are what etcd's alarms change in how it applies requests.
type restrictions struct {
	corrupt   bool // no change of keys and leases
	noSpace   bool // nothing that takes space
	unchecked bool // no check of users
}

// startRestrictions returns the restrictions of a member that starts while these alarms are active.
func startRestrictions(alarms []*pb.AlarmMember) restrictions {
	return restrictions{corrupt: anyOf(alarms, pb.AlarmType_CORRUPT), noSpace: anyOf(alarms, pb.AlarmType_NOSPACE)}
}

// next returns the restrictions after a change of the alarms. etcd 3.5 knows only the last
// change: the first alarm of a type replaces the restrictions of the other type and ends all checks
// of users, and the last one that is disarmed ends all restrictions.
func (l restrictions) next(release kvcore.Release, before, after []*pb.AlarmMember) restrictions {
	if release != kvcore.Etcd35 {
		return startRestrictions(after)
	}
	for _, kind := range []pb.AlarmType{pb.AlarmType_CORRUPT, pb.AlarmType_NOSPACE} {
		switch was, is := anyOf(before, kind), anyOf(after, kind); {
		case is && !was:
			return restrictions{corrupt: kind == pb.AlarmType_CORRUPT, noSpace: kind == pb.AlarmType_NOSPACE, unchecked: true}
		case was && !is:
			return restrictions{}
		}
	}
	return l
}

func anyOf(alarms []*pb.AlarmMember, kind pb.AlarmType) bool {
	return slices.ContainsFunc(alarms, func(a *pb.AlarmMember) bool { return a.Alarm == kind })
}

// refuse reports whether etcd refuses to apply a request.
func (l restrictions) refuse(request proto.Message) bool {
	switch r := request.(type) {
	case *pb.PutRequest, *pb.LeaseGrantRequest:
		return l.corrupt || l.noSpace
	case *pb.TxnRequest:
		return l.corrupt || l.noSpace && (slices.ContainsFunc(r.Success, isPut) || slices.ContainsFunc(r.Failure, isPut))
	case *pb.DeleteRangeRequest, *pb.CompactionRequest, *pb.LeaseRevokeRequest:
		return l.corrupt
	}
	return false
}

// isPut ignores the puts of a nested transaction, as etcd does.
func isPut(op *pb.RequestOp) bool { return op.GetRequestPut() != nil }
