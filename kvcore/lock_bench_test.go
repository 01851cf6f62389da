package kvcore_test

import (
	"fmt"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
)

// lockLease is the lease of all keys of a lockStore.
const lockLease = 1

// lockStore is a store in which alice may take locks.
type lockStore struct {
	*authStore
	attempts int
}

func newLockStore(t testing.TB) *lockStore {
	t.Helper()
	s := &lockStore{authStore: newAuthStore(t)}
	for _, prefix := range []string{"/coordd/", "shop/"} {
		key, end := kvcore.PrefixRange([]byte(prefix))
		s.grant(authpb.Permission_READWRITE, string(key), string(end))
	}
	s.asAlice(&pb.LeaseGrantRequest{ID: lockLease, TTL: 60})
	return s
}

// asAlice applies requests in one entry. They must succeed.
func (s *lockStore) asAlice(reqs ...proto.Message) {
	entry := make([]proto.Message, len(reqs))
	for i, req := range reqs {
		entry[i] = &coordpb.Decoded{UserRequest: &coordpb.UserRequest{User: "alice", AuthRevision: s.Auth().Revision()}, Request: req}
	}

	s.index++
	for _, r := range s.Apply(s.index, 1, entry) {
		if r.Err != nil {
			s.t.Fatal(r.Err)
		}
		if txn, ok := r.Response.(*pb.TxnResponse); ok && !txn.Succeeded {
			s.t.Fatal("a comparison has failed")
		}
	}
}

// attempt returns the transactions that take a free lock in both layouts, and release it.
func (s *lockStore) attempt(name string) (take, release *pb.TxnRequest) {
	take, release = new(pb.TxnRequest), new(pb.TxnRequest)
	queues := []string{"/coordd/locks/" + name + "/q/", name + "/"}
	for _, prefix := range append(queues, "/coordd/semaphores/"+name+"/h/", "/coordd/elections/"+name+"/q/") {
		key, end := kvcore.PrefixRange([]byte(prefix))
		take.Compare = append(take.Compare, &pb.Compare{Key: key, RangeEnd: end, Target: pb.Compare_CREATE})
	}

	s.attempts++
	for _, prefix := range queues {
		key := fmt.Appendf(nil, "%s%032x", prefix, s.attempts)
		put, del := &pb.PutRequest{Key: key, Lease: lockLease}, &pb.DeleteRangeRequest{Key: key}
		take.Success = append(take.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
		release.Success = append(release.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: del}})
	}
	return take, release
}

// One operation is 8 of 64 free locks, taken in one entry and released in the next. Their lease holds further locks.
func BenchmarkApplyFreeLocks(b *testing.B) {
	for _, held := range []int{0, 1000} {
		b.Run(fmt.Sprintf("held=%d", held), func(b *testing.B) {
			s := newLockStore(b)
			for i := range held {
				take, _ := s.attempt(fmt.Sprint("shop/held-", i))
				s.asAlice(take)
			}

			b.ReportAllocs()
			for b.Loop() {
				var takes, releases [8]proto.Message
				for i := range takes {
					takes[i], releases[i] = s.attempt(fmt.Sprint("shop/free-", s.attempts*7%64))
				}
				s.asAlice(takes[:]...)
				s.asAlice(releases[:]...)
			}
		})
	}
}
