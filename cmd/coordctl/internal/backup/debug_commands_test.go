package backup

import (
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/proto/coordpb"
)

// TestDescribeEntry checks that passwords are not shown, and that undecodable data cause no panic.
func TestDescribeEntry(t *testing.T) {
	user := &pb.AuthUserAddRequest{Name: "alice", Password: "secret", HashedPassword: "secret"}
	onBehalf, err := coordpb.OnBehalf("root", 3, &pb.PutRequest{Key: []byte("k"), Lease: 7})
	if err != nil {
		t.Fatal(err)
	}
	txn := &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{
		RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte{0}},
	}}}}
	batch, err := coordpb.AppendBatch(nil, 1, 2, []proto.Message{user, onBehalf, txn})
	if err != nil {
		t.Fatal(err)
	}
	change, err := proto.Marshal(&raftpb.ConfChange{
		Type: raftpb.ConfChangeAddLearnerNode.Enum(), NodeId: new(uint64(0xabc)), Context: batch,
	})
	if err != nil {
		t.Fatal(err)
	}
	got := strings.Join(describeEntry(&raftpb.Entry{Type: raftpb.EntryConfChange.Enum(), Data: change}), "; ")
	want := `abc becomes learner; AuthUserAdd name=alice; by root: put "k", 0 bytes, lease 0000000000000007; txn of 0 compares {delete "a" and all behind} else {}`
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	if got := describeEntry(&raftpb.Entry{Data: []byte("junk")}); len(got) != 1 || !strings.Contains(got[0], "not decodable") {
		t.Errorf("describeEntry of an undecodable entry = %q", got)
	}
}
