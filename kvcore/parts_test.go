package kvcore

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// FuzzParts checks that the parts of any data can be counted: at most one for each byte, and not fewer than the decoder
// finds.
func FuzzParts(f *testing.F) {
	data, err := proto.Marshal(&pb.TxnRequest{
		Compare: []*pb.Compare{{Key: []byte("a")}},
		Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("a")}}}, {Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Failure: []*pb.RequestOp{{}}}}}},
	})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(data)
	f.Fuzz(func(t *testing.T, data []byte) {
		parts := countParts(data, 0)
		if parts > len(data) {
			t.Fatalf("%d bytes were counted as %d parts", len(data), parts)
		}
		r := new(pb.TxnRequest)
		if proto.Unmarshal(data, r) == nil && len(r.Compare)+len(r.Success)+len(r.Failure) > parts {
			t.Errorf("decoded %d compares, %d success and %d failure operations, but only %d parts were counted", len(r.Compare), len(r.Success), len(r.Failure), parts)
		}
	})
}
