package coordd

import (
	"net/http"

	"google.golang.org/grpc"

	"github.com/coordd/coordd/coordd/internal/api/httpapi"
	"github.com/coordd/coordd/coordd/internal/cluster/bootstrap"
	"github.com/coordd/coordd/proto/coordpb"
)

// quietFor is how many election timeouts the machines of a new cluster wait for the calls of a running one.
const quietFor = 10

// peers serves gRPC and HTTP on the peer ports.
type peers struct {
	grpc *grpc.Server
	http *http.Server
}

// serveSearch answers other machines and health checks while this machine searches its cluster.
func serveSearch(cfg *Config, p *ports, search *bootstrap.Search) *peers {
	return servePeers(p, bootstrap.ServerOptions(), search, cfg.guardAgainstPages(waitingHandler(search.Reason)))
}

// servePeers answers the other machines.
func servePeers(p *ports, options []grpc.ServerOption, service coordpb.PeerServer, handler http.Handler) *peers {
	// Wait for handlers: one that receives a snapshot must not write to the directory after Stop.
	s := &peers{grpc: grpc.NewServer(append(options, grpc.WaitForHandlers(true))...), http: httpapi.NewServer(handler, p.log)}
	coordpb.RegisterPeerServer(s.grpc, service)
	s.http.SetKeepAlivesEnabled(false)
	for _, l := range p.peers {
		p.serve(l, p.security.peer, nil, s.grpc.Serve, s.http.Serve)
	}
	return s
}
