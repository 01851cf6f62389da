package rpc

import (
	"context"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// BenchmarkAdmission measures the cost of admission per call.
func BenchmarkAdmission(b *testing.B) {
	a := newAdmission(keepsUp, originOf)
	b.ReportAllocs()
	for b.Loop() {
		ctx, cancel := context.WithCancel(b.Context())
		in, err := a.enter(ctx, pb.KV_Put_FullMethodName)
		if err != nil {
			b.Fatal(err)
		}
		in.leave(true)
		cancel()
	}
}
