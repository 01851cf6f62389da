package coordapi

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/proto/coordv1"
)

// Commit commits a transaction if its caller may not write a key. The checks of package rpc see to that condition.
func (s *server) Commit(ctx context.Context, r *coordv1.FallbackRequest) (*pb.TxnResponse, error) {
	return rpc.Propose[*pb.TxnResponse](ctx, s.Server, r)
}
