//go:build long

package conformance

import (
	"bytes"
	"context"
	"errors"
	"io"
	"time"

	"github.com/coordd/coordd/proto/v3electionpb"
	"github.com/coordd/coordd/proto/v3lockpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/status"
)

// below reads the keys of a lock in etcd's layout. coordd also writes keys below /coordd/, for its own recipes.
func below(name string) *pb.RangeRequest {
	return &pb.RangeRequest{Key: key(name + "/"), RangeEnd: key(name + "0")}
}

// told notes only the text of a refusal. etcd's lock and election services lose the code of the store's errors, and
// coordd's keep it.
func (r *fixture) told(what string, err error) {
	r.Helper()
	r.note("%s: %s", what, status.Convert(err).Message())
}

// awaitKeys waits until n keys have a prefix.
func (r *fixture) awaitKeys(prefix string, n int64) {
	r.Helper()
	unnoted, end := r.apart(), key(prefix)
	end[len(end)-1]++
	for deadline := time.Now().Add(callTimeout); ; time.Sleep(10 * time.Millisecond) {
		m, err := unnoted.Range(r.ctx, &pb.RangeRequest{Key: key(prefix), RangeEnd: end, CountOnly: true})
		if err != nil {
			r.Fatal(err)
		}
		if m.Count == n {
			return
		}
		if time.Now().After(deadline) {
			r.Fatalf("%d keys begin with %q, want %d", m.Count, prefix, n)
		}
	}
}

// waiting starts a call that must wait, with its own client. It returns when there are n keys below the name. The
// returned function waits for the end of the call.
func (r *fixture) waiting(name string, n int64, call func(r *fixture) error) (outcome func() error) {
	r.Helper()
	other, done := r.apart(), make(chan error, 1)
	go func() { done <- call(other) }()
	r.awaitKeys(name+"/", n)
	return func() error {
		select {
		case err := <-done:
			return err
		case <-time.After(callTimeout):
			return errors.New("timeout: the call still waits")
		}
	}
}

func (r *fixture) lease(id int64) {
	r.Helper()
	r.LeaseGrant(r.ctx, &pb.LeaseGrantRequest{ID: id, TTL: 1000})
}

// abandonedBodies need clusters without users: with them, etcd does not delete the entry of a waiter that gives up.
var abandonedBodies = []body{
	{"a waiter gives up", func(r *fixture) {
		r.lease(0x50)
		r.lease(0x51)
		r.Lock(r.ctx, &v3lockpb.LockRequest{Name: key("w"), Lease: 0x51})
		outcome := r.waiting("w", 2, func(r *fixture) error {
			ctx, cancel := context.WithTimeout(r.ctx, time.Second)
			defer cancel()
			_, err := r.Lock(ctx, &v3lockpb.LockRequest{Name: key("w"), Lease: 0x50})
			return err
		})
		r.note("a waiter with a timeout: %s", status.Code(outcome()))
		r.awaitKeys("w/", 1)
		r.Range(r.ctx, below("w"))
	}},
}

var lockBodies = []body{
	{"lock", func(r *fixture) {
		r.lease(0x50)
		r.lease(0x51)
		r.Lock(r.ctx, &v3lockpb.LockRequest{Name: key("l"), Lease: 0x50})
		r.Lock(r.ctx, &v3lockpb.LockRequest{Name: key("l"), Lease: 0x50})
		r.Range(r.ctx, below("l"))
		r.Unlock(r.ctx, &v3lockpb.UnlockRequest{Key: key("l/50")})
		r.Unlock(r.ctx, &v3lockpb.UnlockRequest{Key: key("l/50")})
		r.Lock(r.ctx, &v3lockpb.LockRequest{Lease: 0x51})
		r.Unlock(r.ctx, &v3lockpb.UnlockRequest{Key: key("/51")})
		unnoted := r.unnoted()
		_, err := unnoted.Lock(r.ctx, &v3lockpb.LockRequest{Name: key("l"), Lease: 0x404})
		r.told("a lease that does not exist", err)
		_, err = unnoted.Unlock(r.ctx, &v3lockpb.UnlockRequest{})
		r.told("unlock without a key", err)
	}},
	{"lock without a lease", func(r *fixture) {
		unnoted := r.unnoted()
		m, err := unnoted.Lock(r.ctx, &v3lockpb.LockRequest{Name: key("own")})
		if err != nil {
			r.Fatal(err)
		}
		kv, err := unnoted.Range(r.ctx, &pb.RangeRequest{Key: m.Key})
		if err != nil || len(kv.Kvs) != 1 {
			r.Fatalf("the lock's key is %v, %v", kv, err)
		}
		ttl, err := unnoted.LeaseTimeToLive(r.ctx, &pb.LeaseTimeToLiveRequest{ID: kv.Kvs[0].Lease})
		if err != nil {
			r.Fatal(err)
		}
		r.note("the key is below the name: %t, the lease has %d s", bytes.HasPrefix(m.Key, key("own/")), ttl.GrantedTTL)
		_, err = unnoted.Unlock(r.ctx, &v3lockpb.UnlockRequest{Key: m.Key})
		r.note("unlock: %s", errorText(err))
	}},
	{"waiting", func(r *fixture) {
		r.Lock(r.ctx, &v3lockpb.LockRequest{Name: key("w"), Lease: 0x50})
		outcome := r.waiting("w", 2, func(r *fixture) error {
			_, err := r.Lock(r.ctx, &v3lockpb.LockRequest{Name: key("w"), Lease: 0x51})
			return err
		})
		r.Unlock(r.ctx, &v3lockpb.UnlockRequest{Key: key("w/50")})
		r.note("the next waiter: %s", errorText(outcome()))
		r.Range(r.ctx, below("w"))
		r.lease(0x52)
		outcome = r.waiting("w", 2, func(r *fixture) error {
			_, err := r.Lock(r.ctx, &v3lockpb.LockRequest{Name: key("w"), Lease: 0x52})
			return err
		})
		r.LeaseRevoke(r.ctx, &pb.LeaseRevokeRequest{ID: 0x52})
		r.LeaseRevoke(r.ctx, &pb.LeaseRevokeRequest{ID: 0x51})
		r.note("a waiter whose lease was revoked: %s", errorText(outcome()))
		r.Range(r.ctx, all())
	}},
	// The service and etcd's lock library for Go see each other's locks.
	{"keys of etcd's lock library", func(r *fixture) {
		r.lease(0x53)
		r.Put(r.ctx, &pb.PutRequest{Key: key("lib/53"), Lease: 0x53})
		outcome := r.waiting("lib", 2, func(r *fixture) error {
			_, err := r.Lock(r.ctx, &v3lockpb.LockRequest{Name: key("lib"), Lease: 0x50})
			return err
		})
		r.LeaseRevoke(r.ctx, &pb.LeaseRevokeRequest{ID: 0x53})
		r.note("after the library's lock ended: %s", errorText(outcome()))
		r.Range(r.ctx, &pb.RangeRequest{Key: key("lib/"), RangeEnd: key("lib0")})
		r.Unlock(r.ctx, &v3lockpb.UnlockRequest{Key: key("lib/50")})
	}},
	{"election", func(r *fixture) {
		r.lease(0x60)
		r.lease(0x61)
		r.Leader(r.ctx, &v3electionpb.LeaderRequest{Name: key("e")})
		r.Campaign(r.ctx, &v3electionpb.CampaignRequest{Name: key("e"), Lease: 0x60, Value: key("a")})
		r.Campaign(r.ctx, &v3electionpb.CampaignRequest{Name: key("e"), Lease: 0x60, Value: key("b")})
		r.Leader(r.ctx, &v3electionpb.LeaderRequest{Name: key("e")})
		leader := &v3electionpb.LeaderKey{Name: key("e"), Key: key("e/60"), Lease: 0x60}
		m, err := r.Leader(r.ctx, &v3electionpb.LeaderRequest{Name: key("e")})
		if err != nil {
			r.Fatal(err)
		}
		leader.Rev = m.Kv.CreateRevision
		r.Proclaim(r.ctx, &v3electionpb.ProclaimRequest{Leader: leader, Value: key("c")})
		r.Proclaim(r.ctx, &v3electionpb.ProclaimRequest{Value: key("c")})
		r.Proclaim(r.ctx, &v3electionpb.ProclaimRequest{Leader: &v3electionpb.LeaderKey{Name: key("e"), Key: key("e/60"), Rev: 1, Lease: 0x60}, Value: key("c")})
		stream, err := r.Observe(r.ctx, &v3electionpb.LeaderRequest{Name: key("e")})
		if err != nil {
			r.Fatal(err)
		}
		observe := func() {
			m, err := stream.Recv()
			if err != nil {
				r.Fatal(err)
			}
			r.note("observed: %s", r.transcript.text(m.Kv))
		}
		observe()
		r.Proclaim(r.ctx, &v3electionpb.ProclaimRequest{Leader: leader, Value: key("d")})
		observe()
		outcome := r.waiting("e", 2, func(r *fixture) error {
			_, err := r.Campaign(r.ctx, &v3electionpb.CampaignRequest{Name: key("e"), Lease: 0x61, Value: key("second")})
			return err
		})
		r.Resign(r.ctx, &v3electionpb.ResignRequest{Leader: leader})
		r.note("the next candidate: %s", errorText(outcome()))
		observe()
		r.Resign(r.ctx, &v3electionpb.ResignRequest{Leader: leader})
		r.Resign(r.ctx, &v3electionpb.ResignRequest{})
		r.Proclaim(r.ctx, &v3electionpb.ProclaimRequest{Leader: leader, Value: key("late")})
		r.Leader(r.ctx, &v3electionpb.LeaderRequest{Name: key("e")})
		r.LeaseRevoke(r.ctx, &pb.LeaseRevokeRequest{ID: 0x61})
		r.Leader(r.ctx, &v3electionpb.LeaderRequest{Name: key("e")})
		_, err = r.apart().Campaign(r.ctx, &v3electionpb.CampaignRequest{Name: key("e"), Lease: 0x404})
		r.told("a lease that does not exist", err)
		r.Range(r.ctx, all())
	}},
	{"while the store is full", func(r *fixture) {
		r.Alarm(r.ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 5, Alarm: pb.AlarmType_NOSPACE})
		_, err := r.apart().Lock(r.ctx, &v3lockpb.LockRequest{Name: key("full"), Lease: 0x50})
		r.told("lock", err)
		r.Alarm(r.ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: 5, Alarm: pb.AlarmType_NOSPACE})
	}},
}

// snapshotOutcome reads a whole snapshot and notes only whether it ended with an error.
func (r *fixture) snapshotOutcome() {
	r.Helper()
	stream, err := r.Snapshot(r.ctx, &pb.SnapshotRequest{})
	for err == nil {
		_, err = stream.Recv()
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	r.note("snapshot: %s", errorText(err))
}
