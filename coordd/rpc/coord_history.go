package rpc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/coordd/coordd/coordd/backup"
	"github.com/coordd/coordd/coordd/raftnode"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordv1"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Limits of one response with changes.
const (
	defaultChanges = 100
	mostChanges    = 10_000
	changesBytes   = 1 << 20 // of values, and one more value
)

// coordHistory implements coord.v1.History.
type coordHistory struct {
	coordv1.UnimplementedHistoryServer
	*Server
}

func (s *coordHistory) Changes(ctx context.Context, r *coordv1.ChangesRequest) (*coordv1.ChangesResponse, error) {
	if len(r.GetKey()) == 0 || r.GetLimit() < 0 {
		return nil, invalid("give a key, and a limit that is not negative")
	}
	response := &coordv1.ChangesResponse{}
	err := s.read(ctx, &pb.RangeRequest{Key: r.GetKey()}, false, func() error {
		limit := min(cmp.Or(int(r.GetLimit()), defaultChanges), mostChanges)
		all, more, err := s.Store.History(r.GetKey(), r.GetBeforeRevision(), limit, changesBytes)
		response.More = more
		for _, c := range all {
			response.Changes = append(response.Changes, &coordv1.Change{
				Revision: c.KV.ModRevision, TimeMillis: c.TimeMillis, User: c.User, Deleted: c.Deleted, Expired: c.Expired,
				Value: c.KV.Value, Version: c.KV.Version, Lease: c.KV.Lease,
			})
		}
		return err
	})
	return response, err
}

func (s *coordHistory) Moment(ctx context.Context, r *coordv1.MomentRequest) (*coordv1.MomentResponse, error) {
	response := &coordv1.MomentResponse{Revision: r.GetRevision()}
	err := s.read(ctx, &pb.StatusRequest{}, false, func() (err error) {
		switch {
		case r.GetMoment() == nil:
			return invalid("give a time or a revision")
		case r.GetRevision() == 0:
			if response.Revision, err = s.Store.RevisionAt(r.GetTimeMillis()); err != nil {
				return s.explainHistory(err)
			}
		}
		if response.TimeMillis, err = s.Store.TimeOf(response.Revision); r.GetRevision() == 0 && errors.Is(err, kvcore.ErrNoTime) {
			return nil // before the first change
		}
		return s.explainHistory(err)
	})
	return response, err
}

// explainHistory says where the history begins, if a moment is not in it.
func (s *Server) explainHistory(err error) error {
	switch {
	case errors.Is(err, kvcore.ErrNoTime):
		return status.Error(codes.FailedPrecondition, "coordd: the times around this moment are not known; give a revision")
	case !errors.Is(err, kvcore.ErrCompacted):
		return err
	}
	first := s.Store.CompactRevision()
	text := fmt.Sprintf("coordd: the history begins at revision %d", first)
	if millis, err := s.Store.TimeOf(first); err == nil {
		text += ", written at " + time.UnixMilli(millis).UTC().Format(time.RFC3339)
	}
	return status.Error(codes.OutOfRange, text)
}

const (
	// followInterval is how often a backup gets the new entries. It must get them before the log drops them, and a message
	// for each entry would slow down writes.
	followInterval = 50 * time.Millisecond
	// fileInterval is how often a file of a backup ends.
	fileInterval = 500 * time.Millisecond
)

var (
	errTooManyBackups = status.Error(codes.ResourceExhausted, "coordd: too many continuous backups follow this member")
	errNoStoreFile    = status.Error(codes.FailedPrecondition, "coordd: this observer has no data directory, so it feeds no backup; use a member")
	errEpochDue       = status.Error(codes.Unavailable, "coordd: the restored cluster has not raised its epoch yet")
)

// Follow feeds a continuous backup.
func (s *coordHistory) Follow(r *coordv1.FollowRequest, stream grpc.ServerStreamingServer[coordv1.FollowResponse]) error {
	ctx := stream.Context()
	if _, err := s.prepare(ctx, &pb.SnapshotRequest{}, false); err != nil {
		return err
	}
	switch {
	case s.MemberStore != nil:
		return errNoStoreFile
	case s.Store.EpochDue():
		return errEpochDue
	}
	whose := s.ShareOf(ctx)
	if !s.backups.Take(whose, 1) {
		return errTooManyBackups
	}
	defer s.backups.GiveBack(whose, 1)
	feed := s.newFeed(stream)
	err := feed.Start(r)
	if err == nil && !r.GetOnlyBase() {
		err = s.follow(ctx, feed)
	}
	if errors.Is(err, backup.ErrCannotContinue) {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	return err
}

func (s *coordHistory) newFeed(stream grpc.ServerStreamingServer[coordv1.FollowResponse]) *backup.Feed {
	ctx, pace := stream.Context(), s.newPacer()
	return &backup.Feed{
		Cluster: s.ClusterID, Store: s.Store, Entries: s.Node.Entries,
		Snapshot: func() (kvcore.Snapshot, error) {
			if err := s.Node.AwaitFlush(ctx); err != nil {
				return kvcore.Snapshot{}, err
			}
			return s.Store.Snapshot()
		},
		Send: func(m *coordv1.FollowResponse) error {
			if _, _, err := s.authorize(ctx, &pb.SnapshotRequest{}); err != nil { // the users must not be older than the sent data
				return err
			}
			if m.GetKind() != coordv1.FileKind_FILE_KIND_LOG {
				pace.sent(ctx, len(m.GetData()))
			}
			return stream.Send(m)
		},
	}
}

// follow sends files until the stream ends.
func (s *coordHistory) follow(ctx context.Context, feed *backup.Feed) error {
	for {
		for begun := time.Now(); time.Since(begun) < fileInterval; {
			if err := feed.Continue(); err != nil {
				return err
			}
			if err := pause(ctx, followInterval); err != nil {
				return err
			}
		}
		if err := feed.EndFile(func() (int64, error) { return s.confirm(ctx) }); err != nil {
			return err
		}
	}
}

// confirm returns a time before which the cluster has acknowledged nothing that this member has not applied. It fails on a
// member that is cut off, so that the backup goes to another one.
func (s *coordHistory) confirm(ctx context.Context) (millis int64, err error) {
	now := s.Node.Time()
	bounded, cancel := context.WithTimeout(ctx, s.ElectionTimeout)
	defer cancel()
	if err = s.Node.ReadIndex(bounded); errors.Is(err, context.DeadlineExceeded) {
		err = raftnode.ErrNoLeader
	}
	return now.UnixMilli(), err
}
