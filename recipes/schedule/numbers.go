package schedule

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// bits is a set of numbers from 0 to 63.
type bits uint64

func bitsOf(numbers []int) (set bits) {
	for _, n := range numbers {
		set |= 1 << n
	}
	return set
}

func (b bits) has(n int) bool { return b>>n&1 == 1 }

func (b bits) numbers() (all []int) {
	for n := range 64 {
		if b.has(n) {
			all = append(all, n)
		}
	}
	return all
}

// field is one part of a date or a time, such as the month.
type field struct {
	lowest, highest int
	fromEnd         bool // the days count from the end of the month
	hasFractions    bool // as seconds have; the results are rounded down
}

// one is the number 1 in millionths, the unit in which a field counts its steps.
const one = 1_000_000

// parse parses *, and numbers, ranges and steps such as 1,8..14,20/2. A step without an end continues to the highest
// number, or to the lowest if the days count from the end of the month. The result is nil for an invalid text.
func (f field) parse(text string) []int {
	if text == "*" {
		text = fmt.Sprintf("%d..%d", f.lowest, f.highest)
	}
	lowest, highest := int64(f.lowest)*one, int64(f.highest+1)*one-1
	set := map[int]bool{}
	for part := range strings.SplitSeq(text, ",") {
		part, by, hasStep := strings.Cut(part, "/")
		first, last := parseRange(part, f.millionths)
		step := int64(one)
		if hasStep {
			step = f.millionths(by)
		}
		if first < lowest || step < 1 || max(last, step) > highest || last < first {
			return nil
		}
		switch step = max(step, one); {
		case !hasStep, strings.Contains(part, ".."):
		case f.fromEnd:
			step = -step
		default:
			last = highest
		}
		for n := first; lowest <= n && n <= last; n += step {
			set[int(n/one)] = true
		}
	}
	return slices.Sorted(maps.Keys(set))
}

// millionths parses one number. It returns -1 for an invalid text.
func (f field) millionths(text string) int64 {
	whole, fraction, hasFraction := strings.Cut(text, ".")
	n, err := strconv.ParseUint(whole, 10, 16)
	if err != nil || hasFraction && (!f.hasFractions || fraction == "" || strings.Trim(fraction, "0123456789") != "") {
		return -1
	}
	part, _ := strconv.ParseInt((fraction + "000000")[:6], 10, 64)
	return int64(n)*one + part
}

// parseRange parses first..last, or one value that is both.
func parseRange[T any](text string, parse func(string) T) (first, last T) {
	if from, to, isRange := strings.Cut(text, ".."); isRange {
		return parse(from), parse(to)
	}
	return parse(text), parse(text)
}

// format is the reverse of parse.
func (f field) format(numbers []int) string {
	if len(numbers) == f.highest-f.lowest+1 {
		return "*"
	}
	if len(numbers) > 2 && !f.fromEnd {
		step := numbers[1] - numbers[0]
		if text := fmt.Sprintf("%02d/%d", numbers[0], step); step > 1 && slices.Equal(f.parse(text), numbers) {
			return text
		}
	}
	return formatRanges(numbers, func(n int) string { return fmt.Sprintf("%02d", n) })
}

// formatRanges lists ascending numbers, with a range for three or more in a row.
func formatRanges(numbers []int, name func(int) string) string {
	var parts []string
	for len(numbers) > 0 {
		n := 1
		for n < len(numbers) && numbers[n] == numbers[0]+n {
			n++
		}
		if n < 3 {
			parts, numbers = append(parts, name(numbers[0])), numbers[1:]
		} else {
			parts, numbers = append(parts, name(numbers[0])+".."+name(numbers[n-1])), numbers[n:]
		}
	}
	return strings.Join(parts, ",")
}
