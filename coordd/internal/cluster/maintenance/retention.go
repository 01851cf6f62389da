package maintenance

import (
	"context"
	"fmt"
	"maps"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/proto/coordv1"
)

const (
	// DefaultRetentionSeconds is the retention that a new cluster may get.
	DefaultRetentionSeconds = 24 * 60 * 60
	// retentionInterval is the time between two looks at the ages of the history, and at the alarm NOSPACE.
	retentionInterval = time.Second
	// compactionsPerRetention limits how often the leader compacts.
	compactionsPerRetention = 100
)

// Retention compacts the history that is older than the cluster's retention. Every member and observer counts the ages of
// its history, so that a new leader knows them.
//
// The leader proposes an ordinary compaction, which all releases know. So one that is decided can be applied just after the
// retention was raised. It removes only what the earlier retention had given up before, as if it had come first.
type Retention struct {
	Member
	// Members returns the state of all members.
	Members func() *coordv1.ObserveMembersResponse
	// Paused returns why the retention must not compact, or "".
	Paused func() string

	// Run owns these.
	tried  time.Time                          // the last attempt to compact
	paused string                             // the last answer of Paused
	flags  map[uint64]*coordv1.AutoCompaction // the last that each member has reported
}

// Run runs until ctx ends.
func (r *Retention) Run(ctx context.Context) {
	r.flags = map[uint64]*coordv1.AutoCompaction{}
	r.Store.AgeHistory(r.Now)
	r.Repeat(ctx, retentionInterval, r.compact)
}

func (r *Retention) compact(ctx context.Context) {
	revision := r.Store.AgeHistory(r.Now)
	if revision == 0 || !r.Node.Status().IsLeader() || r.Now().Sub(r.tried) < r.Store.Retention()/compactionsPerRetention {
		return
	}
	r.tried = r.Now()
	why := r.Paused()
	if why != "" && why != r.paused {
		r.Logger.Warn("the retention compacts nothing for now", "reason", why)
	}
	if r.paused = why; why != "" {
		return
	}
	revision = min(revision, r.keptByFlags())
	// This member may not know the newest retention: it may lag, or be deposed.
	if err := r.Node.ReadIndex(ctx); err != nil {
		return
	}
	if revision = min(revision, r.Store.AgeHistory(r.Now)); revision <= max(r.Store.CompactRevision(), 0) {
		return
	}
	if r.propose(ctx, &pb.CompactionRequest{Revision: revision}, "automatic compaction failed", "revision", revision) {
		r.Logger.Info("automatic compaction", "revision", revision, "retention", r.Store.Retention())
	}
}

// keptByFlags returns the oldest revision that --auto-compaction-retention of any member keeps. Only the stored retention
// permits a compaction; flags can only withhold one. Those of a member that is down count if this leader has seen them, so
// that a restart loses no history. Waiting for flags that it has not seen would let a lost member fill the store.
func (r *Retention) keptByFlags() (revision int64) {
	for _, m := range r.Members().GetMembers() {
		if m.GetAnswered() {
			r.flags[m.GetId()] = m.GetState().GetAutoCompaction()
		}
	}
	maps.DeleteFunc(r.flags, func(id uint64, flags *coordv1.AutoCompaction) bool { return flags == nil || r.Store.Removed(id) })
	revision = r.Store.Revision()
	for id, flags := range r.flags {
		p, err := NewCompactionPolicy(flags.GetMode(), flags.GetRetention())
		if err != nil { // a later release may know more
			r.Logger.Warn("the history is not compacted: cannot read the flags of a member", "member", fmt.Sprintf("%x", id), "error", err)
			return 0
		}
		if p != nil {
			revision = min(revision, r.oldestKept(p))
		}
	}
	return revision
}
