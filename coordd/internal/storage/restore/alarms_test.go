package restore

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/lease"
)

// TestReplayAlarms: after each change of the alarms, the same requests have the effects that they have in etcd.
func TestReplayAlarms(t *testing.T) {
	const (
		on, off          = pb.AlarmRequest_ACTIVATE, pb.AlarmRequest_DEACTIVATE
		corrupt, noSpace = pb.AlarmType_CORRUPT, pb.AlarmType_NOSPACE
	)
	all := effects{Put: true, Txn: true, NestedPut: true, Delete: true, Grant: true, Revoke: true}
	none := effects{}
	full := effects{NestedPut: true, Delete: true, Revoke: true}
	for _, release := range []kvcore.Release{kvcore.Etcd35, kvcore.Etcd36, kvcore.Etcd37} {
		old := release == kvcore.Etcd35
		choose := func(inEtcd35, later effects) effects {
			if old {
				return inEtcd35
			}
			return later
		}
		r := &rehearsal{t: t, replayer: newReplayer(newStore(t), release, 1)}
		for id := range int64(20) { // effects revokes them
			r.apply(&pb.InternalRaftRequest{LeaseGrant: &pb.LeaseGrantRequest{ID: 1 + id, TTL: 60}})
		}
		for i, step := range []struct {
			action pb.AlarmRequest_AlarmAction
			member uint64
			kind   pb.AlarmType
			want   effects
		}{
			{off, 7, corrupt, all}, // no such alarm
			{on, 7, corrupt, none},
			{on, 8, corrupt, none},
			{off, 7, corrupt, none},
			{on, 7, noSpace, choose(full, none)},
			{off, 8, corrupt, choose(all, full)},
			{off, 7, noSpace, all},
			{on, 0, corrupt, none}, // of an unknown member
			{off, 0, corrupt, all},
			{on, 7, noSpace, full},
		} {
			r.apply(&pb.InternalRaftRequest{Alarm: &pb.AlarmRequest{Action: step.action, MemberID: step.member, Alarm: step.kind}})
			if diff := cmp.Diff(step.want, r.effects()); diff != "" {
				t.Errorf("etcd %s, step %d (-want +got):\n%s", release, i, diff)
			}
		}
		// A member that starts with the alarm.
		r.replayer = newReplayer(r.replayer.store, release, 1)
		if diff := cmp.Diff(full, r.effects()); diff != "" {
			t.Errorf("etcd %s after a start (-want +got):\n%s", release, diff)
		}
	}
}

// TestReplayUsersDuringAlarms: etcd 3.5 checks no permissions after an alarm was raised, until it starts again.
func TestReplayUsersDuringAlarms(t *testing.T) {
	for release, want := range map[kvcore.Release]bool{kvcore.Etcd35: true, kvcore.Etcd36: false, kvcore.Etcd37: false} {
		r := &rehearsal{t: t, replayer: newReplayer(newStore(t), release, 1)}
		for _, request := range []*pb.InternalRaftRequest{
			{Put: &pb.PutRequest{Key: []byte("k")}},
			{AuthUserAdd: &pb.AuthUserAddRequest{Name: "root", Options: &authpb.UserAddOptions{NoPassword: true}}},
			{AuthRoleAdd: &pb.AuthRoleAddRequest{Name: "root"}},
			{AuthUserGrantRole: &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}},
			{AuthEnable: &pb.AuthEnableRequest{}},
			{Alarm: &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 7, Alarm: pb.AlarmType_NOSPACE}},
		} {
			r.apply(request)
		}
		if !r.replayer.store.Auth().Enabled() {
			t.Fatal("authentication is not enabled")
		}
		if got := r.changes(&pb.InternalRaftRequest{DeleteRange: &pb.DeleteRangeRequest{Key: []byte("k")}}); got != want {
			t.Errorf("etcd %s: a request without a user deletes a key: %v, want %v", release, got, want)
		}
	}
}

// effects says which requests change the store.
type effects struct{ Put, Txn, NestedPut, Delete, Grant, Revoke bool }

// rehearsal gives a replayer one request after the other.
type rehearsal struct {
	t        *testing.T
	replayer *replayer
	index    uint64
	leases   int64 // that effects has tried to revoke
}

func (r *rehearsal) apply(request *pb.InternalRaftRequest) {
	r.t.Helper()
	r.index++
	if err := r.replayer.apply(&raftpb.Entry{Index: new(r.index), Term: new(uint64(1)), Data: encode(r.t, request)}); err != nil {
		r.t.Fatal(err)
	}
}

// changes applies a request and reports whether it has made a revision.
func (r *rehearsal) changes(request *pb.InternalRaftRequest) bool {
	r.t.Helper()
	before := r.replayer.store.Revision()
	r.apply(request)
	return r.replayer.store.Revision() > before
}

func (r *rehearsal) effects() (e effects) {
	r.t.Helper()
	put := &pb.PutRequest{Key: []byte("k"), Value: []byte("v")}
	txn := func(op *pb.RequestOp) *pb.TxnRequest { return &pb.TxnRequest{Success: []*pb.RequestOp{op}} }
	inner := txn(&pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
	e.Put = r.changes(&pb.InternalRaftRequest{Put: put})
	e.Txn = r.changes(&pb.InternalRaftRequest{Txn: inner})
	e.NestedPut = r.changes(&pb.InternalRaftRequest{Txn: txn(&pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: inner}})})
	e.Delete = r.changes(&pb.InternalRaftRequest{DeleteRange: &pb.DeleteRangeRequest{Key: []byte("k")}})
	r.leases++
	has := func(id int64) bool { _, ok := r.replayer.store.Leases().Lookup(lease.ID(id)); return ok }
	r.apply(&pb.InternalRaftRequest{LeaseRevoke: &pb.LeaseRevokeRequest{ID: r.leases}})
	r.apply(&pb.InternalRaftRequest{LeaseGrant: &pb.LeaseGrantRequest{ID: 100 + r.leases, TTL: 60}})
	e.Revoke, e.Grant = !has(r.leases), has(100+r.leases)
	return e
}
