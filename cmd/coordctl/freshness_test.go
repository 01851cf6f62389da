package main

import (
	"context"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/proto/coordv1"
)

// balancer passes each call to the next member of a route. The last one gets all further calls. Member 9 is cut off.
type balancer struct {
	pb.UnimplementedKVServer
	pb.UnimplementedClusterServer
	pb.UnimplementedMaintenanceServer
	coordv1.UnimplementedFreshnessServer

	mu    sync.Mutex
	route []uint64
}

const cutOffMember = 9

func (b *balancer) next() *pb.ResponseHeader {
	b.mu.Lock()
	defer b.mu.Unlock()
	id := b.route[0]
	if len(b.route) > 1 {
		b.route = b.route[1:]
	}
	return &pb.ResponseHeader{MemberId: id, Revision: 7}
}

func (b *balancer) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{Header: b.next()}, nil
}

func (b *balancer) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{Header: b.next()}, nil
}

func (b *balancer) MemberList(_ context.Context, r *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	header := b.next()
	if r.Linearizable && header.MemberId == cutOffMember {
		return nil, rpctypes.ErrGRPCNoLeader
	}
	return &pb.MemberListResponse{Header: header}, nil
}

func (b *balancer) Confirm(context.Context, *coordv1.ConfirmRequest) (*coordv1.ConfirmResponse, error) {
	header := b.next()
	return &coordv1.ConfirmResponse{MemberId: header.MemberId, Revision: header.Revision, Current: header.MemberId != cutOffMember}, nil
}

func TestProofIsOfTheMemberThatAnswers(t *testing.T) {
	t.Parallel()
	const old = "9 has no leader. It has revision 7."
	for name, c := range map[string]struct {
		route   []uint64
		isEtcd  bool
		warning string
	}{
		"current":                       {route: []uint64{1}},
		"cut off":                       {route: []uint64{9}, warning: old},
		"round robin":                   {route: []uint64{1, 2, 3, 1, 2, 3}},
		"only the proof is cut off":     {route: []uint64{9, 1}},
		"only the read is cut off":      {route: []uint64{1, 9, 2, 9}, warning: old},
		"a late proof repeats the read": {route: []uint64{1, 2, 2, 9}, warning: old},
		"the member is not found again": {route: []uint64{1, 2, 1}, warning: "the age of its state is unknown"},
		"etcd is current":               {route: []uint64{1}, isEtcd: true},
		"etcd is cut off":               {route: []uint64{9}, isEtcd: true, warning: old},
	} {
		b, server := &balancer{route: c.route}, grpc.NewServer()
		pb.RegisterKVServer(server, b)
		pb.RegisterClusterServer(server, b)
		pb.RegisterMaintenanceServer(server, b)
		if !c.isEtcd {
			coordv1.RegisterFreshnessServer(server, b)
		}
		code, stdout, stderr := runLine(t, "get k --consistency s --command-timeout 1m --endpoints "+serveOnLoopback(t, server))
		if code != 0 || stdout != "" || !strings.Contains(stderr, c.warning) || c.warning == "" && stderr != "" {
			t.Errorf("%s: exit code %d, stdout %q and stderr %q, want the warning %q", name, code, stdout, stderr, c.warning)
		}
	}
}
