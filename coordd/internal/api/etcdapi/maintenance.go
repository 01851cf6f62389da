package etcdapi

import (
	"context"
	"regexp"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
)

func (s *Services) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return s.MemberStatus(), nil
}

func (s *Services) HashKV(_ context.Context, r *pb.HashKVRequest) (*pb.HashKVResponse, error) {
	h, err := s.Store.HashKV(r.GetRevision())
	return &pb.HashKVResponse{
		Header:          s.Header(h.Revision),
		Hash:            h.Hash,
		CompactRevision: h.CompactRevision,
		HashRevision:    h.HashRevision,
	}, err
}

// Hash is HashKV at the current revision. Other data in the backend differ between members, so a hash of the whole
// file would be useless.
func (s *Services) Hash(context.Context, *pb.HashRequest) (*pb.HashResponse, error) {
	h, err := s.Store.HashKV(0)
	return &pb.HashResponse{Header: s.Header(h.Revision), Hash: h.Hash}, err
}

// Alarm lists, raises or disarms alarms. Health checks list them often. So that uses a read index, where etcd writes an
// entry to the log.
func (s *Services) Alarm(ctx context.Context, r *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	if r.GetAction() != pb.AlarmRequest_GET {
		return rpc.Propose[*pb.AlarmResponse](ctx, s.Server, r)
	}
	if err := s.ReadIndex(ctx); err != nil {
		return nil, err
	}
	isOther := func(a *pb.AlarmMember) bool { return r.GetAlarm() != pb.AlarmType_NONE && r.GetAlarm() != a.Alarm }
	return &pb.AlarmResponse{Header: s.Header(s.Store.Revision()), Alarms: slices.DeleteFunc(s.Store.Alarms(), isOther)}, nil
}

// deadlineSlack is how long before its deadline a call may end and still count as timed out.
const deadlineSlack = 100 * time.Millisecond

// Defragment returns when the store's file has no unused space left. It ends with the server or when the caller
// disconnects, but not at the caller's deadline. As in etcd, the work continues after that: by default, etcdctl waits
// only 5 seconds.
func (s *Services) Defragment(call context.Context, _ *pb.DefragmentRequest) (*pb.DefragmentResponse, error) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(call))
	defer cancel()
	defer context.AfterFunc(s.Stopping, cancel)()
	defer context.AfterFunc(call, func() {
		if deadline, ok := call.Deadline(); !ok || time.Until(deadline) > deadlineSlack {
			cancel()
		}
	})()
	if err := s.awaitCompaction(ctx, s.Store.CompactRevision()); err != nil {
		return nil, err
	}
	before, inUse := s.Store.Size()
	began, tenths := s.Now(), int64(0)
	s.Logger.Info("defragmenting the store", "bytes", before, "in_use_bytes", inUse)
	err := s.Config.Defragment(ctx, func(done, total int64) {
		if now := 10 * done / max(total, 1); now > tenths {
			tenths = now
			s.Logger.Info("defragmenting the store", "done_bytes", done, "total_bytes", total)
		}
	})
	if err != nil {
		s.Logger.Warn("cannot defragment the store; it is unchanged", "error", err)
		return nil, err
	}
	after, _ := s.Store.Size()
	s.Logger.Info("defragmented the store", "bytes", after, "bytes_before", before, "took", s.Now().Sub(began))
	return &pb.DefragmentResponse{Header: s.Header(s.Store.Revision())}, nil
}

// MoveLeader fails on members that do not lead, as in etcd.
func (s *Services) MoveLeader(ctx context.Context, r *pb.MoveLeaderRequest) (*pb.MoveLeaderResponse, error) {
	if !s.Node.Status().IsLeader() {
		return nil, rpctypes.ErrGRPCNotLeader
	}
	if !slices.Contains(s.Store.ConfState().GetVoters(), r.GetTargetID()) {
		return nil, rpctypes.ErrGRPCBadLeaderTransferee
	}
	return &pb.MoveLeaderResponse{}, s.Node.TransferLeader(ctx, r.GetTargetID())
}

// downgradeVersion is the release that an etcd cluster of ClusterVersion could go back to.
const downgradeVersion = "3.6"

// errNoDowngrade is the answer where etcd would start a downgrade.
var errNoDowngrade = status.Error(codes.FailedPrecondition,
	"coordd: there is no earlier release of it to go back to; to move to etcd, restore a snapshot there with etcdutl")

var releases = regexp.MustCompile(`^(\d{1,9}\.\d{1,9})(\.\d{1,9}([-+].*)?)?$`)

// Downgrade answers as etcd does until a downgrade would start.
func (s *Services) Downgrade(ctx context.Context, r *pb.DowngradeRequest) (*pb.DowngradeResponse, error) {
	switch release := releases.FindStringSubmatch(r.GetVersion()); {
	case r.GetAction() == pb.DowngradeRequest_CANCEL: // etcd also accepts this if there is no downgrade to cancel
		return &pb.DowngradeResponse{Header: s.Header(s.Store.Revision()), Version: rpc.ClusterVersion}, nil
	case r.GetAction() != pb.DowngradeRequest_VALIDATE && r.GetAction() != pb.DowngradeRequest_ENABLE:
		return nil, status.Error(codes.Unknown, "etcdserver: unknown method")
	case release == nil:
		return nil, rpctypes.ErrGRPCWrongDowngradeVersionFormat
	case release[1] != downgradeVersion:
		return nil, rpctypes.ErrGRPCInvalidDowngradeTargetVersion
	}
	return nil, errNoDowngrade
}
