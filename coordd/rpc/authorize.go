package rpc

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/coordd/raftnode"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/proto/coordv1"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// permittedFirst reports whether the permission for a method is checked before the service handles the call. All other
// services check it themselves.
func permittedFirst(method string) bool {
	return isOf(method, "etcdserverpb.Cluster", "etcdserverpb.Maintenance")
}

// permitCall refuses a call of permittedFirst that its user may not make. The permission for some changes is not
// checked again when they are applied. So the newest users of the cluster must decide: this member may lag. MemberAdd
// and MemberRemove see to that themselves.
func (s *Server) permitCall(ctx context.Context, req any, method string) error {
	if !permittedFirst(method) {
		return nil
	}
	changes := false
	switch r := req.(type) {
	case *pb.MemberUpdateRequest, *pb.MemberPromoteRequest:
		changes = true
	case *pb.AlarmRequest:
		changes = r.GetAction() != pb.AlarmRequest_GET
	}
	m, _ := req.(proto.Message)
	_, err := s.prepare(ctx, m, !changes)
	return err
}

// permitHere is permit for callers that need only the refusal.
func (s *Server) permitHere(ctx context.Context, r proto.Message) error {
	_, _, err := s.permit(ctx, r)
	return err
}

// permit checks whether the caller may make a request, by the users and roles that this member knows. It returns the
// caller's identity and those users and roles. It does not wait, and fails with token.ErrUnknown as identify does.
func (s *Server) permit(ctx context.Context, r proto.Message) (auth.Identity, *auth.Table, error) {
	if _, ok := r.(*pb.AuthStatusRequest); ok {
		if _, shown := tokenOf(ctx); !shown {
			return auth.Identity{}, s.Store.Auth(), nil
		}
	}
	id, table, err := s.identify(ctx)
	if err == nil {
		err = s.Store.Permit(table, id, r)
	}
	return id, table, err
}

// permitAgain checks a request again if users or roles have changed since table permitted it. It returns the newest
// table.
func (s *Server) permitAgain(ctx context.Context, r proto.Message, table *auth.Table) (*auth.Table, error) {
	if s.Store.Auth() == table {
		return table, nil
	}
	_, table, err := s.permit(ctx, r)
	return table, err
}

// isRefusal reports whether an error says that the caller has no permission. After other errors, the permission is
// unknown.
func isRefusal(err error) bool {
	refusals := []error{auth.ErrDenied, auth.ErrInvalidToken, auth.ErrOldRevision, auth.ErrUserEmpty, auth.ErrUserNotFound}
	return slices.ContainsFunc(refusals, func(refusal error) bool { return errors.Is(err, refusal) })
}

// errNotCaughtUp has a code after which clients try another member.
var errNotCaughtUp = status.Error(codes.Unavailable, "coordd: this member has not caught up with the cluster yet")

// awaitOpening waits until this member may answer. Before it has caught up, it may not know a change of users that
// excludes the caller. A joining member refuses calls until then, because other members can answer. All others let
// calls wait. If there is no leader for some election timeouts, a member that has served before answers from its own
// state, with the users that it knows.
func (s *Server) awaitOpening(ctx context.Context) error {
	if s.isOpen() {
		return nil
	}
	if s.Joins {
		return errNotCaughtUp
	}
	timeout := time.After(s.RequestTimeout)
	for !s.isOpen() {
		select {
		case <-s.CaughtUp:
		case <-time.After(s.ElectionTimeout): // look again whether there is a leader
		case <-timeout:
			return errNotCaughtUp
		case <-s.stopping.Done():
			return raftnode.ErrStopped
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// isOpen reports whether this member may answer: see awaitOpening. It reads the channel only until the member has caught
// up, because every call checks.
func (s *Server) isOpen() bool {
	if s.open.Load() {
		return true
	}
	select {
	case <-s.CaughtUp:
		s.open.Store(true)
		return true
	default:
		return s.HasServed && !s.Joins && s.leaderless.Load()
	}
}

// serves refuses what this member must not answer now: unless learners may answer it, or if it depends on data in doubt.
func (s *Server) serves(ctx context.Context, byLearner, data bool) error {
	switch status := s.Node.Status(); {
	case status.Learner && !byLearner && !s.isKept():
		return rpctypes.ErrGRPCNotSupportedForLearner
	case status.Leader == 0 && requiresLeader(ctx):
		return rpctypes.ErrGRPCNoLeader
	case data && s.Store.Corrupt(s.MemberID):
		return kvcore.ErrCorrupt
	}
	return nil
}

// servedByLearner reports whether a learner may answer a request, as in etcd.
func servedByLearner(req any, method string) bool {
	switch method {
	case pb.Maintenance_Status_FullMethodName, pb.Maintenance_Snapshot_FullMethodName, coordv1.Members_Observe_FullMethodName,
		coordv1.Voters_Plan_FullMethodName:
		return true
	}
	r, ok := req.(*pb.RangeRequest)
	return ok && r.GetSerializable()
}

func requiresLeader(ctx context.Context) bool {
	values := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)
	return len(values) > 0 && values[0] == rpctypes.MetadataHasLeader
}

// servesData reports whether the answers of a method depend on keys and leases. A member serves no data while a CORRUPT
// alarm names it or names no member. It still serves what an operator needs to examine and repair it.
func servesData(method string) bool {
	return !isHealth(method) && !isUpkeep(method) && !isOf(method, "etcdserverpb.Cluster", "etcdserverpb.Auth")
}

func isUpkeep(method string) bool {
	return isOf(method, "etcdserverpb.Maintenance", "coord.v1.Members", "coord.v1.Voters")
}

func isHealth(method string) bool { return isOf(method, "grpc.health.v1.Health") }

func isOf(method string, services ...string) bool {
	return slices.Contains(services, method[1:strings.LastIndexByte(method, '/')])
}
