package raftnode

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coordd/coordd/proto/coordpb"
	"go.etcd.io/raft/v3/raftpb"
)

// clocks give the entries of a leader the time that most members agree on, so that a leader with a wrong clock does no
// harm. A member learns the other clocks while it leads.
type clocks struct {
	mu     sync.Mutex
	others map[uint64]time.Duration // how far the clocks of other members are ahead of this one
	agreed atomic.Pointer[clusterTime]
}

// clusterTime is a moment by the member's own clock, and by the median of all clocks. It has Go's monotonic reading, so a
// later step of the own clock does not matter.
type clusterTime struct{ local, median time.Time }

// Time returns the cluster's time, as far as this member knows it. Until it has compared its clock, that is not before the
// last entry: the store would believe a clock that stays behind, and date the whole history back.
func (n *Node) Time() time.Time {
	now := n.cfg.Now()
	if at := n.clocks.agreed.Load(); at != nil {
		return at.median.Add(now.Sub(at.local))
	}
	store := n.cfg.StateMachine
	if last := time.UnixMilli(store.LastTime()); now.Before(last) && len(store.ConfState().GetVoters()) > 1 {
		return last
	}
	return now
}

// ObserveClock notes what time it is for another member.
func (n *Node) ObserveClock(member uint64, remote time.Time) {
	c := &n.clocks
	c.mu.Lock()
	defer c.mu.Unlock()
	now := n.cfg.Now()
	if c.others == nil {
		c.others = map[uint64]time.Duration{}
	}
	c.others[member] = remote.Sub(now)
	ahead := []time.Duration{0}
	for id, offset := range c.others {
		if n.cfg.StateMachine.Removed(id) {
			delete(c.others, id)
			continue
		}
		ahead = append(ahead, offset)
	}
	c.agreed.Store(&clusterTime{now, now.Add(median(ahead))})
}

// median returns the middle one of the offsets. Of two in the middle, it returns the one closer to this member's clock.
func median(offsets []time.Duration) time.Duration {
	slices.Sort(offsets)
	low, high := offsets[(len(offsets)-1)/2], offsets[len(offsets)/2]
	if low.Abs() < high.Abs() {
		return low
	}
	return high
}

// stamp gives the time of this leader to the proposals of another member.
func (n *Node) stamp(m *raftpb.Message) {
	if m.GetType() != raftpb.MsgProp || n.raw.BasicStatus().Lead != n.cfg.ID {
		return
	}
	for _, e := range m.GetEntries() {
		if e.GetType() == raftpb.EntryNormal {
			e.Data = coordpb.SetTime(e.GetData(), n.Time().UnixMilli())
		}
	}
}
