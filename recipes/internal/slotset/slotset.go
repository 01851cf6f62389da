// Package slotset has sets of a semaphore's slots.
package slotset

import (
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/coordd/coordd/recipes/internal/keys"
)

// Set is a set of a semaphore's slots, numbered from 0, as ranges in ascending order that do not touch.
type Set []slotRange

// slotRange includes both first and last.
type slotRange struct{ first, last int64 }

// Lowest returns the n lowest numbers that are not in taken.
func Lowest(taken Set, n int64) (free Set) {
	next := int64(0)
	for _, r := range append(slices.Clone(taken), slotRange{first: keys.MaxLimit, last: keys.MaxLimit}) {
		if take := min(n, r.first-next); take > 0 {
			free = append(free, slotRange{next, next + take - 1})
			n -= take
		}
		next = r.last + 1
		if n == 0 {
			return free
		}
	}
	panic("recipes: no slot is free among " + strconv.Itoa(keys.MaxLimit))
}

// Union joins sets.
func Union(sets ...Set) (all Set) {
	sorted := slices.Concat(sets...)
	slices.SortFunc(sorted, func(a, b slotRange) int { return int(a.first - b.first) })
	for _, r := range sorted {
		if n := len(all); n > 0 && r.first <= all[n-1].last+1 {
			all[n-1].last = max(all[n-1].last, r.last)
			continue
		}
		all = append(all, r)
	}
	return all
}

// Cover returns s in at most n ranges. It fills the highest gaps, because a grant takes the lowest free slots.
func (s Set) Cover(n int) Set {
	if len(s) <= n {
		return s
	}
	return append(slices.Clone(s[:n-1]), slotRange{s[n-1].first, s[len(s)-1].last})
}

// Count returns the number of slots.
func (s Set) Count() (n int64) {
	for _, r := range s {
		n += r.last - r.first + 1
	}
	return n
}

// String is the text form: "0-2,7".
func (s Set) String() string {
	parts := make([]string, len(s))
	for i, r := range s {
		parts[i] = strconv.FormatInt(r.first, 10)
		if r.last != r.first {
			parts[i] += "-" + strconv.FormatInt(r.last, 10)
		}
	}
	return strings.Join(parts, ",")
}

// OfHolder returns the slots in the value of a holder's key.
func OfHolder(value string) (Set, error) {
	var who keys.Holder
	if err := json.Unmarshal([]byte(value), &who); err != nil {
		return nil, fmt.Errorf("no holder: %w", err)
	}
	return Parse(who.Slots)
}

// Parse reads what String writes.
func Parse(text string) (s Set, err error) {
	for part := range strings.SplitSeq(text, ",") {
		from, to, isRange := strings.Cut(part, "-")
		if !isRange {
			to = from
		}
		first, errFirst := strconv.ParseInt(from, 10, 64)
		last, errLast := strconv.ParseInt(to, 10, 64)
		if errFirst != nil || errLast != nil || first < 0 || last < first || last >= keys.MaxLimit {
			return nil, fmt.Errorf("recipes: slots %q", text)
		}
		s = append(s, slotRange{first, last})
	}
	return Union(s), nil
}

// Min returns the lowest slot of a set that is not empty.
func (s Set) Min() int64 { return s[0].first }

// Contains reports whether a slot is in the set.
func (s Set) Contains(slot int64) bool {
	return slices.ContainsFunc(s, func(r slotRange) bool { return r.first <= slot && slot <= r.last })
}

// All yields the slots in ascending order.
func (s Set) All() iter.Seq[int64] {
	return func(yield func(int64) bool) {
		for _, r := range s {
			for slot := r.first; slot <= r.last; slot++ {
				if !yield(slot) {
					return
				}
			}
		}
	}
}
