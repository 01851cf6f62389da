package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/coordd/damage"
	"github.com/coordd/coordd/coordd/member"
	"github.com/coordd/coordd/coordd/raftnode"
	"github.com/coordd/coordd/coordd/retry"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
)

// A member publishes its name, its client URLs and the ID of its log. By the logs, members notice one that has lost its
// data: see [member.Logs].

// publish records this member's client URLs in the cluster and then closes ready. At that point the
// member has a leader, has caught up with it, and has raised the epoch if that was due.
func (r *Replica) publish(ctx context.Context) {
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
		if err := r.Quota.RaiseEpoch(ctx); err != nil {
			return err
		}
		if !r.Store.EpochDue() { // an alarm can prevent the raise
			r.Logger.Info("raised the epoch of fencing tokens, because revisions may have decreased", "key", kvcore.EpochKey)
		}
	}
	want := r.record()
	own := member.ByID(r.Store.Members(), want.Id)
	if urls := r.PeerURLs; r.Joins() && !member.ShareURL(own.GetPeerUrls(), urls) { // the only voter has moved
		if _, err := r.Node.Propose(ctx, &pb.MemberUpdateRequest{ID: want.Id, PeerURLs: urls}); err != nil {
			return err
		}
	}
	if own.GetName() == want.Name && slices.Equal(own.GetClientUrls(), want.ClientUrls) && own.GetLogId() == want.LogId {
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

// publishLogPause limits how often a member publishes its log: a member that is catching up calls often.
const publishLogPause = 10 * time.Second

// logs returns the logs that this member knows. An observer has none.
func (r *Replica) logs() member.Logs {
	return member.KnownLogs(r.Store.Members(), r.MemberID, r.Recovered.ID)
}

// meet refuses a calling member that knows other logs than this one. Then one of them has data of an erased cluster or
// none, and neither may vote with the other. If most voters are like that, this member is the one to leave.
func (r *Replica) meet(from uint64, theirs member.Logs) error {
	if r.Observes() {
		return nil
	}
	id := r.logs().Differ(theirs)
	if id == 0 {
		r.differ.Delete(from)
		if theirs[r.MemberID] == 0 {
			r.logLacks()
		}
		return nil
	}
	err := fmt.Errorf("members %x and %x have data of different clusters: member %x was erased or restored in one of them",
		from, r.MemberID, id)
	if _, known := r.differ.Swap(from, true); !known {
		r.Logger.Warn("refused the connection of a member", "member", fmt.Sprintf("%x", from), "reason", err)
	}
	voters := r.Store.ConfState().GetVoters()
	differing := slices.DeleteFunc(slices.Clone(voters), func(id uint64) bool { _, differs := r.differ.Load(id); return !differs })
	if len(differing) > len(voters)/2 {
		r.Fail(fmt.Errorf("coordd: the data in %s do not belong to the cluster that runs: most members were erased or restored since, or this one was. To use the data of the others, move %[1]s away and add %s to the flags for one start",
			r.Dir.Data, damage.RebuildFlag))
	}
	return err
}

// publishLog publishes this member's log again when another member does not know it. That member ran a release that
// does not store logs when this one published its own.
func (r *Replica) publishLog(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
			return
		case <-r.lacking:
		}
		if _, err := r.Node.Propose(ctx, r.record()); err != nil {
			r.logLacks()
		}
		retry.Sleep(ctx, publishLogPause)
	}
}

// logLacks notes that a member does not know this one's log.
func (r *Replica) logLacks() {
	select {
	case r.lacking <- struct{}{}:
	default:
	}
}
