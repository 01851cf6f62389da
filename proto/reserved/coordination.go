package reserved

import (
	"regexp"
	"slices"
	"strings"
	"sync"
)

// Coordination state is the keys that say who may act now, or what has been done. An earlier value of one, or none, lets two
// act at once or repeats work. So undo skips these keys, and coordctl and the console ask before they delete a range with one.

// Shape recognizes coordination state with two regular expressions. The console uses them too, so JavaScript must read them alike.
type Shape struct {
	Key   string `json:"key"`
	Value string `json:"value"` // empty: any value
}

// CoordinationPrefixes returns where the coordination state is without a namespace or a prefix of the user's choice.
func CoordinationPrefixes() (prefixes []string) {
	for _, e := range Table(Locksmith) {
		isCovered := slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(e.Keys, prefix) })
		if e.UndoSkips && !isCovered {
			prefixes = append(prefixes, e.Keys)
		}
	}
	return prefixes
}

// CoordinationShapes returns the shapes of all coordination state.
func CoordinationShapes() (shapes []Shape) {
	for _, prefix := range CoordinationPrefixes() {
		shapes = append(shapes, Shape{Key: "^" + regexp.QuoteMeta(prefix)})
	}

	// The keys of recipes may be in a namespace. A directory named coordd alone does not count.
	for _, e := range Table(Locksmith) {
		if e.Keys == Recipes || !strings.HasPrefix(e.Keys, Recipes) {
			continue
		}
		key := regexp.QuoteMeta(e.Keys)
		if e.Match == Exact {
			key += "$"
		}
		shapes = append(shapes, Shape{Key: key})
	}
	return append(shapes, shapesBelowAnyPrefix()...)
}

// shapesBelowAnyPrefix recognizes the keys below a prefix that a user has chosen. Where other programs may have similar keys, the
// value must match too. Of recipes, only jobs are recognized: names such as "limit" and "count" are too common.
func shapesBelowAnyPrefix() []Shape {
	const (
		machine = `^\{"id":".*","group":".*,"seen":"`
		refusal = `^\{"id":".*","group":".*,"asked":"`
		outbox  = `^\{("outbox":\[\{"id":"\w+","event":|"told":\{|"history":\d+[,}])`
	)
	return []Shape{
		{Key: ClusterTerms + `(policy|standing|require-claims)$`},
		{Key: GroupTerms + `[^/]+/(policy|standing)$`},
		{Key: RolloutsOnly + `[^/]+$`},
		{Key: MissingPolicies + `[^/]+$`},
		{Key: Schedules + `[^/]+$`},
		{Key: Rollouts + `((records/[^/]+(/update)?|drafts)/[0-9a-f]+|targets/[0-9a-f]+/[^/]+/[^/]*)$`},
		{Key: `/rollouts/[0-9a-f]+/((progress|pending/\d+)/[^/]+/[^/]*|packages/\d+)$`},
		{Key: `/slots/holders/[^/]+/[^/]+$`},
		{Key: `/slots/members/[0-9a-f]+/[0-9a-f]+(/|$)`},
		{Key: `/canary-hints/[^/]+/`},
		{Key: `/history/[^/]+/[0-9a-f]{16}-[a-z]+-[^/]*$`},
		{Key: regexp.QuoteMeta(V2RebootLock)},
		{Key: `/m(achines|issing)/[^/]+/[^/]+/[^/]*$`, Value: machine},
		{Key: `/refused/[^/]+/[^/]+$`, Value: refusal},
		{Key: `/notifications/[^/]+$`, Value: outbox},
		{Key: `/ran(/begun)?$`, Value: `^\d{4}-\d\d-\d\dT[\d:.]+Z$`},
		{Key: `/ran/unfinished$`, Value: `^$`},
	}
}

type compiledShape struct{ key, value *regexp.Regexp }

// compiledShapes waits for its first use, because most runs of coordctl have none.
var compiledShapes = sync.OnceValue(func() (compiled []compiledShape) {
	for _, shape := range CoordinationShapes() {
		compiled = append(compiled, compiledShape{regexp.MustCompile(shape.Key), regexp.MustCompile(shape.Value)})
	}
	return compiled
})

// IsCoordination reports whether a key with this value is coordination state.
func IsCoordination(key, value []byte) bool {
	return slices.ContainsFunc(compiledShapes(), func(s compiledShape) bool { return s.key.Match(key) && s.value.Match(value) })
}

// MayBeCoordination reports whether IsCoordination holds for a key with some value. It saves reading the values of other keys.
func MayBeCoordination(key []byte) bool {
	return slices.ContainsFunc(compiledShapes(), func(s compiledShape) bool { return s.key.Match(key) })
}
