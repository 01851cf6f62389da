//go:build long

package api

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// discard is a codec that drops received messages. Otherwise, the clients would need more memory than the server.
type discard struct{}

func (discard) Name() string { return "proto" }

func (discard) Unmarshal(data mem.BufferSlice, v any) error {
	*v.(*int) = data.Len()
	return nil
}

func (discard) Marshal(v any) (mem.BufferSlice, error) {
	data, err := proto.Marshal(v.(proto.Message))
	return mem.BufferSlice{mem.SliceBuffer(data)}, err
}

// TestLargeRangesStayWithinMemory checks that the server holds only a few responses while many clients read
// everything at once.
func TestLargeRangesStayWithinMemory(t *testing.T) {
	t.Parallel()
	const clients, keys = 24, 150_000
	c := harness.StartCluster(t, 1)
	m := c.Members[0]
	fillSmall(t, harness.NewClient(t, m.ClientURL), keys)
	before := peakMemory(t, m)
	ctx := metadata.AppendToOutgoingContext(t.Context(), "token", harness.Token(t, m.ClientURL))
	var g errgroup.Group
	var answer atomic.Int64
	for range clients {
		conn := harness.DialMember(t, m.ClientURL)
		g.Go(func() error {
			var size int
			everything := &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}
			if err := conn.Invoke(ctx, pb.KV_Range_FullMethodName, everything, &size, grpc.ForceCodecV2(discard{}), grpc.MaxCallRecvMsgSize(1<<30)); err != nil {
				return err
			}
			if size < keys*256 {
				return fmt.Errorf("the response has only %d bytes", size)
			}
			answer.Store(int64(size))
			return nil
		})
	}
	testenv.Must(t, g.Wait())
	// The bound covers the responses that are being sent, and one that is being built. That one needs three times its
	// size, and there is as much garbage again.
	bound := 256<<20 + 10*answer.Load()
	after := peakMemory(t, m)
	t.Logf("responses of %d MiB: peak memory %d MiB before, %d MiB with %d clients", answer.Load()>>20, before>>20, after>>20, clients)
	if after-before > bound {
		t.Errorf("with %d clients, the server needs %d MiB more, want at most %d", clients, (after-before)>>20, bound>>20)
	}
}

// fillSmall writes n keys of 256 bytes, many per transaction.
func fillSmall(t *testing.T, client *clientv3.Client, n int) {
	t.Helper()
	value := strings.Repeat("v", 256)
	for first := 0; first < n; first += 100 {
		var ops []clientv3.Op
		for i := first; i < min(n, first+100); i++ {
			ops = append(ops, clientv3.OpPut(fmt.Sprintf("small/%08d", i), value))
		}
		harness.Retry(t, func(ctx context.Context) (*clientv3.TxnResponse, error) { return client.Txn(ctx).Then(ops...).Commit() })
	}
}

// peakMemory returns a member's peak resident memory.
func peakMemory(t *testing.T, m *cluster.Member) (bytes int64) {
	t.Helper()
	status := harness.ReadFile(t, fmt.Sprintf("/proc/%d/status", m.PID()))
	for line := range strings.Lines(string(status)) {
		if _, err := fmt.Sscanf(line, "VmHWM: %d kB", &bytes); err == nil {
			return bytes << 10
		}
	}
	t.Fatal("/proc does not show the member's peak memory")
	return 0
}
