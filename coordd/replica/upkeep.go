package replica

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coordd/coordd/coordd/upkeep"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// Upkeep has the settings of the background tasks. Package upkeep documents them.
type Upkeep struct {
	QuotaBytes                               int64
	Compaction                               *upkeep.CompactionPolicy // nil: none
	CheckCurrent, CheckCompacted, CheckChain time.Duration
	TokenTTL                                 time.Duration
	RebootSlots                              upkeep.RebootSlots
}

// tasks are the background tasks that have a state for others to read.
type tasks struct {
	Quota    *upkeep.Quota
	Voters   *upkeep.Voters
	Comparer *upkeep.Comparer
	yielder  *upkeep.Yielder
}

func (r *Replica) newTasks() tasks {
	own, set := upkeep.NewMember(r.Node, r.Store, r.Logger), r.Upkeep
	if r.Observes() {
		set.QuotaBytes = -1 // the members check theirs
	}
	return tasks{
		Quota:  &upkeep.Quota{Member: own, Bytes: set.QuotaBytes},
		Voters: r.newVoters(own),
		Comparer: &upkeep.Comparer{
			Member: own, HashKV: r.hashOf, Link: r.linkOf,
			Current: set.CheckCurrent, Compacted: set.CheckCompacted, Chain: set.CheckChain,
		},
		yielder: &upkeep.Yielder{
			Member:  own,
			MayLead: func(id uint64) bool { return !r.mayLeadSince(id).IsZero() },
			Applied: func(ctx context.Context, member, index uint64) error {
				_, err := r.linkOf(ctx, member, index)
				return err
			},
			Interval: r.ElectionTimeout,
		},
	}
}

// tokenExpiryInterval is how much longer than TokenTTL a token may live.
const tokenExpiryInterval = time.Second

// upkeep returns the tasks that members and observers run alike.
func (r *Replica) upkeep() []func(context.Context) {
	own := r.Quota.Member
	expireTokens := func(context.Context) { r.Store.Tokens().Expire(time.Now(), r.Upkeep.TokenTTL) }
	all := []func(context.Context){
		(&upkeep.Expirer{Member: own}).Run, r.Quota.Run, r.Comparer.Run, r.yielder.Run,
		func(ctx context.Context) { own.Repeat(ctx, tokenExpiryInterval, expireTokens) },
		func(ctx context.Context) { own.Repeat(ctx, r.ElectionTimeout, r.yieldDamaged) },
	}
	if policy := r.Upkeep.Compaction; policy != nil {
		all = append(all, (&upkeep.Compactor{Member: own, Policy: policy}).Run)
	}
	return all
}

// Collectors returns the metrics of the background work.
func (r *Replica) Collectors() []prometheus.Collector {
	return append(upkeep.Collectors(r.Quota, r.Comparer, r.yielder, r.Voters), r.observerMetrics()...)
}

// newVoters returns the task that keeps the wanted voters.
func (r *Replica) newVoters(member upkeep.Member) *upkeep.Voters {
	return &upkeep.Voters{
		Member:  member,
		Slots:   r.Upkeep.RebootSlots,
		Observe: func() *coordv1.ObserveMembersResponse { return r.services.Members() },
		Heard:   func(ctx context.Context, silent []uint64) map[uint64]bool { return r.services.Heard(ctx, silent) },
		Add:     func(ctx context.Context, learner *coordpb.Member) error { return r.services.Admit(ctx, learner) },
		Promote: func(ctx context.Context, id uint64) error {
			_, err := r.services.PromoteForPeer(ctx, id)
			return err
		},
		Remove: func(ctx context.Context, id uint64) error {
			_, err := r.services.RemoveForPeer(ctx, id)
			return err
		},
	}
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
		r.Node.HeardClock(member, time.UnixMilli(answer.GetTimeMillis()))
	}
	return kvcore.Link{Index: index, Chain: answer.GetChain(), First: answer.GetFirst()}, err
}
