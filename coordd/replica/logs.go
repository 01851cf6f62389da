package replica

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/coordd/coordd/coordd/damage"
	"github.com/coordd/coordd/coordd/member"
)

// publishLogPause limits how often a member publishes its log: a member that is catching up calls often.
const publishLogPause = 10 * time.Second

// others is what this member has learned about the logs of the others: see [member.Logs].
type others struct {
	mu      sync.Mutex
	differ  map[uint64]bool // members that know other logs than this one
	lacking chan struct{}   // capacity 1: a member does not know this one's log
}

func newOthers() others { return others{differ: map[uint64]bool{}, lacking: make(chan struct{}, 1)} }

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
		r.others.agree(from)
		if theirs[r.MemberID] == 0 {
			r.others.lack()
		}
		return nil
	}
	err := fmt.Errorf("members %x and %x have data of different clusters: member %x was erased or restored in one of them",
		from, r.MemberID, id)
	if r.others.disagree(from) {
		r.Logger.Warn("refused the connection of a member", "member", fmt.Sprintf("%x", from), "reason", err)
	}
	if voters := r.Store.ConfState().GetVoters(); r.others.differing(voters) > len(voters)/2 {
		r.Fail(r.erasedError())
	}
	return err
}

// erasedError tells the user that this member's data are not those of its cluster.
func (r *Replica) erasedError() error {
	return fmt.Errorf("coordd: the data in %s do not belong to the cluster that runs: most members were erased or restored since, or this one was. To use the data of the others, move %[1]s away and add %s to the flags for one start",
		r.Dir.Data, damage.RebuildFlag)
}

// publishLog publishes this member's log again when another member does not know it. That member ran a release that
// does not store logs when this one published its own.
func (r *Replica) publishLog(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.others.lacking:
		}
		if _, err := r.Node.Propose(ctx, r.record()); err != nil {
			r.others.lack()
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(publishLogPause):
		}
	}
}

func (o *others) lack() {
	select {
	case o.lacking <- struct{}{}:
	default:
	}
}

func (o *others) agree(id uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.differ, id)
}

// disagree reports whether id is new among the members that differ.
func (o *others) disagree(id uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	known := o.differ[id]
	o.differ[id] = true
	return !known
}

// differing returns how many of the voters differ.
func (o *others) differing(voters []uint64) (count int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, id := range voters {
		if o.differ[id] {
			count++
		}
	}
	return count
}
