package webapi

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/slots"
)

// The plan or the report of a fleet with 10,000 machines is too large for a browser to load at each change. A request with the field
// limit or find therefore gets an excerpt: the counts of all machines, the first few that match, and all that need attention.
// This file has what the excerpts of plans and reports share.

// selection has the fields with which a request asks for an excerpt: a document that does not grow with the fleet.
type selection struct {
	Limit int    `json:"limit"` // how many of the matching machines to return
	Find  string `json:"find"`  // a search for machines; "" matches all
}

const maxFindBytes = 256

func (q *request) wantsExcerpt() bool { return q.has("limit") || q.has("find") }

func (s selection) validate() error {
	if s.Limit < 0 {
		return invalid("limit is %d: give a number of machines, at least 0", s.Limit)
	}
	if len(s.Find) > maxFindBytes {
		return invalid("find has %d bytes: give a part of a name, at most %d", len(s.Find), maxFindBytes)
	}
	return nil
}

// matches reports whether Find is the id of a machine, or a part of its name.
func (s selection) matches(m machine.Identity) bool {
	return m.ID == s.Find || strings.Contains(strings.ToLower(cmp.Or(m.Hostname, m.ID)), strings.ToLower(s.Find))
}

// names reports whether Find is the whole name of a machine. Such a machine is returned even beyond the limit, because no narrower
// search could find it.
func (s selection) names(m machine.Identity) bool {
	return strings.EqualFold(cmp.Or(m.Hostname, m.ID), s.Find)
}

// groupUsage says how many slots of a group are taken.
type groupUsage struct {
	Group string `json:"group"`
	Taken int    `json:"taken"`
}

func usageOf(fleet *slots.Snapshot) (all []groupUsage) {
	limits := fleet.Limits(fleet.Down())
	for _, name := range slices.Sorted(maps.Keys(fleet.Groups)) {
		all = append(all, groupUsage{name, limits.Of(name).Taken})
	}
	return all
}
