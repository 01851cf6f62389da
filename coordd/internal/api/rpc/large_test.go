package rpc

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/coordd/internal/transport/grpcserver"
	"github.com/coordd/coordd/kvcore"
)

// fillRange puts n keys with values of the given size.
func (r *harness) fillRange(t *testing.T, n, size int) {
	t.Helper()
	value := string(make([]byte, size))
	var ops []clientv3.Op
	for i := range n {
		ops = append(ops, clientv3.OpPut(fmt.Sprintf("large/%06d", i), value))
		if len(ops) == 100 || i == n-1 {
			if _, err := r.Client.Txn(t.Context()).Then(ops...).Commit(); err != nil {
				t.Fatal(err)
			}
			ops = nil
		}
	}
}

var all = []clientv3.OpOption{clientv3.WithPrefix()}

// allMemoryFree reports whether no memory is reserved for large responses.
func (r *harness) allMemoryFree() bool {
	return r.server.GRPC.Unsent() == 0
}

func TestLargeAnswers(t *testing.T) {
	r := newHarness(t, nil)
	r.fillRange(t, 2000, 1000)
	var readers sync.WaitGroup
	for range 20 {
		readers.Go(func() {
			got, err := r.Client.Get(t.Context(), "large/", all...)
			if err != nil || len(got.Kvs) != 2000 || got.Count != 2000 || string(got.Kvs[1999].Key) != "large/001999" || len(got.Kvs[7].Value) != 1000 {
				t.Errorf("Get returned %d keys, %v; want 2000 complete keys", len(got.Kvs), err)
			}
			txn, err := r.Client.Txn(t.Context()).Then(clientv3.OpGet("large/", all...), clientv3.OpGet("large/", clientv3.WithPrefix(), clientv3.WithLimit(1))).Commit()
			if err != nil || len(txn.Responses[0].GetResponseRange().Kvs) != 2000 || len(txn.Responses[1].GetResponseRange().Kvs) != 1 {
				t.Errorf("Txn returned %v, %v; want 2000 keys and 1 key", txn, err)
			}
			// This takes much memory to compute, but the response is small.
			sorted, err := r.Client.Get(t.Context(), "large/", clientv3.WithPrefix(), clientv3.WithLimit(1), clientv3.WithKeysOnly(),
				clientv3.WithSort(clientv3.SortByValue, clientv3.SortDescend))
			if err != nil || len(sorted.Kvs) != 1 {
				t.Errorf("the sorted Get returned %v, %v; want 1 key", sorted, err)
			}
		})
	}
	readers.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	apitest.Eventually(ctx, t, r.allMemoryFree)
}

// readLater requests all keys below large/ on a connection with small windows. The client receives only when the
// caller does.
func (r *harness) readLater(t *testing.T) grpc.ClientStream {
	t.Helper()
	conn, err := grpc.NewClient(r.Conn.Target(), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithInitialWindowSize(64<<10), grpc.WithInitialConnWindowSize(64<<10))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	stream, err := conn.NewStream(t.Context(), &grpc.StreamDesc{ServerStreams: true}, pb.KV_Range_FullMethodName)
	if err != nil {
		t.Fatal(err)
	}
	if err := stream.SendMsg(&pb.RangeRequest{Key: []byte("large/"), RangeEnd: []byte("large0")}); err != nil {
		t.Fatal(err)
	}
	if err := stream.CloseSend(); err != nil {
		t.Fatal(err)
	}
	return stream
}

// TestLargeAnswerToAClientThatDoesNotRead checks that a client that does not read does not block small responses, and
// that the memory of its response is released in the end.
func TestLargeAnswerToAClientThatDoesNotRead(t *testing.T) {
	r := newHarness(t, nil)
	r.fillRange(t, 2000, 1000)
	stream := r.readLater(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	apitest.Eventually(ctx, t, func() bool { return !r.allMemoryFree() })
	if _, err := r.Client.Get(ctx, "large/", clientv3.WithPrefix(), clientv3.WithLimit(10)); err != nil {
		t.Error(err)
	}
	got := new(pb.RangeResponse)
	if err := stream.RecvMsg(got); err != nil || proto.Size(got) < 2_000_000 {
		t.Errorf("the slow client received %d bytes, %v; want the whole response", proto.Size(got), err)
	}
	apitest.Eventually(ctx, t, r.allMemoryFree)
}

// TestRangeStreamOfUnevenValues checks that chunks stay small even if values suddenly become much larger.
func TestRangeStreamOfUnevenValues(t *testing.T) {
	r := newHarness(t, func(c *Config) { c.MaxRequestBytes = 64 << 10 })
	r.fillRange(t, 1000, 10)
	value := string(make([]byte, 60<<10))
	for i := range 100 {
		r.Put(t, fmt.Sprintf("larger/%03d", i), value)
	}
	stream, err := pb.NewKVClient(r.Conn).RangeStream(t.Context(), &pb.RangeRequest{Key: []byte("l"), RangeEnd: []byte("m")})
	if err != nil {
		t.Fatal(err)
	}
	keys := 0
	for {
		part, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		if size := proto.Size(part); size > 1<<20 {
			t.Errorf("a chunk has %d bytes, want at most 1 MiB", size)
		}
		keys += len(part.RangeResponse.Kvs)
		if part.RangeResponse.Header != nil {
			break
		}
	}
	if keys != 1100 {
		t.Errorf("the stream returned %d keys, want 1100", keys)
	}
}

// TestWaitingReadsCountForTheirUser checks that a read that waits for memory does not block small reads, and counts
// toward its user's share.
func TestWaitingReadsCountForTheirUser(t *testing.T) {
	r := newHarness(t, func(c *Config) { c.Limits.Calls.PerClient = 1 })
	read := func(during func()) error {
		why := grpcserver.ErrNoMemory
		handler := func(ctx context.Context, req any) (any, error) {
			return Query(ctx, r.server, req.(proto.Message), true, func(kvcore.ReadOptions) (*pb.RangeResponse, error) {
				if !errors.Is(why, grpcserver.ErrNoMemory) {
					during()
				}
				defer func() { why = errors.New("enough") }()
				return nil, why
			})
		}
		conn := r.server.GRPC.InProcess(func(ctx context.Context, req any, info *grpc.UnaryServerInfo, _ grpc.UnaryHandler) (any, error) {
			return r.server.unary(ctx, req, info, handler)
		}, nil)
		_, err := pb.NewKVClient(conn).Range(fromHost(t.Context(), "10.0.0.1"), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
		return err
	}
	err := read(func() {
		if reads, _, _ := r.server.Admission.Stats(); reads.InFlight != 0 {
			t.Errorf("the limiter counts %d reads after one has waited for memory, want 0", reads.InFlight)
		}
		if err := read(func() {}); !errors.Is(err, rpctypes.ErrGRPCRequestTooManyRequests) {
			t.Errorf("a read above the user's limit returned %v", err)
		}
	})
	if err == nil || !strings.HasSuffix(err.Error(), "enough") {
		t.Errorf("the first read returned %v, want the error of its handler", err)
	}
	if reads, _, _ := r.server.Admission.Stats(); reads.InFlight != 0 {
		t.Errorf("the limiter counts %d reads after all have ended", reads.InFlight)
	}
}
