package restore

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

func newStore(t testing.TB) *kvcore.Store {
	t.Helper()
	store, err := kvcore.Open(backend.NewMemory(), kvcore.Options{IgnoreAlarms: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	return store
}

func encode(t testing.TB, m proto.Message) []byte {
	t.Helper()
	data, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// changeOf returns a membership change as etcd proposes it.
func changeOf(t testing.TB, kind raftpb.ConfChangeType, m loggedMember) []byte {
	t.Helper()
	context, err := json.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return encode(t, &raftpb.ConfChange{Type: &kind, NodeId: &m.ID, Context: context})
}

// v2Request returns a request with which members of etcd 3.5 publish their names.
func v2Request(path, value string) []byte {
	b := protowire.AppendVarint(protowire.AppendTag(nil, 1, protowire.VarintType), 77)
	for i, text := range []string{"PUT", path, value} {
		b = protowire.AppendString(protowire.AppendTag(b, protowire.Number(i+2), protowire.BytesType), text)
	}
	return protowire.AppendVarint(protowire.AppendTag(b, 5, protowire.VarintType), 0)
}

func TestReplayMembers(t *testing.T) {
	store := newStore(t)
	replayer := newReplayer(store, kvcore.Etcd37, 1)
	urls := func(u string) []string { return []string{u} }
	for i, e := range []struct {
		kind raftpb.EntryType
		data []byte
	}{
		{raftpb.EntryConfChange, changeOf(t, raftpb.ConfChangeAddNode, loggedMember{ID: 1, PeerURLs: urls("http://a:1"), Name: "a"})},
		{raftpb.EntryNormal, nil},
		{raftpb.EntryNormal, v2Request("/0/members/1/attributes", `{"name":"a","clientURLs":["http://a:2"]}`)},
		{raftpb.EntryNormal, v2Request("/0/version", "3.5.0")},
		{raftpb.EntryConfChange, changeOf(t, raftpb.ConfChangeAddLearnerNode, loggedMember{ID: 2, PeerURLs: urls("http://b:1"), IsLearner: true})},
		{raftpb.EntryConfChange, changeOf(t, raftpb.ConfChangeAddLearnerNode, loggedMember{ID: 3, PeerURLs: urls("http://b:1"), IsLearner: true})}, // refused
		{raftpb.EntryConfChange, changeOf(t, raftpb.ConfChangeAddNode, loggedMember{ID: 2, IsPromote: true})},
		{raftpb.EntryConfChange, changeOf(t, raftpb.ConfChangeUpdateNode, loggedMember{ID: 2, PeerURLs: urls("http://b:3")})},
		{raftpb.EntryConfChange, changeOf(t, raftpb.ConfChangeAddLearnerNode, loggedMember{ID: 4, PeerURLs: urls("http://d:1"), IsLearner: true})},
		{raftpb.EntryConfChange, changeOf(t, raftpb.ConfChangeAddLearnerNode, loggedMember{ID: 6, PeerURLs: urls("http://f:1"), IsLearner: true})}, // refused: one too many
		{raftpb.EntryConfChange, changeOf(t, raftpb.ConfChangeAddNode, loggedMember{ID: 5, PeerURLs: urls("http://e:1")})},
		{raftpb.EntryConfChange, changeOf(t, raftpb.ConfChangeRemoveNode, loggedMember{ID: 5})},
	} {
		if err := replayer.apply(&raftpb.Entry{Index: new(uint64(i + 1)), Term: new(uint64(1)), Type: &e.kind, Data: e.data}); err != nil {
			t.Fatalf("entry %d: %v", i+1, err)
		}
	}
	want := []*coordpb.Member{
		{Id: 1, Name: "a", PeerUrls: urls("http://a:1"), ClientUrls: urls("http://a:2")},
		{Id: 2, PeerUrls: urls("http://b:3")},
		{Id: 4, PeerUrls: urls("http://d:1"), IsLearner: true},
	}
	if diff := cmp.Diff(want, store.Members(), protocmp.Transform()); diff != "" {
		t.Errorf("members (-want +got):\n%s", diff)
	}
	state := store.ConfState()
	if diff := cmp.Diff([][]uint64{{1, 2}, {4}}, [][]uint64{state.Voters, state.Learners}); diff != "" {
		t.Errorf("voters and learners (-want +got):\n%s", diff)
	}
}

// TestReplayMoreLearners: a second learner that runs shows that etcd had a higher limit than the replayer.
func TestReplayMoreLearners(t *testing.T) {
	learner := func(id uint64) loggedMember {
		return loggedMember{ID: id, PeerURLs: []string{fmt.Sprintf("http://m:%d", id)}, IsLearner: true}
	}
	for limit, want := range map[uint32]string{1: "--max-learners", 2: ""} {
		store, change := newStore(t), raftpb.EntryConfChange
		replayer := newReplayer(store, kvcore.Etcd37, limit)
		for i, e := range []*raftpb.Entry{
			{Type: &change, Data: changeOf(t, raftpb.ConfChangeAddNode, loggedMember{ID: 1, PeerURLs: []string{"http://m:1"}})},
			{Type: &change, Data: changeOf(t, raftpb.ConfChangeAddLearnerNode, learner(2))},
			{Type: &change, Data: changeOf(t, raftpb.ConfChangeAddLearnerNode, learner(3))},
		} {
			e.Index, e.Term = new(uint64(i+1)), new(uint64(1))
			if err := replayer.apply(e); err != nil {
				t.Fatal(err)
			}
		}
		err := replayer.apply(&raftpb.Entry{Index: new(uint64(4)), Term: new(uint64(1)), Data: v2Request("/0/members/3/attributes", "{}")})
		if want == "" && (err != nil || len(store.Members()) != 3) || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("limit %d: %v, %d members; want an error with %q", limit, err, len(store.Members()), want)
		}
	}
}

// TestLearnerWithoutRecord: the Raft configuration has a learner that etcd 3.5 recorded as
// a voter.
func TestLearnerWithoutRecord(t *testing.T) {
	store := newStore(t)
	members := []*coordpb.Member{{Id: 1}, {Id: 2}, {Id: 3, IsLearner: true}}
	if err := store.Bootstrap(1, 1, &raftpb.ConfState{Voters: []uint64{1}, Learners: []uint64{2}}, members); err != nil {
		t.Fatal(err)
	}
	state := member.ConfState(membersOf(store))
	if diff := cmp.Diff([][]uint64{{1}, {2, 3}}, [][]uint64{state.Voters, state.Learners}); diff != "" {
		t.Errorf("voters and learners (-want +got):\n%s", diff)
	}
}

// TestReplayRefusesUnsupportedEntries: an entry is applied as etcd would apply it, or not at
// all.
func TestReplayRefusesUnsupportedEntries(t *testing.T) {
	newer := protowire.AppendBytes(protowire.AppendTag(nil, 1400, protowire.BytesType), []byte("x"))
	for want, data := range map[string][]byte{
		"etcd 3.7 does not have": newer,
		"not hashed":             encode(t, &pb.InternalRaftRequest{AuthUserAdd: &pb.AuthUserAddRequest{Name: "a", Password: "plain"}}),
		"/0/members/x":           v2Request("/0/members/x/attributes", "{}"),
		"cannot parse":           []byte("no request"),
	} {
		store := newStore(t)
		err := newReplayer(store, kvcore.Etcd37, 1).apply(&raftpb.Entry{Index: new(uint64(9)), Data: data})
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "entry 9") {
			t.Errorf("want an error with %q for entry 9, got %v", want, err)
		}
		if index, _ := store.Applied(); index != 0 {
			t.Errorf("%q: the store has applied entry %d, want none", want, index)
		}
	}
}

// TestCorruptAlarms: data with an active alarm CORRUPT are not converted. A member that gets other data loses
// its alarm.
func TestCorruptAlarms(t *testing.T) {
	store := newStore(t)
	alarm := encode(t, &pb.InternalRaftRequest{Alarm: &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 2, Alarm: pb.AlarmType_CORRUPT}})
	if err := newReplayer(store, kvcore.Etcd37, 1).apply(&raftpb.Entry{Index: new(uint64(1)), Data: alarm}); err != nil {
		t.Fatal(err)
	}
	if err := liftCorrupt(store, EtcdMember{ID: 2}); !errors.Is(err, ErrCorruptAlarm) || len(store.Alarms()) != 1 {
		t.Errorf("data of the corrupt member: %v, alarms %v; want ErrInDoubt, one alarm", err, store.Alarms())
	}
	if err := liftCorrupt(store, EtcdMember{ID: 1}); err != nil || len(store.Alarms()) != 0 {
		t.Errorf("data of another member: %v, alarms %v; want no alarm", err, store.Alarms())
	}
}

func TestDirectoryNames(t *testing.T) {
	members := []*coordpb.Member{
		{Id: 1, Name: "a"}, {Id: 2, Name: "twin"}, {Id: 3, Name: "twin"}, {Id: 4}, {Id: 5, Name: ".."},
		{Id: 6, Name: "."}, {Id: 7, Name: "a/b"}, {Id: 8, Name: "/"}, {Id: 9, Name: storeName},
	}
	var names []string
	for _, m := range members {
		names = append(names, directoryName(m, members))
	}
	if diff := cmp.Diff([]string{"a", "2", "3", "4", "5", "6", "7", "8", "9"}, names); diff != "" {
		t.Errorf("directory names (-want +got):\n%s", diff)
	}
}

// FuzzReplay: any entry changes the store or returns an error.
func FuzzReplay(f *testing.F) {
	put := &pb.PutRequest{Key: []byte("k"), Value: []byte("v")}
	for _, r := range []*pb.InternalRaftRequest{
		{Put: put},
		{Txn: &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}}}},
		{LeaseGrant: &pb.LeaseGrantRequest{ID: 5, TTL: 60}},
		{LeaseCheckpoint: &pb.LeaseCheckpointRequest{Checkpoints: []*pb.LeaseCheckpoint{{ID: 5, Remaining_TTL: 9}}}},
		{AuthRoleAdd: &pb.AuthRoleAddRequest{Name: "r"}},
		{Alarm: &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE}},
	} {
		f.Add(encode(f, r), false)
	}
	f.Add(v2Request("/0/members/1/attributes", "{}"), false)
	f.Add(changeOf(f, raftpb.ConfChangeAddNode, loggedMember{ID: 1, PeerURLs: []string{"http://a:1"}}), true)
	f.Fuzz(func(t *testing.T, data []byte, change bool) {
		store := newStore(t)
		replayer := newReplayer(store, kvcore.Etcd37, 1)
		kind := raftpb.EntryNormal
		if change {
			kind = raftpb.EntryConfChange
		}
		for index := uint64(1); index <= 2; index++ {
			err := replayer.apply(&raftpb.Entry{Index: &index, Term: new(uint64(1)), Type: &kind, Data: data})
			if applied, _ := store.Applied(); (applied == index) != (err == nil) {
				t.Fatalf("entry %d: %v, applied %d", index, err, applied)
			}
		}
		if _, err := store.Flush(); err != nil {
			t.Error(err)
		}
	})
}
