package coordapi

import (
	"cmp"
	"context"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordv1"
)

type retentionServer struct {
	coordv1.UnimplementedRetentionServer
	*service
}

func (s *retentionServer) Get(ctx context.Context, _ *coordv1.GetRetentionRequest) (*coordv1.RetentionResponse, error) {
	if _, err := s.Prepare(ctx, &pb.StatusRequest{}, false); err != nil {
		return nil, err
	}
	return s.describe(ctx, uint32(s.Store.Retention()/time.Second)), nil
}

// Set proposes the change as a command of its own, as Keep does.
func (s *retentionServer) Set(ctx context.Context, r *coordv1.SetRetentionRequest) (*coordv1.RetentionResponse, error) {
	if _, err := s.Prepare(ctx, r, false); err != nil {
		return nil, err
	}
	if r.Seconds == nil {
		return nil, invalid("give the seconds of the retention, or 0 to turn it off")
	}
	if _, err := s.Node.ProposeTimed(ctx, &coordv1.SetRetentionRequest{Seconds: r.Seconds}, rpc.TimesOf(ctx)); err != nil {
		return nil, err
	}
	return s.describe(ctx, r.GetSeconds()), nil
}

// describe adds what else decides about the history.
func (s *retentionServer) describe(ctx context.Context, seconds uint32) *coordv1.RetentionResponse {
	response := &coordv1.RetentionResponse{Seconds: seconds, Members: map[string]*coordv1.AutoCompaction{}, Reach: s.reach(ctx)}
	if seconds > 0 {
		response.Paused = s.WhyRetentionPaused()
	}
	now := s.Members()
	response.WithoutRoom = s.Quota.WithoutRoom(now)
	for _, m := range now.GetMembers() {
		name := cmp.Or(m.GetName(), strconv.FormatUint(m.GetId(), 16))
		if !m.GetAnswered() {
			response.Unanswered = append(response.Unanswered, name)
		}
		if flags := m.GetState().GetAutoCompaction(); flags != nil {
			response.Members[name] = flags
		}
	}
	return response
}

// reach says how far back the history goes.
func (s *retentionServer) reach(ctx context.Context) *coordv1.HistoryReach {
	reach := &coordv1.HistoryReach{CompactRevision: max(s.Store.CompactRevision(), 0)}
	reach.AwaitsUpgrade = s.Quota.RetentionIsUpperBound() && !s.AllMarkUndo()
	reach.UndoSource = s.Quota.RecentUndoSource()

	millis, err := s.Store.TimeOf(reach.CompactRevision)
	if reach.CompactRevision == 0 || err != nil {
		return reach
	}
	reach.Seconds = new(max(s.Node.Time().UnixMilli()-millis, 0) / 1000)
	if !reach.IsShort() {
		return reach
	}

	// The name of a prefix is part of somebody's keys.
	key, end := kvcore.PrefixRange(nil)
	if _, _, err := s.Authorize(ctx, &pb.RangeRequest{Key: key, RangeEnd: end}); err == nil {
		reach.BusiestPrefix = s.Store.BusiestPrefix()
	}
	return reach
}
