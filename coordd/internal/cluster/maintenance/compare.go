package maintenance

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/kvcore"
)

// Comparer compares the members' stores while its member is the leader. It asks the other members in
// two ways. The hash chain over applied entries costs almost nothing and is compared every few
// seconds: it shows which member applied something else. The checksum of the revision log reads
// every record: it shows which member's stored records have changed since.
//
// A member that differs from the majority gets the alarm CORRUPT and serves no data from then on.
// If no majority agrees, the alarm names no particular member and stops all members.
type Comparer struct {
	Member
	// HashKV asks another member for its hash, once that member has reached the revision.
	HashKV func(ctx context.Context, member uint64, revision int64) (kvcore.Hash, error)
	// Link asks another member for its chain, once that member has applied the entry.
	Link func(ctx context.Context, member, index uint64) (kvcore.Link, error)
	// Current is the time between comparisons at the current revision. Compacted is the time between
	// checks for a new compaction to compare at. Chain is the time between comparisons of the chains.
	// 0 disables each.
	Current, Compacted, Chain time.Duration

	compared  int64         // the compact revision at which all members last agreed; owned by checkCompacted
	agreed    atomic.Uint64 // the entry at which all chains were last equal; written by checkChain
	undecided int           // consecutive chain comparisons without a result; owned by checkChain
	different atomic.Uint64 // comparisons that found a difference
}

// Run compares the stores until ctx ends.
func (c *Comparer) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	repeat := func(interval time.Duration, check func(context.Context) error) {
		running.Go(func() {
			c.Repeat(ctx, interval, func(ctx context.Context) {
				if !c.Node.Status().IsLeader() {
					return
				}
				if err := check(ctx); err != nil && ctx.Err() == nil {
					c.Logger.Warn("cannot compare the members' stores", "error", err)
				}
			})
		})
	}
	repeat(c.Current, c.checkCurrent)
	repeat(c.Compacted, c.checkCompacted)
	repeat(c.Chain, c.checkChain)
}

// checkCurrent compares the stores at the current revision.
func (c *Comparer) checkCurrent(ctx context.Context) error {
	if err := c.Node.ReadIndex(ctx); err != nil {
		return err
	}
	_, err := c.compare(ctx, c.Store.Revision())
	return err
}

// checkCompacted compares the stores at the revision of the last compaction.
func (c *Comparer) checkCompacted(ctx context.Context) error {
	revision := c.Store.CompactRevision()
	if revision <= 0 || revision == c.compared {
		return nil
	}
	all, err := c.compare(ctx, revision)
	if all {
		c.compared = revision
	}
	return err
}

// compare compares the members at a revision and raises alarms. It returns
// whether all of them could be compared.
func (c *Comparer) compare(ctx context.Context, revision int64) (all bool, err error) {
	local, err := c.Store.HashKV(revision)
	if errors.Is(err, kvcore.ErrCompacted) {
		return false, nil // compacted just now; the next check compares again
	}
	if err != nil {
		return false, err
	}
	found := c.collect(uint64(local.Hash), func(member uint64) (uint64, bool) {
		const hashTimeout = 5 * time.Minute // the member reads all its records
		ctx, cancel := context.WithTimeout(ctx, hashTimeout)
		defer cancel()
		h, err := c.HashKV(ctx, member, revision)
		if err != nil {
			c.Logger.Info("cannot compare the store of a member", "member", fmt.Sprintf("%x", member), "error", err)
		}
		return uint64(h.Hash), err == nil && h.CompactRevision == local.CompactRevision
	})
	c.Logger.Debug("compared the members' stores", "revision", revision, "members_by_hash", found.byMember())
	if wrong := c.newlyWrong(found); len(wrong) > 0 {
		c.raiseCorrupt(ctx, wrong, "revision", revision, "members_by_hash", found.byMember())
	}
	return found.all(), nil
}

// comparison has the sums of those members that could be compared.
type comparison struct {
	sums    map[uint64]uint64 // by member
	members int               // number of all members
}

// collect asks every other member for its sum. ask returns false if the member cannot be compared.
func (c *Comparer) collect(local uint64, ask func(member uint64) (sum uint64, ok bool)) comparison {
	self, members := c.Node.Status().ID, c.Store.Members()
	sums := map[uint64]uint64{self: local}
	for _, m := range members {
		if m.Id == self {
			continue
		}
		if sum, ok := ask(m.Id); ok {
			sums[m.Id] = sum
		}
	}
	return comparison{sums, len(members)}
}

func (c comparison) all() bool { return len(c.sums) == c.members }

// wrong returns the members that differ from a majority of all members, 0 if there is no such
// majority, or nothing if there is no difference.
func (c comparison) wrong() []uint64 {
	for _, sum := range c.sums {
		others := slices.DeleteFunc(slices.Sorted(maps.Keys(c.sums)), func(id uint64) bool { return c.sums[id] == sum })
		if len(others) == 0 || len(c.sums)-len(others) > c.members/2 {
			return others
		}
	}
	return []uint64{0}
}

// byMember returns each member's sum, for the log.
func (c comparison) byMember() map[string]string {
	sums := map[string]string{}
	for id, sum := range c.sums {
		sums[fmt.Sprintf("%x", id)] = fmt.Sprintf("%x", sum)
	}
	return sums
}

// newlyWrong returns the members that need a CORRUPT alarm. The sum of a member that has the alarm does not count: while a third
// member restarts, the known difference would otherwise leave no majority, and stop all members.
func (c *Comparer) newlyWrong(found comparison) []uint64 {
	if len(found.wrong()) == 0 {
		return nil
	}
	c.different.Add(1)
	hasAlarm := func(id uint64) bool { return c.Store.HasAlarm(pb.AlarmType_CORRUPT, id) }
	trusted := comparison{sums: maps.Clone(found.sums), members: found.members}
	maps.DeleteFunc(trusted.sums, func(id, _ uint64) bool { return hasAlarm(id) })
	if len(trusted.sums) == 0 {
		return nil
	}
	return slices.DeleteFunc(trusted.wrong(), hasAlarm)
}

// raiseCorrupt raises the alarm for the members in wrong. what describes the difference for the log.
func (c *Comparer) raiseCorrupt(ctx context.Context, wrong []uint64, what ...any) {
	c.Logger.Error("the members' stores differ", append(what, "in_the_wrong", fmt.Sprintf("%x", wrong))...)
	for _, id := range wrong {
		c.raise(ctx, pb.AlarmType_CORRUPT, id)
	}
}
