package rpc

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/proto/coordv1"
)

// While a cluster moves to a secret, its client ports serve with and without TLS, and the records of the members have http.
// Some clients replace their endpoints with these URLs, and no scheme suits them all: https cuts off a client that has no CA yet,
// and http makes a client send its new password in clear. So a caller with TLS is told https, and the others get the records.

type overTLSKey struct{}

// OverTLS marks the context of an HTTP request that has arrived over TLS. It proves no identity.
func OverTLS(ctx context.Context) context.Context { return context.WithValue(ctx, overTLSKey{}, true) }

func isOverTLS(ctx context.Context) bool {
	if p, ok := peer.FromContext(ctx); ok {
		if _, secure := p.AuthInfo.(credentials.TLSInfo); secure {
			return true
		}
	}
	return ctx.Value(overTLSKey{}) != nil
}

// AdvertiseMembers returns members with the client URLs for the caller. It does not change its argument.
func (s *Server) AdvertiseMembers(ctx context.Context, members []*pb.Member) []*pb.Member {
	if s.Switched == nil || !isOverTLS(ctx) {
		return members
	}
	var open []uint64
	if !s.Switched() { // afterwards all have the secret, and no caller has to wait for a silent member
		for _, m := range s.Members().GetMembers() {
			if lacksSecret(m) {
				open = append(open, m.GetId())
			}
		}
	}
	told := make([]*pb.Member, len(members))
	for i, m := range members {
		told[i] = proto.CloneOf(m)
		if !slices.Contains(open, m.GetID()) {
			told[i].ClientURLs = member.AllWithTLS(m.GetClientURLs())
		}
	}
	return told
}

// AdvertiseView is AdvertiseMembers for the state of members and observers.
func (s *Server) AdvertiseView(ctx context.Context, view *coordv1.ObserveMembersResponse) *coordv1.ObserveMembersResponse {
	if s.Switched == nil || !isOverTLS(ctx) {
		return view
	}
	view = proto.CloneOf(view)
	observers := slices.Clone(view.GetObservers())
	for _, m := range view.GetMembers() {
		observers = append(observers, m.GetState().GetObservers()...)
		if !lacksSecret(m) {
			m.ClientUrls = member.AllWithTLS(m.GetClientUrls())
		}
	}
	for _, o := range observers {
		if o.GetSecret() != nil {
			o.ClientUrls = member.AllWithTLS(o.GetClientUrls())
		}
	}
	return view
}

// lacksSecret is false for a member that does not answer: in doubt, a caller keeps TLS.
func lacksSecret(m *coordv1.MemberView) bool {
	return m.GetAnswered() && m.GetState().GetSecret() == nil
}
