package sim

import (
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/e2e/must"
)

// clusterIdentity identifies a cluster. Two restores with the same flags have the same ID, but not the same epoch.
type clusterIdentity struct{ cluster, epoch uint64 }

func (d *daemon) lineage() clusterIdentity {
	return clusterIdentity{d.data.ClusterID, d.data.Describe(false).GetEpoch()}
}

// checkerState is what the checks of RunJoin remember.
type checkerState struct {
	main      clusterIdentity          // the cluster that the operator expects; zero: the next new one
	mayFork   bool                     // the machines cannot know that a cluster exists
	forked    bool                     // another cluster has acknowledged a write since then
	seen      map[clusterIdentity]bool // those that have acknowledged a write
	writes    int
	last      write                    // the newest acknowledged one of main. A log or store that has it, has all earlier ones
	voterDirs map[[2]uint64]*directory // from which each member has voted, by its ID and that of its log
	removed   map[uint64]bool          // members

	acknowledgedAt time.Duration // when last was
}

func newCheckerState() checkerState {
	return checkerState{seen: map[clusterIdentity]bool{}, voterDirs: map[[2]uint64]*directory{}, removed: map[uint64]bool{}}
}

// write is an acknowledged write.
type write struct {
	key      string
	majority int
	holders  []holder
}

// holder is a member that had a write in its log when that was acknowledged.
type holder struct {
	dir    *directory
	member uint64
}

// write lets a client write a new key, if this member leads.
func (d *daemon) write() {
	w, store := d.world, d.data.Store
	voters := len(store.ConfState().GetVoters())
	if !d.node.Status().IsLeader() {
		return
	}
	d.sleep(d.ctx, heartbeat) // Raft learns of new voters after the store
	w.writes++
	key, before := fmt.Sprintf("<write %d>", w.writes), w.last.key
	if _, err := d.node.Propose(d.ctx, &pb.PutRequest{Key: []byte(key)}); err != nil {
		return
	}
	w.note("acknowledged "+key, d.number)
	if !w.isMain(d) {
		return
	}
	if before != "" {
		found := must.Get(store.Range(d.ctx, &pb.RangeRequest{Key: []byte(before)}))
		w.require(found.GetCount() == 1, "machine %d leads without the acknowledged %s:%s", d.number, before, lazyString(w.state))
	}
	w.counts["acknowledged writes"]++
	w.last, w.acknowledgedAt = write{key: key, majority: min(voters, len(store.ConfState().GetVoters()))/2 + 1}, w.now
	for _, h := range w.hosts {
		if h.dir.has(joinLayout.Log(), key) {
			w.last.holders = append(w.last.holders, holder{h.dir, h.dir.member})
		}
	}
	w.require(len(w.last.holders) >= w.last.majority, "%s is acknowledged, but only in %d logs:%s", key, len(w.last.holders), lazyString(w.state))
}

// lazyString is a text that is made only when it is printed.
type lazyString func() string

func (l lazyString) String() string { return l() }

// isMain reports whether a process that has acknowledged a write belongs to the expected cluster. Another one may serve only
// under its own list, or where it cannot know better.
func (w *joinWorld) isMain(d *daemon) bool {
	l := d.lineage()
	if w.main == (clusterIdentity{}) && !w.seen[l] {
		w.main = l
	}
	w.seen[l] = true
	if l != w.main {
		w.forked = true
		w.require(w.mayFork || d.join != nil, "machine %d acknowledges writes of a second cluster:%s", d.number, lazyString(w.state))
	}
	return l == w.main
}

// checkDisks checks that the last acknowledged write is still on the disks of a majority. The cluster can do without the copy of
// a member that it has removed, if another disk has one. What an operator has erased is not its fault.
func (w *joinWorld) checkDisks() {
	changed := false
	for _, h := range w.hosts {
		changed = changed || h.dir.changed && slices.ContainsFunc(w.last.holders, func(o holder) bool { return o.dir == h.dir })
		h.dir.changed = false
	}
	if !changed {
		return
	}
	has := func(dir *directory) bool { return dir.erased || dir.has(joinLayout.Data, w.last.key) }
	kept := len(where(w.last.holders, func(o holder) bool { return has(o.dir) }))
	if kept >= w.last.majority {
		return
	}
	released := where(w.last.holders, func(o holder) bool { return !has(o.dir) && w.isRemoved(o.member) })
	others := where(w.hosts, func(h *host) bool {
		return has(h.dir) && !slices.ContainsFunc(w.last.holders, func(o holder) bool { return o.dir == h.dir })
	})
	w.require(kept+min(len(released), len(others)) >= w.last.majority,
		"the acknowledged %s is left on %d of the disks that had it, and needs %d:%s", w.last.key, kept, w.last.majority, lazyString(w.state))
}

func (w *joinWorld) isRemoved(member uint64) bool {
	for _, h := range w.hosts {
		if d := h.daemon; d != nil && d.data.Store != nil && d.data.Store.Removed(member) {
			w.removed[member] = true
		}
	}
	return w.removed[member]
}

// checkMessage checks a message that another member has accepted: all votes and acknowledgements of a member come from one
// directory.
func (w *joinWorld) checkMessage(from *daemon, m *raftpb.Message) {
	switch m.GetType() {
	case raftpb.MsgVote, raftpb.MsgVoteResp, raftpb.MsgApp, raftpb.MsgAppResp:
	default:
		return
	}
	voter := [2]uint64{m.GetFrom(), from.data.Recovered.ID}
	if w.voterDirs[voter] == nil {
		w.voterDirs[voter] = from.home
	}
	w.require(w.voterDirs[voter] == from.home, "machine %d votes as member %x with a copy of its directory:%s", from.number, m.GetFrom(), lazyString(w.state))
}
