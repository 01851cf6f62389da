package machine

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Kernel is a kernel release as 'uname -r' prints it, or the beginning of one.
type Kernel struct {
	// Flavour is what stays the same from one update to the next, with the architecture if the release names it:
	// "cloud-amd64", "generic", "x86_64-rt". It is "" for a mere version, such as 6.12.
	Flavour string

	// The parts of the version, the most significant first. The examples are of 5.14.0-427.13.1.el9_4.x86_64.
	upstream  []int // 5, 14, 0
	candidate int   // negative for a release candidate
	build     []int // 427, 13, 1: up to the first word
	rebuild   []int // 9, 4
}

var (
	upstreamPattern = regexp.MustCompile(`^\d+(?:\.\d+)*`)
	// partPattern matches the parts after the upstream version. The first alternatives are flavours that look like versions.
	partPattern = regexp.MustCompile(`x86_64(?:_v\d)?|-[456]86(?:-pae)?$|rpi-\d+$|[a-z0-9]+`)
	// tagPattern matches the words that carry a version: of the distribution, of a patch set, or of a package.
	tagPattern    = regexp.MustCompile(`^(?:(?:deb|bpo|el|fc|amzn|azl|lp|slfo|r|b)|(arch|zen|hardened|rt|xanmod|lqx))(\d*)(uek)?$`)
	commitPattern = regexp.MustCompile(`^(?:g|\d+git)[0-9a-f]{7,}$`)
	rcPattern     = regexp.MustCompile(`^rc(\d{1,2})$`)
)

const maxCandidate = 100 // above all that rcPattern matches

// ParseKernel reads a release. Words that it does not know belong to the flavour.
func ParseKernel(release string) Kernel {
	var k Kernel
	upstream := upstreamPattern.FindString(release)
	for part := range strings.SplitSeq(upstream, ".") {
		k.upstream = appendNumber(k.upstream, part)
	}
	var words []string
	numbers := &k.build
	for _, part := range partPattern.FindAllString(strings.ToLower(release[len(upstream):]), -1) {
		if strings.Trim(part, "0123456789") == "" {
			*numbers = appendNumber(*numbers, part)
			continue
		}
		numbers = &k.rebuild
		if word := k.addWord(part); word != "" && !slices.Contains(words, word) {
			words = append(words, word)
		}
	}
	k.Flavour = strings.Join(words, "-")
	return k
}

// addWord adds the version in a word to k, and returns what the word says about the flavour.
func (k *Kernel) addWord(word string) (flavour string) {
	if m := rcPattern.FindStringSubmatch(word); m != nil {
		n, _ := strconv.Atoi(m[1]) // the pattern has checked it
		k.candidate = n - maxCandidate
		return ""
	}
	if m := tagPattern.FindStringSubmatch(word); m != nil {
		k.rebuild = appendNumber(k.rebuild, m[2])
		return m[1] + m[3]
	}
	if commitPattern.MatchString(word) {
		return ""
	}
	return strings.TrimPrefix(word, "-")
}

func appendNumber(numbers []int, text string) []int {
	if n, err := strconv.Atoi(text); err == nil {
		return append(numbers, n)
	}
	return numbers
}

// HasVersion reports whether the release begins with a number, as all do.
func (k Kernel) HasVersion() bool { return len(k.upstream) > 0 }

// Compare is negative if k is older than other, and positive if it is newer. It ignores the flavours. The beginning of a
// release is not newer than the release, unless that is a candidate.
func (k Kernel) Compare(other Kernel) int {
	return cmp.Or(slices.Compare(k.upstream, other.upstream), cmp.Compare(k.candidate, other.candidate),
		slices.Compare(k.build, other.build), slices.Compare(k.rebuild, other.rebuild))
}

// RunsKernel reports whether a release is the wanted kernel, or one of its versions: 6.12.9-amd64 is 6.12, but not 6.1.
func RunsKernel(release, wanted string) bool {
	rest, found := strings.CutPrefix(release, wanted)
	return found && (rest == "" || strings.ContainsAny(rest[:1], ".-+_~"))
}
