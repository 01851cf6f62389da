package rpc

import (
	"bytes"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
)

func putOf(key, value string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: []byte(value)}}}
}

// TestPartsAreCountedBeforeTheyAreDecoded checks that a request is refused before decoding if it would take many
// times its size in memory.
func TestPartsAreCountedBeforeTheyAreDecoded(t *testing.T) {
	testenv.Long(t)
	r := newHarness(t, nil)
	const compareField, successField, failureField, opTxnField = 1, 2, 3, 4
	emptyOps := bytes.Repeat([]byte{successField<<3 | 2, 0}, 1<<20)
	nested := protowire.AppendBytes(protowire.AppendTag(nil, opTxnField, protowire.BytesType), emptyOps)
	chain := []byte{}
	for len(chain) < 64<<10 {
		op := protowire.AppendBytes(protowire.AppendTag(nil, opTxnField, protowire.BytesType), chain)
		chain = protowire.AppendBytes(protowire.AppendTag(nil, failureField, protowire.BytesType), op)
	}
	for name, data := range map[string][]byte{
		"compares":   bytes.Repeat([]byte{compareField<<3 | 2, 0}, 1<<20),
		"operations": emptyOps,
		"nested":     protowire.AppendBytes(protowire.AppendTag(nil, failureField, protowire.BytesType), nested),
		"deep":       bytes.Repeat(chain, 16),
	} {
		into := new(pb.TxnRequest)
		err := r.server.GRPC.Decode(data, into)
		if err == nil || len(into.Compare)+len(into.Success)+len(into.Failure) > 0 {
			t.Errorf("%s: Decode returned %v for %d bytes, want an error and no decoded parts", name, err, len(data))
		}

		// The last occurrence of the field is small, but the decoder would merge both.
		const txnField = 1
		embedded := protowire.AppendBytes(protowire.AppendTag(nil, txnField, protowire.BytesType), data)
		embedded = protowire.AppendBytes(protowire.AppendTag(embedded, txnField, protowire.BytesType), nil)
		for _, outer := range []proto.Message{new(coordv1.FallbackRequest), new(coordv1.EnterRequest)} {
			if err := r.server.GRPC.Decode(embedded, outer); err == nil || proto.Size(outer) > 0 {
				t.Errorf("%s in a %T: Decode returned %v, want an error and no decoded parts", name, outer, err)
			}
		}
	}
}

func TestLargeTransactionsAreDecoded(t *testing.T) {
	r := newHarness(t, nil)
	want := &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("a")}}}
	for range 128 {
		want.Success = append(want.Success, putOf("a", strings.Repeat("v", 8<<10)))
	}
	data, err := proto.Marshal(want)
	if err != nil {
		t.Fatal(err)
	}
	got := new(pb.TxnRequest)
	if err := r.server.GRPC.Decode(data, got); err != nil || !proto.Equal(got, want) {
		t.Fatalf("Decode returned %v or a changed transaction for %d bytes", err, len(data))
	}
}
