package replica

import (
	"context"
	"errors"
	"slices"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/recipes/retry"
)

// publish records this member's client URLs in the cluster and then closes ready. At that point the
// member has a leader, has caught up with it, and has raised the epoch if that was due.
func (r *Replica) publish(ctx context.Context) {
	if !r.awaitClaims(ctx) {
		return
	}
	var err error
	retry.Until(ctx, retryInterval, func() bool {
		err = r.publishOnce(ctx)
		done := err == nil || ctx.Err() != nil || errors.Is(err, raftnode.ErrStopped)
		if !done {
			r.Logger.Warn("cannot reach the cluster yet", "error", err)
		}
		return done
	})
	if err == nil {
		r.awaitFormed(ctx)
		close(r.ready)
		r.publishLog(ctx)
	}
}

// publishOnce records this member's client URLs in the store. If they are already recorded, a
// ReadIndex proves that the cluster answers.
func (r *Replica) publishOnce(ctx context.Context) error {
	if r.Store.EpochDue() {
		if r.Quota.HasDiskAlarm() { // it has come with a backup, and these disks may have room
			r.Quota.Disks.Check(ctx)
		}
		if err := r.Quota.RaiseEpoch(ctx); err != nil {
			return err
		}
		if !r.Store.EpochDue() { // an alarm can prevent the raise
			r.Logger.Info("raised the epoch of fencing tokens, because revisions may have decreased", "key", kvcore.EpochKey)
		}
	}
	want := r.record()
	self := member.ByID(r.Store.Members(), want.Id)
	if self.GetName() == want.Name && slices.Equal(self.GetClientUrls(), want.ClientUrls) && self.GetLogId() == want.LogId {
		return r.Node.ReadIndex(ctx)
	}
	_, err := r.Node.Propose(ctx, want)
	return err
}

// record returns what this member publishes about itself.
func (r *Replica) record() *coordpb.MemberPublishRequest {
	return &coordpb.MemberPublishRequest{
		Id: r.MemberID, Name: r.Name, ClientUrls: r.ClientURLs, LogId: r.Recovered.ID,
	}
}
