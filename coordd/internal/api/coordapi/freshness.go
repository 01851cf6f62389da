package coordapi

import (
	"cmp"
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/proto/coordv1"
)

func (s *server) Confirm(ctx context.Context, r *coordv1.ConfirmRequest) (*coordv1.ConfirmResponse, error) {
	if _, err := s.Prepare(ctx, &pb.StatusRequest{}, true); err != nil {
		return nil, err
	}
	current := s.catchesUp(ctx, time.Duration(r.GetTimeoutMillis())*time.Millisecond)
	if _, _, err := s.Authorize(ctx, &pb.StatusRequest{}); err != nil { // the users must not be older than the response
		return nil, err
	}
	state := s.MemberState()
	response := &coordv1.ConfirmResponse{
		MemberId: s.MemberID, Name: cmp.Or(s.MemberRecord(s.MemberID).GetName(), s.Name),
		Current:  current && len(state.GetOtherClusters()) == 0, // the other cluster may have the newer writes
		Revision: s.Store.Revision(), HasLeader: s.Node.ReachesLeader(), LastEntryMillis: s.Store.LastTime(),
		Version: state.GetVersion(), Format: state.GetFormat(), ActiveFormat: state.GetActiveFormat(),
	}
	if !response.HasLeader {
		response.LeaderlessMillis = s.SinceLeader().Milliseconds()
	}
	return response, nil
}

// catchesUp reports whether this member has applied all acknowledged writes within the timeout, unless that is 0. A member
// that knows no leader or has stalled does not wait.
func (s *service) catchesUp(ctx context.Context, timeout time.Duration) bool {
	ctx, stop := s.UntilStalled(ctx)
	defer stop()
	if timeout > 0 {
		defer time.AfterFunc(timeout, stop).Stop()
	}
	return s.Node.Status().Leader != 0 && s.ReadIndex(ctx) == nil
}
