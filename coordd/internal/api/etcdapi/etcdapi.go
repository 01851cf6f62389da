// Package etcdapi implements etcd's v3 gRPC services: KV, Watch, Lease, Cluster, Maintenance, Auth, Lock and Election.
// It also answers the requests that other members forward for their clients.
package etcdapi

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/coordd/internal/api/admission"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/proto/v3electionpb"
	"github.com/coordd/coordd/proto/v3lockpb"
)

// Services implements all services of etcd. Each file has the methods of one service.
type Services struct {
	pb.UnimplementedKVServer
	pb.UnimplementedWatchServer
	pb.UnimplementedLeaseServer
	pb.UnimplementedClusterServer
	pb.UnimplementedMaintenanceServer
	pb.UnimplementedAuthServer
	v3lockpb.UnimplementedLockServer
	v3electionpb.UnimplementedElectionServer
	*rpc.Server

	leaseCounter *admission.LeaseCounter
	renewer      Renewer
}

// Register adds etcd's services to a server that has not started.
func Register(core *rpc.Server) *Services {
	s := &Services{Server: core, leaseCounter: admission.NewLeaseCounter(&core.Limits.Leases, core.Store.Leases())}
	s.renewer.Go = s.goRenew
	pb.RegisterKVServer(s.GRPC, s)
	pb.RegisterWatchServer(s.GRPC, s)
	pb.RegisterLeaseServer(s.GRPC, s)
	pb.RegisterClusterServer(s.GRPC, s)
	pb.RegisterMaintenanceServer(s.GRPC, s)
	pb.RegisterAuthServer(s.GRPC, s)
	v3lockpb.RegisterLockServer(s.GRPC, s)
	v3electionpb.RegisterElectionServer(s.GRPC, s)
	return s
}
