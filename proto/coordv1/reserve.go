package coordv1

import (
	"context"

	"google.golang.org/grpc/metadata"
)

// ReserveHeader is request metadata with which a client marks a transaction or a lease grant as necessary to finish or
// stop work. If a full store or the limit of a prefix would refuse the request, coordd takes the space from a small,
// bounded reserve. etcd ignores the header, so the client needs a way to finish with deletions alone.
const ReserveHeader = "coordd-reserve"

// WithReserve returns a context whose requests have ReserveHeader.
func WithReserve(ctx context.Context) context.Context {
	if md, _ := metadata.FromOutgoingContext(ctx); len(md.Get(ReserveHeader)) > 0 {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, ReserveHeader, "true")
}
