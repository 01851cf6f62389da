package maintenance

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/coordd/coordd/kvcore"
)

const (
	// linkTimeout limits how long one member may take to apply an entry and to respond.
	linkTimeout = 2 * time.Second
	// maxMisses is how many comparisons in a row may have no result, because members do not
	// respond, before the alarm is raised for all members. A restarting member responds again in
	// time.
	maxMisses = 3
)

// Agreed returns the log entry at which this member, as the leader, last found all
// chains equal; 0 if it never did.
func (c *Comparer) Agreed() (index uint64) { return c.agreed.Load() }

// checkChain compares the members' chains at the entry that this member applied last. Members that
// cannot be compared now are compared later: a chain that differs once differs forever.
func (c *Comparer) checkChain(ctx context.Context) error {
	index, term := c.Store.Applied()
	if index == c.agreed.Load() {
		return nil
	}
	local, err := c.Store.LinkAt(index)
	if err != nil {
		return nil // the store has no chain
	}
	oldest := map[uint64]uint64{} // first entry that both members know, for each member whose chain differs
	found := c.collect(local.Chain, func(member uint64) (uint64, bool) {
		remote, err := c.ask(ctx, member, index)
		if err != nil {
			c.Logger.Debug("cannot compare the hash chain of a member", "member", fmt.Sprintf("%x", member), "index", index, "error", err)
			return 0, false
		}
		if remote.Chain != local.Chain {
			oldest[member] = max(local.First, remote.First)
		}
		return remote.Chain, true
	})
	if len(oldest) == 0 {
		c.undecided = 0
		if found.all() {
			c.agreed.Store(index)
		}
		return nil
	}
	wrong := c.newlyWrong(found)
	if len(wrong) == 0 || c.wait(found, wrong) {
		return nil
	}
	what := []any{"index", index, "term", term, "members_by_chain", found.byMember()}
	for _, member := range slices.Sorted(maps.Keys(oldest)) {
		what = append(what, c.firstDifference(ctx, member, oldest[member], index)...)
	}
	c.raiseCorrupt(ctx, wrong, what...)
	return nil
}

func (c *Comparer) ask(ctx context.Context, member, index uint64) (kvcore.Link, error) {
	ctx, cancel := context.WithTimeout(ctx, linkTimeout)
	defer cancel()
	return c.Link(ctx, member, index)
}

// wait reports whether to compare again before the alarm is raised for all members.
func (c *Comparer) wait(found comparison, wrong []uint64) bool {
	if found.all() || !slices.Equal(wrong, []uint64{0}) {
		c.undecided = 0
		return false
	}
	c.undecided++
	c.Logger.Warn("the members' hash chains differ, but too few members answer to find the majority", "members_by_chain", found.byMember())
	return c.undecided < maxMisses
}

// firstDifference returns, for the log, the entry at which a member's chain began to differ from
// this member's. The chains differ at index; it searches the entries that both members know by
// bisection. One of the two members applied that entry wrongly. If the chains differ at the oldest
// known entry, the first difference may be earlier.
func (c *Comparer) firstDifference(ctx context.Context, member, first, index uint64) (what []any) {
	differs := func(at uint64) (bool, error) {
		local, err := c.Store.LinkAt(at)
		if err != nil {
			return false, err
		}
		remote, err := c.ask(ctx, member, at)
		return remote.Chain != local.Chain, err
	}
	key := fmt.Sprintf("first_difference_of_%x", member)
	low, high := first, index // the chains are equal at low, unless the next check fails, and differ at high
	if different, err := differs(low); different || err != nil {
		return []any{key, fmt.Sprintf("%d or before", low)}
	}
	for low+1 < high {
		middle := low + (high-low)/2
		different, err := differs(middle)
		switch {
		case err != nil:
			return []any{key, fmt.Sprintf("%d to %d", low+1, high)}
		case different:
			high = middle
		default:
			low = middle
		}
	}
	return []any{key, high}
}
