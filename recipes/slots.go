package recipes

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// slots is a set of a semaphore's slots, numbered from 0, as ranges in ascending order that do not touch.
type slots []slotRange

// slotRange includes both first and last.
type slotRange struct{ first, last int64 }

// lowest returns the n lowest numbers that are not in taken.
func lowest(taken slots, n int64) (free slots) {
	next := int64(0)
	for _, r := range append(slices.Clone(taken), slotRange{first: MaxLimit, last: MaxLimit}) {
		if take := min(n, r.first-next); take > 0 {
			free = append(free, slotRange{next, next + take - 1})
			n -= take
		}
		next = r.last + 1
		if n == 0 {
			return free
		}
	}
	panic("recipes: no slot is free among " + strconv.Itoa(MaxLimit))
}

// union joins sets.
func union(sets ...slots) (all slots) {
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

// maxCover is the most ranges that the value of grantsKey lists.
const maxCover = 64

// cover returns s in at most n ranges. It fills the highest gaps, because a grant takes the lowest free slots.
func (s slots) cover(n int) slots {
	if len(s) <= n {
		return s
	}
	return append(slices.Clone(s[:n-1]), slotRange{s[n-1].first, s[len(s)-1].last})
}

func (s slots) count() (n int64) {
	for _, r := range s {
		n += r.last - r.first + 1
	}
	return n
}

// String is the text form: "0-2,7".
func (s slots) String() string {
	parts := make([]string, len(s))
	for i, r := range s {
		parts[i] = strconv.FormatInt(r.first, 10)
		if r.last != r.first {
			parts[i] += "-" + strconv.FormatInt(r.last, 10)
		}
	}
	return strings.Join(parts, ",")
}

// slotsOf returns the slots in the value of a holder's key.
func slotsOf(value string) (slots, error) {
	var who Holder
	if err := json.Unmarshal([]byte(value), &who); err != nil {
		return nil, fmt.Errorf("no holder: %w", err)
	}
	return parseSlots(who.Slots)
}

// parseSlots reads what String writes.
func parseSlots(text string) (s slots, err error) {
	for part := range strings.SplitSeq(text, ",") {
		from, to, isRange := strings.Cut(part, "-")
		if !isRange {
			to = from
		}
		first, errFirst := strconv.ParseInt(from, 10, 64)
		last, errLast := strconv.ParseInt(to, 10, 64)
		if errFirst != nil || errLast != nil || first < 0 || last < first || last >= MaxLimit {
			return nil, fmt.Errorf("recipes: slots %q", text)
		}
		s = append(s, slotRange{first, last})
	}
	return union(s), nil
}
