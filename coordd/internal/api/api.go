// Package api puts the gRPC server of a member together. Below it are all ways in which clients reach a member:
//
//	etcdapi    etcd's v3 services
//	coordapi   the services of coord.v1
//	rpc        the steps and checks that all calls share
//	admission  refusal under overload, and limits per client
//	httpapi    health, metrics and the JSON gateway; it also serves keysv2 and console
//	token      authentication tokens
package api

import (
	"github.com/coordd/coordd/coordd/internal/api/coordapi"
	"github.com/coordd/coordd/coordd/internal/api/etcdapi"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
)

// Server is the gRPC server of a member, with all services.
type Server struct {
	*rpc.Server
	Etcd *etcdapi.Services // also changes members, and answers other members
}

// New returns a server that is ready for GRPC.Serve. The caller must call Stop.
func New(cfg rpc.Config) *Server {
	core := rpc.New(cfg)
	etcd := etcdapi.Register(core)
	if cfg.Namespace == "" {
		coordapi.Register(core, etcd)
	}
	core.Start()
	return &Server{Server: core, Etcd: etcd}
}
