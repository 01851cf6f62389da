package maintenance

import (
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// Compact compacts the store by a policy while this member is the leader, until ctx ends. If the cluster has a retention,
// [Retention] does that instead.
func (m *Member) Compact(ctx context.Context, p *CompactionPolicy) {
	m.compact(ctx, p)
	m.Repeat(ctx, p.interval, func(ctx context.Context) { m.compact(ctx, p) })
}

func (m *Member) compact(ctx context.Context, p *CompactionPolicy) {
	if !m.Node.Status().IsLeader() || m.Store.Retention() > 0 {
		return
	}
	revision := m.oldestKept(p)
	if !p.due(m.Now(), revision) {
		return
	}
	if err := m.Node.ReadIndex(ctx); err != nil || m.Store.Retention() > 0 { // this member may not have known of it
		return
	}
	if revision > m.Store.CompactRevision() { // otherwise another compaction was faster
		if !m.propose(ctx, &pb.CompactionRequest{Revision: revision}, "automatic compaction failed", "revision", revision) {
			return
		}
		m.Logger.Info("automatic compaction", "revision", revision)
	}
	p.last, p.compacted = m.Now(), revision
}

// oldestKept returns the revision at which a policy would compact now, or 0 or less.
func (m *Member) oldestKept(p *CompactionPolicy) (revision int64) {
	if p.period == 0 {
		return m.Store.RevisionBefore(p.keep)
	}
	revision, err := m.Store.RevisionAt(m.Node.Time().Add(-p.period).UnixMilli())
	if err != nil || revision == 1 {
		return 0 // compacted already, empty, or of unknown time: that will be known after a period
	}
	return revision
}

// Modes of auto-compaction, as in etcd.
const (
	Periodic = "periodic" // keep the history of a duration
	Revision = "revision" // keep a number of revisions
)

// CompactionPolicy decides what to compact. It keeps a number of revisions, or the history of one period, by the times in
// the store. So a restart or a new leader delays no compaction.
type CompactionPolicy struct {
	interval time.Duration // between two checks
	keep     int64         // revisions; 0: those of a period
	period   time.Duration
	flags    *coordv1.AutoCompaction

	last      time.Time // time of the last compaction by this process
	compacted int64     // its revision
}

// NewCompactionPolicy parses mode and retention in the format of etcd's flags: for Periodic a duration or a
// number of hours, for Revision a number of revisions. It returns nil for a retention of 0.
func NewCompactionPolicy(mode, retention string) (*CompactionPolicy, error) {
	flags := &coordv1.AutoCompaction{Mode: mode, Retention: retention}
	switch mode {
	case Periodic:
		return keepPeriod(flags)
	case Revision:
		return keepRevisions(flags)
	}
	return nil, fmt.Errorf("mode %q: give %s or %s", mode, Periodic, Revision)
}

func keepRevisions(flags *coordv1.AutoCompaction) (*CompactionPolicy, error) {
	n, err := input.Count(flags.GetRetention())
	if err != nil {
		return nil, fmt.Errorf("retention: give the number of revisions to keep: %w", err)
	}
	if n == 0 {
		return nil, nil
	}
	return &CompactionPolicy{keep: n, interval: revisionInterval, flags: flags}, nil
}

func keepPeriod(flags *coordv1.AutoCompaction) (*CompactionPolicy, error) {
	retention := flags.GetRetention()
	period, err := input.DurationIn(retention, time.Hour)
	switch {
	case err != nil:
		return nil, fmt.Errorf("retention: %w", err)
	case period == 0:
		return nil, nil
	case period < minPeriod:
		return nil, fmt.Errorf("retention %q: give at least %s", retention, human.Duration(minPeriod))
	}
	return &CompactionPolicy{period: period, interval: cycle(period) / checksPerPeriod, flags: flags}, nil
}

// Flags returns what the policy was parsed from, or nil for no policy. Do not modify it.
func (p *CompactionPolicy) Flags() *coordv1.AutoCompaction {
	if p == nil {
		return nil
	}
	return p.flags
}

const (
	// minPeriod limits how often the leader checks: ten times per period.
	minPeriod = 100 * time.Millisecond
	// checksPerPeriod is the number of checks per period, or per hour if the period is longer.
	checksPerPeriod = 10
	// revisionInterval is etcd's interval for retention by revision.
	revisionInterval = 5 * time.Minute
)

// cycle is the time between two compactions.
func cycle(period time.Duration) time.Duration { return min(period, time.Hour) }

// due reports whether to compact at a revision now: once in each cycle.
func (p *CompactionPolicy) due(now time.Time, revision int64) bool {
	return revision > 0 && revision != p.compacted && (p.period == 0 || now.Sub(p.last) >= cycle(p.period))
}
