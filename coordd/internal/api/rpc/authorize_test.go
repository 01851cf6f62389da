package rpc

import (
	"errors"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/auth"
)

// TestProposalsFromBeforeAuthAreRefused checks requests that a lagging member accepts before it knows that users
// are enabled. They must fail when they are applied.
func TestProposalsFromBeforeAuthAreRefused(t *testing.T) {
	r := newHarness(t, nil)
	r.Put(t, "a", "1")
	r.Put(t, "a", "2")
	var commands []proto.Message
	for _, request := range []proto.Message{
		&pb.PutRequest{Key: []byte("a")},
		&pb.CompactionRequest{Revision: 2},
		&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_CORRUPT},
		&pb.AuthDisableRequest{},
	} {
		o := operation{ctx: t.Context(), request: request}
		if err := r.server.pass(&o); err != nil {
			t.Fatal(err)
		}
		command, err := r.server.command(&o)
		if err != nil {
			t.Fatal(err)
		}
		commands = append(commands, command)
	}
	r.EnableAuth(t)
	for _, command := range commands {
		if _, err := r.Node.Propose(t.Context(), command); !errors.Is(err, auth.ErrUserEmpty) {
			t.Errorf("%T %v: %v, want %v", command, command, err, auth.ErrUserEmpty)
		}
	}
}

// TestLargeMetadataIsRefused checks that the size of metadata is limited.
func TestLargeMetadataIsRefused(t *testing.T) {
	r := newHarness(t, nil)
	ctx := metadata.AppendToOutgoingContext(t.Context(), rpctypes.TokenFieldNameGRPC, strings.Repeat("x", 2*headerBytes))
	if _, err := pb.NewKVClient(r.Conn).Range(ctx, &pb.RangeRequest{Key: []byte("a")}); err == nil || status.Code(err) == codes.OK {
		t.Error("a call with too much metadata succeeded")
	}
	r.Put(t, "a", "1")
}
