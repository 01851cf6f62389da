package kvcore

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

// restored returns a store at revision 2 that was restored as the first state (entry 1)
// of a new cluster. It contains the given epoch, or none if epoch is "".
func restored(t *testing.T, epoch string) *Store {
	t.Helper()
	b := backend.NewMemory()
	old, err := Open(b, Defaults())
	if err != nil {
		t.Fatal(err)
	}
	put := &pb.PutRequest{Key: []byte("k")}
	if epoch != "" {
		put = &pb.PutRequest{Key: []byte(EpochKey), Value: []byte(epoch)}
	}
	old.Apply(7, 3, []proto.Message{put})
	if _, err := old.Flush(); err != nil {
		t.Fatal(err)
	}
	if err := Rebase(b, Origin{Index: 1, Term: 1, ConfState: new(raftpb.ConfState)}); err != nil {
		t.Fatal(err)
	}
	s, err := Open(b, Defaults())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	if !s.EpochDue() {
		t.Fatal("EpochDue is false in a restored store")
	}
	return s
}

func epochAfter(t *testing.T, s *Store, unixMicro uint64) *coordpb.EpochRaiseRequest {
	t.Helper()
	raises := raisesOf(t, s, unixMicro)
	return raises[len(raises)-1].(*coordpb.EpochRaiseRequest)
}

func epochIn(t *testing.T, s *Store) string { return valueOf(t, s, EpochKey) }

func valueOf(t *testing.T, s *Store, key string) string {
	t.Helper()
	got, err := s.Range(t.Context(), &pb.RangeRequest{Key: []byte(key)})
	if err != nil {
		t.Fatal(err)
	}
	if len(got.Kvs) == 0 {
		return ""
	}
	return string(got.Kvs[0].Value)
}

func TestRestoredEpochRises(t *testing.T) {
	for name, c := range map[string]struct {
		before    string
		unixMicro uint64
		want      string
	}{
		"no epoch":        {"", 1700000000, "1700000000"},
		"lower epoch":     {"12", 1700000000, "1700000000"},
		"clock went back": {"1800000000", 1700000000, "1800000001"},
		"no clock":        {"", 0, "1"},
		"not a number":    {"twelve", 1700000000, "1700000000"},
		"largest number":  {"18446744073709551615", 1700000000, "1700000000"},
	} {
		t.Run(name, func(t *testing.T) {
			s := restored(t, c.before)
			s.Apply(2, 2, []proto.Message{epochAfter(t, s, c.unixMicro)})
			if got := epochIn(t, s); got != c.want {
				t.Errorf("epoch %q, want %q", got, c.want)
			}
			if s.EpochDue() {
				t.Error("the epoch is still due")
			}
			if _, err := s.Flush(); err != nil {
				t.Fatal(err)
			}
			if s = reopen(t, s); s.EpochDue() || epochIn(t, s) != c.want {
				t.Errorf("after a restart: epoch %q, due %t", epochIn(t, s), s.EpochDue())
			}
		})
	}
}

// TestOneRaiseCounts checks that the epoch rises once if several members request it at
// the same time.
func TestOneRaiseCounts(t *testing.T) {
	s := restored(t, "")
	first, second := epochAfter(t, s, 100), epochAfter(t, s, 200)
	s.Apply(2, 2, []proto.Message{first, second})
	s.Apply(3, 2, []proto.Message{second})
	if got := epochIn(t, s); got != "100" || s.Revision() != 3 {
		t.Errorf("epoch %q at revision %d, want 100 at 3", got, s.Revision())
	}
}

// TestForceAsksForAnotherRaise checks a raise from before the cluster was forced. It
// still changes the key, so that replayed entries get the same revisions, but the epoch
// remains due.
func TestForceAsksForAnotherRaise(t *testing.T) {
	s := restored(t, "")
	old := epochAfter(t, s, 100)
	if err := s.Force(&coordpb.Member{Id: 1}, 5); err != nil {
		t.Fatal(err)
	}
	s.Apply(5, 2, []proto.Message{old})
	if got := epochIn(t, s); got != "100" || !s.EpochDue() {
		t.Fatalf("after the old log: epoch %q, due %t", got, s.EpochDue())
	}
	s.Apply(6, 3, []proto.Message{epochAfter(t, s, 100)})
	if got := epochIn(t, s); got != "101" || s.EpochDue() {
		t.Errorf("after the new raise: epoch %q, due %t", got, s.EpochDue())
	}
}

// TestAlarmsDoNotBlockTheRaise checks that alarms do not block the raise, because a
// restored store may have any alarm.
func TestAlarmsDoNotBlockTheRaise(t *testing.T) {
	s := restored(t, "")
	s.Apply(2, 2, []proto.Message{
		&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: 1},
		&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_CORRUPT},
	})
	if r := s.Apply(3, 2, []proto.Message{epochAfter(t, s, 100)}); r[0].Err != nil || s.EpochDue() {
		t.Errorf("raise with active alarms: %v; the epoch is still due: %t", r[0].Err, s.EpochDue())
	}
}

// TestEpochsOfNamespacesRise checks that the epochs of clients with a namespace rise too.
// A key with such a name but without a number must not change. Limits do not hold them back:
// nobody can write before they have risen.
func TestEpochsOfNamespacesRise(t *testing.T) {
	s := restored(t, "")
	before := []proto.Message{
		&pb.PutRequest{Key: []byte("a" + EpochKey), Value: []byte("12")},
		&pb.PutRequest{Key: []byte("b" + EpochKey), Value: []byte("300")},
		&pb.PutRequest{Key: []byte("c" + EpochKey), Value: []byte("note")},
		&coordpb.LimitRequest{Keys: new(int64(1)), Bytes: new(int64(1))},
		&pb.AuthRoleAddRequest{Name: "root"},
		&pb.AuthUserAddRequest{Name: "root", HashedPassword: "aA=="},
		&pb.AuthUserGrantRoleRequest{User: "root", Role: "root"},
		&pb.AuthEnableRequest{},
	}
	for i, r := range append(s.Apply(2, 2, before), s.Apply(3, 2, raisesOf(t, s, 200))...) {
		if r.Err != nil {
			t.Errorf("request %d: %v", i, r.Err)
		}
	}
	for key, want := range map[string]string{"a": "200", "b": "301", "c": "note", "": "200"} {
		if got := valueOf(t, s, key+EpochKey); got != want {
			t.Errorf("%s is %q, want %q", key+EpochKey, got, want)
		}
	}
	if s.EpochDue() {
		t.Error("the epoch is still due")
	}
}

func raisesOf(t *testing.T, s *Store, unixMicro uint64) []proto.Message {
	t.Helper()
	raises, err := s.NextEpochs(unixMicro)
	if err != nil {
		t.Fatal(err)
	}
	return raises
}
