// Package coordapi implements the gRPC services of coord.v1: locks and the other recipes, members and voters, space,
// history, retention and recovery. The files in proto/coordv1 document the methods.
package coordapi

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/etcdapi"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/proto/coordv1"
)

// service is what all services of coord.v1 have.
type service struct {
	*rpc.Server
	etcd *etcdapi.Services
}

// server implements most services of coord.v1. The others have a type each, because their methods have the same
// names.
type server struct {
	coordv1.UnimplementedMembersServer
	coordv1.UnimplementedFreshnessServer
	coordv1.UnimplementedVotersServer
	coordv1.UnimplementedSpaceServer
	coordv1.UnimplementedHistoryServer
	coordv1.UnimplementedRecoveryServer
	coordv1.UnimplementedHoldsServer
	coordv1.UnimplementedTurnsServer
	coordv1.UnimplementedFallbacksServer
	coordv1.UnimplementedUsersServer
	*service
}

// Register adds the services of coord.v1 to a server that has not started.
func Register(core *rpc.Server, etcd *etcdapi.Services) {
	base := &service{Server: core, etcd: etcd}
	most := &server{service: base}
	coordv1.RegisterLocksServer(core.GRPC, &locksServer{service: base})
	coordv1.RegisterSemaphoresServer(core.GRPC, &semaphoresServer{service: base})
	coordv1.RegisterElectionsServer(core.GRPC, &electionsServer{service: base})
	coordv1.RegisterBarriersServer(core.GRPC, &barriersServer{service: base})
	coordv1.RegisterSessionsServer(core.GRPC, &sessionsServer{service: base})
	coordv1.RegisterPlacesServer(core.GRPC, &placesServer{service: base})
	coordv1.RegisterJobsServer(core.GRPC, &jobsServer{service: base})
	coordv1.RegisterHoldsServer(core.GRPC, most)
	coordv1.RegisterTurnsServer(core.GRPC, most)
	coordv1.RegisterFallbacksServer(core.GRPC, most)
	coordv1.RegisterMembersServer(core.GRPC, most)
	coordv1.RegisterVotersServer(core.GRPC, most)
	coordv1.RegisterSpaceServer(core.GRPC, most)
	coordv1.RegisterHistoryServer(core.GRPC, most)
	coordv1.RegisterRecoveryServer(core.GRPC, most)
	coordv1.RegisterFreshnessServer(core.GRPC, most)
	coordv1.RegisterUsersServer(core.GRPC, most)
	coordv1.RegisterRetentionServer(core.GRPC, &retentionServer{service: base})
	core.Metrics.MustRegister(&troubleCollector{service: base})
	core.CheckEncoded = checkRestoreParts

	locks := newLockSampler(base)
	core.Metrics.MustRegister(locks.collectors()...)
	core.Go(locks.run)
}

// invalid returns the error of a coord.v1 request that is itself wrong.
func invalid(why string) error {
	return status.Error(codes.InvalidArgument, "rpc: invalid request: "+why)
}
