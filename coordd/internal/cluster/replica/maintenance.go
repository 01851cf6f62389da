package replica

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/internal/cluster/maintenance"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// connectTasks completes the tasks, so that their state can be read.
func (r *Replica) connectTasks() {
	self := maintenance.NewMember(r.Node, r.Store, r.Logger)
	r.Quota.Member, r.Voters.Member, r.Comparer.Member = self, self, self
	if r.Observes() {
		r.Quota.Observe()
	} else if r.Joins() {
		r.Quota.AcceptFile()
	}
	r.Quota.Disks = &maintenance.DiskGuard{Member: self, Meter: r.disk, Ask: r.stateOf, Flush: r.Node.AwaitFlush}
	r.measureDisk(r.ctx)
	r.Comparer.HashKV, r.Comparer.Link = r.hashOf, r.linkOf
	mayLead := func(id uint64) bool { return !r.mayLeadSince(id).IsZero() }
	r.stallTransfer = &maintenance.StallTransfer{Member: self, MayLead: mayLead, Link: r.linkOf, Interval: r.ElectionTimeout}
}

// maintenanceTasks returns the tasks that members and observers run alike.
func (r *Replica) maintenanceTasks() []func(context.Context) {
	self := r.Quota.Member
	expireTokens := func(context.Context) { r.Store.Tokens().Expire(time.Now(), r.TokenTTL) }
	all := []func(context.Context){
		(&maintenance.Expirer{Member: self}).Run, r.Quota.Run, r.Comparer.Run, r.stallTransfer.Run,
		func(ctx context.Context) { self.Repeat(ctx, time.Second, expireTokens) }, // a token may live that much longer than TokenTTL
		func(ctx context.Context) { self.Repeat(ctx, r.ElectionTimeout, r.transferIfDamaged) },
		func(ctx context.Context) { self.Repeat(ctx, maintenance.DiskInterval, r.measureDisk) },
		func(ctx context.Context) { self.Repeat(ctx, time.Second, r.checkFiles) },
		func(ctx context.Context) { r.Quota.Disks.Run(ctx, r.services.Heard) },
	}
	retention := &maintenance.Retention{
		Member: self, QuotaBytes: r.Quota.AsMember(),
		Members: r.services.Members, Paused: r.services.WhyRetentionPaused, AllMarkUndo: r.services.AllMarkUndo,
	}
	all = append(all, retention.Run,
		func(ctx context.Context) { r.Quota.MakeRoom(ctx, r.defragment) },
		func(ctx context.Context) { self.DisarmNoSpace(ctx, r.services.Members) })
	if r.Compaction != nil {
		all = append(all, func(ctx context.Context) { self.Compact(ctx, r.Compaction) })
	}
	return all
}

func (r *Replica) measureDisk(context.Context) {
	r.reservedAt = r.ReserveGrowth(r.reservedAt)
	r.disk.Warn(r.Logger, time.Now(), r.Quota.AsMember())
}

// checkFiles looks for deleted files, and only reports them. The open files may be the last copy of the data, so the member must
// neither end nor fail a probe.
func (r *Replica) checkFiles(context.Context) {
	missing := r.FindMissingFiles()
	if len(missing) > 0 && len(r.MissingFiles()) == 0 {
		r.Logger.Error("files of this member are gone, and it loses their data when it stops. Run 'coordctl snapshot save' before any restart: "+
			"see docs/guides/rebuild-member.md#the-files-of-a-running-member-are-gone", "files", missing)
	}
	r.missingFiles.Store(&missing)
}

// MissingFiles returns the latest result of [storage.Storage.FindMissingFiles]. It does not wait for the disk.
func (r *Replica) MissingFiles() []string {
	if missing := r.missingFiles.Load(); missing != nil {
		return *missing
	}
	return nil
}

// defragment defragments the store, once a compaction's removals have reached it.
func (r *Replica) defragment(ctx context.Context) error {
	if err := r.Node.AwaitFlush(ctx); err != nil {
		return err
	}
	return r.DefragmentInBackground(ctx)
}

// Collectors returns the metrics of the background work and of observers.
func (r *Replica) Collectors() []prometheus.Collector {
	all := append(maintenance.Collectors(r.Quota, r.Comparer, r.stallTransfer, r.Voters),
		maintenance.Gauge("coordd_history_compacts_early", r.compactsEarly,
			"Whether the leader compacts the history early if it outgrows the store: 1 with a retention of at most a day, otherwise 0."),
		maintenance.Gauge("coordd_observers", func() int { return len(r.Observers.List()) },
			"Number of observers that get their entries from this server, directly or from one another."),
		maintenance.Gauge("coordd_other_clusters", func() int { return len(r.OtherClusters()) },
			"Number of addresses of --join at which another cluster serves."),
		maintenance.Gauge("coordd_claimed_by_other_cluster", func() int { return len(r.ClaimedBy()) },
			"Whether another cluster counts this server as its member: 1 or 0."),
		maintenance.Gauge("coordd_data_files_missing", func() int { return len(r.MissingFiles()) },
			"Number of files that this server uses and its next start would not find. The log counts as one."))
	all = append(all, r.disk.Collectors()...)
	if r.source == nil {
		return all
	}
	return append(all,
		maintenance.Gauge("coordd_observer_has_source", func() int {
			if r.source.ActiveSince(0).IsZero() {
				return 0
			}
			return 1
		}, "Whether this observer is connected to a source: 1 or 0."),
		maintenance.Gauge("coordd_observer_lag_entries", func() int64 { return max(0, int64(r.source.Newest()-r.Node.Status().Applied)) },
			"Number of log entries that the source has applied and this observer has not."))
}

// compactsEarly is the value of a gauge.
func (r *Replica) compactsEarly() int {
	if r.Quota.RetentionIsUpperBound() {
		return 1
	}
	return 0
}

// keepVoters keeps the wanted voters until ctx ends.
func (r *Replica) keepVoters(ctx context.Context) {
	v := r.Voters
	v.Observe, v.Heard, v.Add = r.services.Members, r.services.Heard, r.services.Etcd.Admit
	v.Promote, v.Remove = r.services.Etcd.Promote, r.services.Etcd.Remove
	v.Reach = func(ctx context.Context, o *coordpb.Member) error { return r.services.Reach(ctx, o, r.callObserver) }
	v.Run(ctx)
}

// callObserver fails unless an observer answers at its peer URLs.
func (r *Replica) callObserver(ctx context.Context, observer *coordpb.Member) error {
	ctx, cancel := context.WithTimeout(ctx, rpc.ReachTimeout)
	defer cancel()
	for a := range r.self.AskHasRun(ctx, []*coordpb.Member{observer}) {
		if a.Err != nil {
			return fmt.Errorf("%s: %s", strings.Join(observer.GetPeerUrls(), ","), status.Convert(a.Err).Message())
		}
	}
	return nil
}

// stateOf asks another member for its state.
func (r *Replica) stateOf(ctx context.Context, member uint64) (*coordv1.MemberState, error) {
	return r.Transport.Member(member).State(ctx, &coordpb.StateRequest{})
}

// hashOf asks another member for the hash of its revisions, once that member has reached the revision.
func (r *Replica) hashOf(ctx context.Context, member uint64, revision int64) (kvcore.Hash, error) {
	answer, err := r.Transport.Member(member).HashKV(ctx, &coordpb.HashKVRequest{Revision: revision})
	return kvcore.Hash{Hash: answer.GetHash(), HashRevision: revision, CompactRevision: answer.GetCompactRevision()}, err
}

// linkOf asks another member for its hash chain, once that member has applied the entry. It also learns the member's
// clock, because every leader asks all members from time to time.
func (r *Replica) linkOf(ctx context.Context, member, index uint64) (kvcore.Link, error) {
	answer, err := r.Transport.Member(member).Link(ctx, &coordpb.LinkRequest{Index: index})
	if answer.GetTimeMillis() > 0 {
		r.Node.ObserveClock(member, time.UnixMilli(answer.GetTimeMillis()))
	}
	return kvcore.Link{Index: index, Chain: answer.GetChain(), First: answer.GetFirst()}, err
}
