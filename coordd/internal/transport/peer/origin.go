package peer

import (
	"context"
	"strconv"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
)

// Metadata keys of the call Messages.
const (
	urlsKey    = "coordd-from-urls-bin"
	appliedKey = "coordd-from-applied" // decimal; absent unless Origin.Exact
)

// Origin is what a member says about its address when it opens a stream.
type Origin struct {
	URLs []string
	// Exact says that the member is at URLs now, and nowhere else. Otherwise they come from its store, which may be behind.
	Exact bool
	// Applied is an entry at which the member's record has one of URLs. It is 0 while the member updates its record.
	Applied uint64
}

// ErrDisplaced tells a member that the cluster has recorded it at another address: a copy of its data may vote there. It keeps its
// identity on the wire, for [errors.Is].
var ErrDisplaced = status.Error(codes.FailedPrecondition, "peer: the cluster has recorded the caller at another address")

func (o Origin) metadata() metadata.MD {
	md := metadata.MD{urlsKey: o.URLs}
	if o.Exact {
		md.Set(appliedKey, strconv.FormatUint(o.Applied, 10))
	}
	return md
}

func incomingOrigin(ctx context.Context) Origin {
	o := Origin{URLs: metadata.ValueFromIncomingContext(ctx, urlsKey)}
	if values := metadata.ValueFromIncomingContext(ctx, appliedKey); len(values) == 1 {
		if applied, err := strconv.ParseUint(values[0], 10, 64); err == nil {
			o.Exact, o.Applied = true, applied
		}
	}
	return o
}

// Displaced reports whether the store of this member is as new as that of the caller, and has another address for it.
func (s *Server) Displaced(from uint64, o Origin) bool {
	if o.Applied == 0 {
		return false
	}
	applied, _ := s.Self.Store.Applied() // before the record, which must not be older
	record := member.ByID(s.Self.Store.Members(), from)
	return applied >= o.Applied && record != nil && !member.ShareAddress(record.GetPeerUrls(), o.URLs)
}
