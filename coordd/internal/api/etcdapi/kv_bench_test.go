package etcdapi

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// The allocations of these benchmarks include those of the client.

func BenchmarkPut(b *testing.B) {
	kv := pb.NewKVClient(newHarness(b, nil).Conn)
	request := &pb.PutRequest{Key: []byte("k"), Value: []byte("v")}
	bench(b, func() error {
		_, err := kv.Put(b.Context(), request)
		return err
	})
}

func BenchmarkRange(b *testing.B) {
	kv := pb.NewKVClient(newHarness(b, nil).Conn)
	if _, err := kv.Put(b.Context(), &pb.PutRequest{Key: []byte("k"), Value: []byte("v")}); err != nil {
		b.Fatal(err)
	}
	request := &pb.RangeRequest{Key: []byte("k")}
	bench(b, func() error {
		_, err := kv.Range(b.Context(), request)
		return err
	})
}

// bench measures calls from many clients, so that several writes share one Raft entry.
func bench(b *testing.B, call func() error) {
	b.ReportAllocs()
	b.SetParallelism(64)
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if err := call(); err != nil {
				b.Error(err)
			}
		}
	})
}
