package main

import (
	"context"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/proto/coordv1"
)

// shortOfSpace is a current member of a cluster in which two of three machines lack disk space.
type shortOfSpace struct {
	coordv1.UnimplementedFreshnessServer
	coordv1.UnimplementedMembersServer
	coordv1.UnimplementedVotersServer
}

func (shortOfSpace) Confirm(context.Context, *coordv1.ConfirmRequest) (*coordv1.ConfirmResponse, error) {
	return &coordv1.ConfirmResponse{MemberId: 1, Current: true, HasLeader: true, Format: 1}, nil
}

func (shortOfSpace) Plan(context.Context, *coordv1.PlanRequest) (*coordv1.PlanResponse, error) {
	return &coordv1.PlanResponse{}, nil
}

func (shortOfSpace) Observe(_ *coordv1.ObserveMembersRequest, stream grpc.ServerStreamingServer[coordv1.ObserveMembersResponse]) error {
	return stream.Send(&coordv1.ObserveMembersResponse{
		Members:   []*coordv1.MemberView{{Name: "n1"}, {Name: "n2", State: &coordv1.MemberState{Disk: &coordv1.DiskState{Full: true, Low: true}}}},
		Observers: []*coordv1.Observer{{Name: "n3", Disk: &coordv1.DiskState{Low: true}}},
	})
}

func TestFullDisksAreShown(t *testing.T) {
	server := grpc.NewServer()
	pb.RegisterMaintenanceServer(server, &balancer{route: []uint64{1}})
	coordv1.RegisterFreshnessServer(server, shortOfSpace{})
	coordv1.RegisterMembersServer(server, shortOfSpace{})
	coordv1.RegisterVotersServer(server, shortOfSpace{})
	flags := " --command-timeout 1m --endpoints " + serveOnLoopback(t, server)
	for _, line := range []string{"endpoint status", "endpoint status -w table", "member plan"} {
		code, _, stderr := runLine(t, line+flags)
		if code != 0 || strings.Contains(stderr, "n1") || !strings.Contains(stderr, "n2 is full") || !strings.Contains(stderr, "n3 is nearly full") {
			t.Errorf("%s: exit code %d:\n%s", line, code, stderr)
		}
	}
}
