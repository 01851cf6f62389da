package coordv1

import (
	"context"

	"google.golang.org/grpc/metadata"

	"github.com/coordd/coordd/proto/storeerr"
)

// ReserveHeader is request metadata with which a client marks a transaction or a lease grant as necessary to finish or
// stop work. If a full store or the limit of a prefix would refuse the request, coordd takes the space from a small,
// bounded reserve. etcd ignores the header, so the client needs a way to finish with deletions alone.
const ReserveHeader = "coordd-reserve"

// ReserveForConsumer is the value of ReserveHeader for a client that consumes a queue. It writes until it is refused, so
// it leaves a part of the reserve to others. They send "true".
const ReserveForConsumer = "consumer"

// WithReserve returns a context whose requests have ReserveHeader. It keeps a value that ctx has.
func WithReserve(ctx context.Context) context.Context { return withReserve(ctx, "true") }

// WithConsumerReserve is WithReserve with the value ReserveForConsumer.
func WithConsumerReserve(ctx context.Context) context.Context {
	return withReserve(ctx, ReserveForConsumer)
}

func withReserve(ctx context.Context, value string) context.Context {
	if md, _ := metadata.FromOutgoingContext(ctx); len(md.Get(ReserveHeader)) > 0 {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, ReserveHeader, value)
}

// LacksSpace reports whether err says that a full store or the limit of a prefix has refused a write. etcd may have applied
// the write that made it full, but no store applies the write later.
func LacksSpace(err error) bool { return storeerr.KindOf(err) == storeerr.Full }
