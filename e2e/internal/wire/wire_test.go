package wire

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/certs"
)

// echo is a server whose responses depend on the requests.
type echo struct {
	pb.UnimplementedKVServer
	pb.UnimplementedLeaseServer
}

func (echo) Put(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	if got := metadata.ValueFromIncomingContext(ctx, "token"); !slices.Equal(got, []string{token}) {
		return nil, status.Errorf(codes.Unauthenticated, "token %q", got)
	}
	if len(r.Value) == 0 {
		return nil, status.Error(codes.InvalidArgument, "no value")
	}
	return &pb.PutResponse{Header: &pb.ResponseHeader{Revision: int64(len(r.Value)) + int64(r.Key[0])}}, nil
}

func (echo) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	for {
		r, err := stream.Recv()
		if err != nil {
			return err
		}
		for range 2 {
			if err := stream.Send(&pb.LeaseKeepAliveResponse{ID: r.ID}); err != nil {
				return err
			}
		}
	}
}

const token = "secret"

func dial(t *testing.T, scheme string) *Conn {
	t.Helper()
	ca, err := certs.NewCA("wire", nil)
	if err != nil {
		t.Fatal(err)
	}
	pair, err := ca.Issue("", nil)
	if err != nil {
		t.Fatal(err)
	}
	d := Dialer{TLS: &tls.Config{RootCAs: x509.NewCertPool()}, Token: token}
	d.TLS.RootCAs.AddCert(ca.Cert)
	server := grpc.NewServer()
	if scheme == "https" {
		server = grpc.NewServer(grpc.Creds(credentials.NewServerTLSFromCert(&pair)))
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	pb.RegisterKVServer(server, echo{})
	pb.RegisterLeaseServer(server, echo{})
	go server.Serve(l)
	t.Cleanup(server.Stop)
	c, err := d.Dial(scheme + "://" + l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// next returns the next call with a response.
func next(t *testing.T, c *Conn) *Call {
	t.Helper()
	call, err := c.Next()
	if err != nil {
		t.Fatal(err)
	}
	return call
}

// TestCalls checks that responses belong to their calls, with values of one frame and more, and with more data than
// the initial windows allow.
func TestCalls(t *testing.T) {
	for _, scheme := range []string{"http", "https"} {
		t.Run(scheme, func(t *testing.T) { testCalls(t, dial(t, scheme)) })
	}
}

func testCalls(t *testing.T, c *Conn) {
	calls := make([]Call, 6)
	for round := range 100 {
		for i, size := range []int{1, 256, 20_000, 30_000, 40_000, 2} {
			key := []byte("key")
			r := NewRequest(pb.KV_Put_FullMethodName, &pb.PutRequest{Key: key, Value: make([]byte, size)}, key)
			calls[i].Number = size
			c.Send(&calls[i], r, []byte{byte(round), 0, 0})
		}
		for range calls {
			call := next(t, c)
			var got pb.PutResponse
			if err := proto.Unmarshal(call.Message, &got); err != nil || !call.Ended || call.Status != codes.OK {
				t.Fatalf("the call got the answer %x with status %s, %v", call.Message, call.Status, err)
			}
			if got.Header.Revision != int64(call.Number+round) {
				t.Fatalf("the request with %d bytes in round %d got the wrong answer %d", call.Number, round, got.Header.Revision)
			}
		}
	}
}

func TestFailureHasItsStatus(t *testing.T) {
	c := dial(t, "https")
	c.Send(new(Call), NewRequest(pb.KV_Put_FullMethodName, &pb.PutRequest{}, nil), nil)
	if got := next(t, c); got.Status != codes.InvalidArgument || got.Message != nil {
		t.Errorf("the failed call has status %s and message %x", got.Status, got.Message)
	}
}

// TestStream checks that Next returns each message of a stream.
func TestStream(t *testing.T) {
	c := dial(t, "https")
	call := &Call{Stream: true}
	for id := range int64(3) {
		r := NewRequest(pb.Lease_LeaseKeepAlive_FullMethodName, &pb.LeaseKeepAliveRequest{ID: id + 1}, nil)
		c.Send(call, r, nil)
		for range 2 {
			var got pb.LeaseKeepAliveResponse
			if err := proto.Unmarshal(next(t, c).Message, &got); err != nil || call.Ended || got.ID != id+1 {
				t.Errorf("the message for lease %d is %v, %v", id+1, &got, err)
			}
		}
	}
}

func TestEndOfConnectionIsAnError(t *testing.T) {
	c := dial(t, "https")
	c.Close()
	_, err := c.Next()
	if !errors.Is(err, net.ErrClosed) || strings.Count(err.Error(), "wire:") != 1 {
		t.Error(err)
	}
}
