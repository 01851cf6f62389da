package webapi

import "github.com/coordd/coordd/locksmith/operator/plan"

// This file cuts the table of updates down to an excerpt: see excerpt.go.

// updatesExcerpt is a table of updates with some of its machines.
type updatesExcerpt struct {
	plan.Updates
	More  int `json:"more"`  // machines that match, and are beyond the limit
	Total int `json:"total"` // all machines
}

// cutUpdates keeps the first machines that match, which are those furthest behind.
func (s selection) cutUpdates(u *plan.Updates) *updatesExcerpt {
	e := &updatesExcerpt{Updates: *u, Total: len(u.Machines)}
	e.Machines = []plan.MachineUpdates{}
	for _, m := range u.Machines {
		switch {
		case !s.matches(m.Identity()):
		case len(e.Machines) < s.Limit, s.names(m.Identity()):
			e.Machines = append(e.Machines, m)
		default:
			e.More++
		}
	}
	return e
}
