package replica

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/coordd/internal/storage/damage"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/recipes/retry"
)

// errStillDiffers reports that the store received from another member still differs from the
// leader's.
var errStillDiffers = errors.New("coordd: the store still differs from the leader's; the alarm CORRUPT remains")

// completeRebuild completes what Rebuild could not do while the member was stopped: it promotes the
// new member to a voter and clears the old member's CORRUPT alarm.
func (r *Replica) completeRebuild(ctx context.Context) {
	under, err := r.Dir.Rebuild(r.FS)
	if err != nil {
		r.Logger.Error("cannot read whether a rebuild is unfinished", "error", err)
		return
	}
	if under == nil {
		if r.damaged(r.MemberID) {
			r.Logger.Warn("the alarm CORRUPT is raised for this member: its store differs from the others', and it serves no clients. " +
				damage.KeepIfOthersLostData + " Otherwise add " + damage.RebuildFlag + " to its flags for one start")
		}
		return
	}
	select {
	case <-r.ready:
	case <-ctx.Done():
		return
	}
	said := ""
	const retryInterval = 200 * time.Millisecond
	retry.Until(ctx, retryInterval, func() bool { // a lagging learner must catch up first
		err := r.complete(ctx, under)
		if err != nil && !errors.Is(err, errStillDiffers) {
			if err.Error() != said {
				said = err.Error()
				r.Logger.Info("the rebuild is not complete yet", "error", err)
			}
			return false
		}
		if err = errors.Join(err, r.Dir.EndRebuild(r.FS)); err != nil {
			r.Logger.Error("cannot complete the rebuild", "error", err)
		} else {
			r.Logger.Info("completed the rebuild", "member", fmt.Sprintf("%x", r.MemberID))
		}
		return true
	})
}

// complete returns nil when nothing is left to do.
func (r *Replica) complete(ctx context.Context, under *datadir.Rebuild) error {
	status := r.Node.Status()
	if under.Replaced && under.Lost == r.MemberID {
		return nil // its data turned out to be sound, so it was not replaced
	}
	if under.Replaced && under.Voter && status.Learner {
		if status.Leader == 0 {
			return errors.New("coordd: no leader is known")
		}
		promote := &coordpb.MemberPromoteRequest{Id: r.MemberID}
		if _, err := r.Transport.Member(status.Leader).MemberPromote(ctx, promote); err != nil {
			return err
		}
	}
	if !r.damaged(under.Lost) {
		return nil
	}
	if !under.Replaced {
		if err := r.compareWithLeader(ctx, status.Leader); err != nil {
			return err
		}
	}
	_, err := r.Node.Propose(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, Alarm: pb.AlarmType_CORRUPT, MemberID: under.Lost})
	return err
}

// compareWithLeader returns errStillDiffers if the leader has another history than this member.
func (r *Replica) compareWithLeader(ctx context.Context, leader uint64) error {
	if err := r.Node.ReadIndex(ctx); err != nil {
		return err
	}
	revision := r.Store.Revision()
	local, err := r.hashKV(ctx, revision)
	if err != nil {
		return err
	}
	remote, err := r.hashOf(ctx, leader, revision)
	switch {
	case err != nil:
		return err
	case local.CompactRevision != remote.CompactRevision:
		return errors.New("coordd: a compaction is running")
	case local.Hash != remote.Hash:
		return errStillDiffers
	}
	return nil
}
