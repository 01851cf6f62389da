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
	// retentionInterval is the shortest time between two compactions by age, and the time between two looks at the alarm NOSPACE.
	retentionInterval = time.Second
	// historyInterval is the time between two looks at the history. Fast writes can fill a small quota within seconds.
	historyInterval = retentionInterval / 4
	// compactionsPerRetention limits how often the leader compacts by age.
	compactionsPerRetention = 100
	// withheldPause follows a search for history to give up that has found too little. The search takes time, and its result
	// changes slowly.
	withheldPause = time.Minute
)

// Retention compacts the history that is older than the cluster's retention, or that takes too much space: see [historySize].
// Every member and observer counts the ages of its history, so that a new leader knows them.
//
// The leader proposes an ordinary compaction, which all releases know. So one that is decided can be applied just after the
// retention was raised. It removes only what the earlier retention had given up before, as if it had come first.
type Retention struct {
	Member
	// QuotaBytes is the quota of this member; negative: none.
	QuotaBytes int64
	// Members returns the state of all members.
	Members func() *coordv1.ObserveMembersResponse
	// Paused returns why the retention must not compact, or "".
	Paused func() string
	// AllMarkUndo reports whether every undo is marked in the log. Otherwise an early compaction could remove the source of one.
	AllMarkUndo func() bool

	// Run owns these.
	size     historySize
	tried    time.Time                          // the last attempt to compact
	withheld time.Time                          // the last early compaction that flags or an earlier release have cut short
	paused   string                             // the last answer of Paused
	flags    map[uint64]*coordv1.AutoCompaction // the last that each member has reported
}

// Run runs until ctx ends.
func (r *Retention) Run(ctx context.Context) {
	r.flags = map[uint64]*coordv1.AutoCompaction{}
	r.size = historySize{Member: r.Member, quotaBytes: r.QuotaBytes}
	r.Store.AgeHistory(r.Now)
	r.Repeat(ctx, historyInterval, r.check)
}

// RetentionIsUpperBound reports whether the history may be compacted before it is as old as the retention. A retention
// above the default is strict, because an operator has asked for that history.
func (m *Member) RetentionIsUpperBound() bool {
	retention := m.Store.Retention()
	return retention > 0 && retention <= DefaultRetentionSeconds*time.Second
}

// check compacts if that is due.
func (r *Retention) check(ctx context.Context) {
	expired := r.Store.AgeHistory(r.Now)
	r.size.observe()
	if !r.Node.Status().IsLeader() || r.isPaused() {
		return
	}

	if r.Now().Sub(r.tried) < max(r.Store.Retention()/compactionsPerRetention, retentionInterval) {
		expired = 0
	}
	var excess int64
	if r.Now().Sub(r.withheld) >= withheldPause {
		excess = r.size.excess()
	}
	if max(expired, excess) > 0 {
		r.compact(ctx, expired, excess)
	}
}

// isPaused logs each new reason.
func (r *Retention) isPaused() bool {
	why := r.Paused()
	isNew := why != "" && why != r.paused
	if isNew && r.Store.Retention() > 0 {
		r.Logger.Warn("the retention compacts nothing for now", "reason", why)
	}
	r.paused = why
	return why != ""
}

// compact removes the history up to the later of two revisions, as far as the newest settings permit that. expired is the end
// of what is too old, and excess the end of what is too large.
func (r *Retention) compact(ctx context.Context, expired, excess int64) {
	r.tried = r.Now()
	kept := r.keptByFlags()
	if kept < excess {
		r.withheld = r.Now()
	}
	if excess > 0 && !r.AllMarkUndo() {
		r.withheld, excess = r.Now(), 0
	}

	// This member may not know the newest retention: it may lag, or be deposed.
	if err := r.Node.ReadIndex(ctx); err != nil {
		return
	}
	expired = min(expired, r.Store.AgeHistory(r.Now))
	if !r.RetentionIsUpperBound() {
		excess = 0
	}
	if excess > 0 { // an undo may have begun meanwhile
		excess = min(excess, r.size.limit())
	}

	revision := min(max(expired, excess), kept)
	if revision <= max(r.Store.CompactRevision(), 0) {
		return
	}
	if r.propose(ctx, &pb.CompactionRequest{Revision: revision}, "automatic compaction failed", "revision", revision) {
		r.Logger.Info("automatic compaction", "revision", revision, "retention", r.Store.Retention(), "early", revision > expired)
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
