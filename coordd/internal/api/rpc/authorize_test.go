package rpc

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/coordd/coordd/kvcore/auth"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// TestProposalsFromBeforeAuthAreRefused checks requests that a lagging member accepts before it knows that users
// are enabled. They must fail when they are applied.
func TestProposalsFromBeforeAuthAreRefused(t *testing.T) {
	r := newRig(t, nil)
	r.put(t, "a", "1")
	r.put(t, "a", "2")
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
	r.enableAuth(t)
	for _, command := range commands {
		if _, err := r.node.Propose(t.Context(), command); !errors.Is(err, auth.ErrUserEmpty) {
			t.Errorf("%T %v: %v, want %v", command, command, err, auth.ErrUserEmpty)
		}
	}
}

// sentChunks is a stream that records the sent messages.
type sentChunks struct {
	grpc.ServerStream
	ctx  context.Context
	sent []*pb.RangeStreamResponse
}

func (s *sentChunks) Context() context.Context { return s.ctx }

func (s *sentChunks) Send(r *pb.RangeStreamResponse) error {
	s.sent = append(s.sent, r)
	return nil
}

// TestRangeStreamEndsAfterRevocation checks that a range stream checks the permission again after a change of users.
func TestRangeStreamEndsAfterRevocation(t *testing.T) {
	r := newAuthRig(t, nil)
	root, alice := r.withAlice(t)
	if _, err := r.client.UserRevokeRole(root, "alice", "role"); err != nil {
		t.Fatal(err)
	}
	if _, err := r.client.Put(root, "mine/a", "secret"); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		caller context.Context
		err    error
		sent   int
	}{{alice, auth.ErrDenied, 0}, {root, nil, 1}} {
		md, _ := metadata.FromOutgoingContext(c.caller)
		s := &sentChunks{ctx: metadata.NewIncomingContext(t.Context(), md)}
		err := (&etcdServer{Server: r.server}).sendChunks(&pb.RangeRequest{Key: []byte("mine/a")}, s)
		if !errors.Is(err, c.err) || len(s.sent) != c.sent {
			t.Errorf("sendChunks returned %v after %d chunks; want %v, %d", err, len(s.sent), c.err, c.sent)
		}
	}
}

// TestLargeMetadataIsRefused checks that the size of metadata is limited.
func TestLargeMetadataIsRefused(t *testing.T) {
	r := newRig(t, nil)
	ctx := metadata.AppendToOutgoingContext(t.Context(), rpctypes.TokenFieldNameGRPC, strings.Repeat("x", 2*headerBytes))
	if _, err := pb.NewKVClient(r.conn).Range(ctx, &pb.RangeRequest{Key: []byte("a")}); err == nil || status.Code(err) == codes.OK {
		t.Error("a call with too much metadata succeeded")
	}
	r.put(t, "a", "1")
}
