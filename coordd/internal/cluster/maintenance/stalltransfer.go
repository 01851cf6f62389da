package maintenance

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
)

// StallTransfer transfers leadership from a leader that stopped applying entries. The other members still
// commit writes, and its heartbeats keep it leader. But only the leader renews and expires leases, and
// it does so by the entries that it has applied.
//
// It transfers leadership if its member leads, has applied nothing for a whole Interval,
// and another voter has applied everything committed in that time. So a quorum works without this
// member, and the new leader is fitter. If most disks hang, or if all members apply the same huge
// transaction, leadership stays. It also stays with a disk that is only slow.
type StallTransfer struct {
	Member
	// MayLead reports whether a voter is connected and, as far as this member knows, fit to lead.
	MayLead func(member uint64) bool
	// Link is that of Comparer: it returns once another member has applied the entry.
	Link func(ctx context.Context, member, index uint64) (kvcore.Link, error)
	// Interval is the time limit for applying an entry and for another member's response. It is the
	// election timeout, for which followers tolerate a silent leader.
	Interval time.Duration

	last    raftnode.Status // at the last check; owned by Run
	yielded atomic.Uint64   // number of leadership transfers
	told    uint64          // applied index at the last warning that no voter is fitter; owned by Run
}

// checksPerInterval is high, because the leader confirms no renewals until it has transferred leadership.
const checksPerInterval = 5

// Run checks the member until ctx ends.
func (y *StallTransfer) Run(ctx context.Context) {
	y.Repeat(ctx, y.Interval/checksPerInterval, y.check)
}

func (y *StallTransfer) check(ctx context.Context) {
	last, before := y.last, y.Node.Status()
	y.last = before
	stopped := last.Committed > last.Applied && before.Applied == last.Applied
	if !before.IsLeader() || !stopped {
		return
	}
	// Propose an entry that changes nothing, and wait up to an Interval until it is applied.
	attempt, cancel := context.WithTimeout(ctx, y.Interval)
	defer cancel()
	if _, err := y.Node.Propose(attempt, &coordpb.LeaseCheckpointRequest{}); err != nil {
		<-attempt.Done()
	}
	if y.Node.Status().Applied == before.Applied {
		y.yield(ctx, before)
	}
}

// yield transfers leadership if the leader has applied nothing since before.
func (y *StallTransfer) yield(ctx context.Context, before raftnode.Status) {
	to, err := y.successor(ctx, before.Committed)
	switch now := y.Node.Status(); {
	case now.Applied > before.Applied || !now.IsLeader() || ctx.Err() != nil:
		return
	case err == nil && to == 0:
		if y.told != before.Applied {
			y.Logger.Warn("leader stopped applying entries; no other member has applied more, so it remains leader", "applied", before.Applied)
		}
		y.told = before.Applied
		return
	case err == nil:
		y.Logger.Warn("leader stopped applying entries; transferring leadership",
			"applied", before.Applied, "to", fmt.Sprintf("%x", to))
		err = y.Node.TransferLeader(ctx, to)
	}
	if err != nil {
		y.Logger.Warn("cannot transfer leadership; trying again", "error", err)
		return
	}
	y.yielded.Add(1)
}

// successor returns a voter that has applied what was committed after the entry since, or 0. It asks the
// voters with the longest logs first, because a member whose disk hangs would only cost time.
func (y *StallTransfer) successor(ctx context.Context, since uint64) (uint64, error) {
	status := y.Node.Status()
	if status.Committed == since {
		return 0, nil
	}
	all, err := y.Node.Progress(ctx)
	return raftnode.Successor(all, status.ID, func(id uint64) bool { return y.MayLead(id) && y.hasApplied(ctx, id, status.Committed) }), err
}

func (y *StallTransfer) hasApplied(ctx context.Context, member, index uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, y.Interval)
	defer cancel()
	_, err := y.Link(ctx, member, index)
	if err != nil {
		y.Logger.Debug("not transferring leadership to this member", "member", fmt.Sprintf("%x", member), "index", index, "error", err)
	}
	return err == nil
}
