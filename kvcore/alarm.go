package kvcore

import (
	"cmp"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

// Alarms returns the active alarms, ordered by type and member. Do not modify them.
func (s *Store) Alarms() []*pb.AlarmMember { return slices.Clone(s.view.Load().cluster.alarms) }

// Corrupt reports whether the data of a member is in doubt: a CORRUPT alarm is active for
// this member, or for member 0, which means an unknown member.
func (s *Store) Corrupt(member uint64) bool {
	c := s.view.Load().cluster
	return c.HasAlarm(pb.AlarmType_CORRUPT, member) || c.HasAlarm(pb.AlarmType_CORRUPT, 0)
}

// HasAlarm reports whether this alarm is active for exactly this member.
func (s *Store) HasAlarm(alarm pb.AlarmType, member uint64) bool {
	return s.view.Load().cluster.HasAlarm(alarm, member)
}

// HasAlarm is like Store.HasAlarm.
func (c *cluster) HasAlarm(alarm pb.AlarmType, member uint64) bool {
	return slices.ContainsFunc(c.alarms, func(a *pb.AlarmMember) bool { return a.Alarm == alarm && a.MemberID == member })
}

// applyAlarm raises or lifts an alarm. Like etcd, it returns the alarm, even if it was
// already active, but no alarm if there was none to lift.
func (s *Store) applyAlarm(r *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	a := &pb.AlarmMember{MemberID: r.MemberID, Alarm: r.Alarm}
	alarms := slices.Clone(s.current.cluster.alarms)
	i, active := slices.BinarySearchFunc(alarms, a, compareAlarms)
	_, known := pb.AlarmType_name[int32(r.Alarm)]
	switch lifts := r.Action == pb.AlarmRequest_DEACTIVATE; {
	case !known, !lifts && r.Action != pb.AlarmRequest_ACTIVATE: // GET is a read, not a command
		return nil, fmt.Errorf("%w: alarm %d, action %d", ErrMalformed, r.Alarm, r.Action)
	case lifts && !active, !lifts && r.Alarm == pb.AlarmType_NONE:
		return &pb.AlarmResponse{Header: s.header()}, nil
	case lifts:
		s.nextCluster().alarms = slices.Delete(alarms, i, i+1)
		s.queue(backend.Alarm, coordpb.Canonical(a), nil)
		if a.Alarm == pb.AlarmType_NOSPACE {
			s.repayHistory(s.current.revision)
		}
	case !active:
		s.nextCluster().alarms = slices.Insert(alarms, i, a)
		s.queue(backend.Alarm, coordpb.Canonical(a), []byte{})
	}
	return &pb.AlarmResponse{Header: s.header(), Alarms: []*pb.AlarmMember{a}}, nil
}

func compareAlarms(a, b *pb.AlarmMember) int {
	return cmp.Or(cmp.Compare(a.Alarm, b.Alarm), cmp.Compare(a.MemberID, b.MemberID))
}

// checkAlarms returns an error if the active alarms forbid a client's request; the result
// is the same on every member. NOSPACE of any member rejects requests that take space.
// CORRUPT of member 0 means that nobody knows which member is right: it rejects all
// changes of keys and leases. CORRUPT of one member does not affect the others; that
// member rejects its clients' requests before they reach the log.
func (s *Store) checkAlarms(req proto.Message) error {
	switch c := s.current.cluster; {
	case s.options.IgnoreAlarms:
	case c.isFull() && Cost(req) > 0:
		return ErrNoSpace
	case c.HasAlarm(pb.AlarmType_CORRUPT, 0) && IsChange(req):
		return ErrCorrupt
	}
	return nil
}

// isFull reports whether any member has the alarm NOSPACE.
func (c *cluster) isFull() bool {
	return slices.ContainsFunc(c.alarms, func(a *pb.AlarmMember) bool { return a.Alarm == pb.AlarmType_NOSPACE })
}

// IsChange reports whether a request changes keys or leases. A member whose data are in doubt
// must refuse it.
func IsChange(req proto.Message) bool {
	switch req.(type) {
	case *pb.PutRequest, *pb.DeleteRangeRequest, *pb.TxnRequest, *pb.CompactionRequest, *pb.LeaseGrantRequest, *pb.LeaseRevokeRequest:
		return true
	}
	return false
}

// Estimated overhead of a record and of a lease in bytes, as in etcd.
const (
	recordCost = 256
	leaseCost  = 64
)

// Cost estimates the bytes that a request, or a transaction's larger branch, stores.
func Cost(req proto.Message) (bytes int) {
	switch r := req.(type) {
	case *pb.PutRequest:
		return recordCost + len(r.Key) + len(r.Value)
	case *pb.LeaseGrantRequest:
		return leaseCost
	case *pb.TxnRequest:
		return max(costOf(r.Success), costOf(r.Failure))
	}
	return 0
}

func costOf(ops []*pb.RequestOp) (bytes int) {
	for _, op := range ops {
		bytes += Cost(requestOf(op))
	}
	return bytes
}

// loadAlarms reads bucket alarm, where each key is a whole alarm, as in etcd.
func loadAlarms(st *loaded, r *backend.Reader) error {
	for k := range r.Ascend(backend.Alarm, nil, nil) {
		a := new(pb.AlarmMember)
		if err := proto.Unmarshal(k, a); err != nil {
			return fmt.Errorf("alarm %x: %w", k, err)
		}
		st.cluster.alarms = append(st.cluster.alarms, a)
	}
	slices.SortFunc(st.cluster.alarms, compareAlarms)
	return nil
}
