package replica

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/damage"
	"github.com/coordd/coordd/recipes/retry"
)

// logs returns the logs that this member knows. An observer has none.
func (r *Replica) logs() member.Logs {
	return member.KnownLogs(r.Store.Members(), r.MemberID, r.Recovered.ID)
}

// checkLogs refuses a calling member that knows other logs than this one. Then one of them has data of an erased cluster or
// none, and neither may vote with the other. If most voters are like that, this member is the one to leave.
func (r *Replica) checkLogs(from uint64, remote member.Logs) error {
	if r.Observes() {
		return nil
	}
	id := r.logs().Differ(remote)
	if id == 0 {
		r.differ.Delete(from)
		if remote[r.MemberID] == 0 {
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
		r.Fail(fmt.Errorf("coordd: the data in %s does not belong to the cluster that runs: most members were erased or restored since, or this one was. To use the data of the others, move %[1]s away and add %s to the flags for one start",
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
		const minInterval = 10 * time.Second // a member that is catching up calls often
		retry.Sleep(ctx, minInterval)
	}
}

// logLacks notes that a member does not know this one's log.
func (r *Replica) logLacks() {
	select {
	case r.lacking <- struct{}{}:
	default:
	}
}
