//go:build long

package abuse

import (
	"context"
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// watchStream opens a watch stream on a new connection.
func (s *siege) watchStream(t *testing.T) pb.Watch_WatchClient {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+s.address(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	stream, err := pb.NewWatchClient(conn).Watch(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return stream
}

func createWatch(key string) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(key), ProgressNotify: true}}}
}

// TestWatchBomb creates very many watches of one key, and cancels them.
func TestWatchBomb(t *testing.T) {
	n := strength(50_000, 500_000)
	s := besiege(t)
	s.endure(t, int64(n)*2<<10, func(t *testing.T) func() {
		stream := s.watchStream(t)
		go flood(n, func(int) error { return stream.Send(createWatch("/bomb")) })
		for range n {
			if r, err := stream.Recv(); err != nil || r.Canceled {
				t.Fatalf("the member did not create a watch: %v %v", r, err)
			}
		}
		if _, err := s.client(t).Put(t.Context(), "/bomb", "v"); err != nil {
			t.Fatal(err)
		}
		for range n {
			if r, err := stream.Recv(); err != nil || len(r.Events) != 1 {
				t.Fatalf("a watch got no event: %v %v", r, err)
			}
		}
		return func() {
			go flood(n, func(i int) error {
				return stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: int64(i)}}})
			})
			for range n {
				if r, err := stream.Recv(); err != nil || !r.Canceled {
					t.Fatalf("the member did not confirm a cancellation: %v %v", r, err)
				}
			}
			stream.CloseSend()
		}
	})
	if left := s.metric(t, "etcd_debugging_mvcc_watcher_total"); left > 1 {
		t.Errorf("%d watchers still exist after their cancellation", left)
	}
}

// TestWatchesOfOneConnection checks the limit for watches of a connection. A cancelled watch makes room for another.
func TestWatchesOfOneConnection(t *testing.T) {
	s := besiege(t, "--max-watches-per-connection", "10")
	stream := s.watchStream(t)
	create := func() *pb.WatchResponse {
		if err := stream.Send(createWatch("/k")); err != nil {
			t.Fatal(err)
		}
		r, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	for range 10 {
		if r := create(); r.Canceled {
			t.Fatalf("the member refuses a watch within the limit: %s", r.CancelReason)
		}
	}
	if r := create(); !r.Canceled || r.CancelReason != "etcdserver: too many requests" {
		t.Errorf("a watch above the limit got %v, want a refusal", r)
	}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: 3}}}); err != nil {
		t.Fatal(err)
	}
	if r, err := stream.Recv(); err != nil || !r.Canceled {
		t.Fatal(r, err)
	}
	if r := create(); r.Canceled {
		t.Errorf("after a cancellation, the member refuses a new watch: %s", r.CancelReason)
	}
}

// TestWatchersThatDoNotRead writes much data to a key with many watchers that do not read.
func TestWatchersThatDoNotRead(t *testing.T) {
	s := besiege(t)
	s.endure(t, 1024*mib, func(t *testing.T) func() {
		var conns []*wire
		for range 4 {
			w := connect(t, s.address(), noWindow)
			w.drain()
			conns = append(conns, w)
			flood(500, func(int) error {
				stream, err := w.open(pb.Watch_Watch_FullMethodName)
				if err != nil {
					return err
				}
				return w.WriteData(stream, false, framed(createWatch("/noise")))
			})
		}
		client := s.client(t)
		s.witness.await(t, 3) // the watches are created meanwhile
		value := string(make([]byte, 64<<10))
		for range strength(300, 3000) {
			for {
				_, err := client.Put(t.Context(), "/noise", value)
				if err == nil {
					break
				}
				if !errors.Is(err, rpctypes.ErrTooManyRequests) { // it writes too fast
					t.Fatal(err)
				}
				s.witness.await(t, 1)
			}
		}
		if _, err := client.Compact(context.Background(), s.revision(t, client)); err != nil {
			t.Fatal(err)
		}
		return closeAll(conns)
	})
}

func (s *siege) revision(t *testing.T, client *clientv3.Client) int64 {
	t.Helper()
	got, err := client.Get(t.Context(), "x")
	if err != nil {
		t.Fatal(err)
	}
	return got.Header.Revision
}
