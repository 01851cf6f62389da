package webapi

import (
	"slices"

	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
)

// This file cuts the report of a rollout down to an excerpt: see excerpt.go. The console draws each stage from its counts and from a
// sample of its machines, so the limit applies to each stage.

const maxNames = 20 // of a nameList

// reportExcerpt is a report with some of its machines. Its fields replace those of the report that have the same names.
type reportExcerpt struct {
	report.Report
	Targets    []target      `json:"targets"`
	More       int           `json:"more"`    // machines that match, and are beyond the limit
	Stages     []*stage      `json:"stages"`  // with machines that match
	Updates    int           `json:"updates"` // machines that match, and whose update has begun
	Unforeseen nameList      `json:"unforeseen,omitzero"`
	Untried    nameList      `json:"untried,omitzero"`
	Kernels    []kernelNames `json:"kernels,omitempty"`
	LeftOut    []leftOut     `json:"left_out,omitempty"`
	Groups     []groupUsage  `json:"groups,omitempty"`
}

// target is a machine in an excerpt. One that is Unmatched is there only because it needs attention.
type target struct {
	*report.Machine
	Position  int  `json:"position"` // among the machines of its stage that match
	Unmatched bool `json:"unmatched,omitempty"`
}

// stage counts the machines of a stage that match.
type stage struct {
	Stage    int                   `json:"stage"`
	Machines int                   `json:"machines"`
	Counts   map[rollout.State]int `json:"counts"`
}

// nameList replaces a list of names that can be as long as the fleet.
type nameList struct {
	Count int      `json:"count"`
	First []string `json:"first"`
}

type kernelNames struct {
	Kernel   string   `json:"kernel"`
	Machines nameList `json:"machines"`
}

type leftOut struct {
	Why      string   `json:"why"`
	Machines nameList `json:"machines"`
}

func cutNames(all []string) nameList { return nameList{len(all), all[:min(len(all), maxNames)]} }

// cutReport keeps a sample of each stage, the first updates, and the machines that act or need a person.
func (s selection) cutReport(r *report.Report) *reportExcerpt {
	// Shorten the lists of names.
	e := &reportExcerpt{
		Report: *r, Targets: []target{}, Stages: []*stage{}, Unforeseen: cutNames(r.Unforeseen), Untried: cutNames(r.Untried()),
	}
	e.Unaffected = report.Unaffected{} // the warnings name the first few
	for _, k := range r.Kernels {
		e.Kernels = append(e.Kernels, kernelNames{k.Kernel, cutNames(k.Machines)})
	}
	for _, l := range r.LeftOut {
		e.LeftOut = append(e.LeftOut, leftOut{l.Why, cutNames(l.Machines)})
	}

	// Count the machines that match, by stage.
	all := make([]target, len(r.Targets))
	for i := range r.Targets {
		m := &r.Targets[i]
		all[i] = target{Machine: m, Unmatched: !s.matches(m.Identity())}
		if !all[i].Unmatched {
			all[i].Position = e.stageOf(m).add(m)
		}
	}

	// The list of updates has a limit of its own.
	updates := updatesOf(all)
	e.Updates = len(updates)
	isFirstUpdate := map[*report.Machine]bool{}
	for _, t := range updates[:min(len(updates), s.Limit)] {
		isFirstUpdate[t.Machine] = true
	}

	// Choose the machines, now that the size of each stage is known.
	for _, t := range all {
		isSampled := !t.Unmatched && s.samples(t.Position, e.stageOf(t.Machine).Machines)
		isWithinLimit := isSampled || isFirstUpdate[t.Machine]
		isAlwaysShown := s.names(t.Identity()) || t.isNotable()
		if isWithinLimit || isAlwaysShown {
			e.Targets = append(e.Targets, t)
		} else if !t.Unmatched {
			e.More++
		}
	}
	return e
}

// samples reports whether a position is one of Limit that are spread evenly over total.
func (s selection) samples(position, total int) bool {
	return total <= s.Limit || position*s.Limit%total < s.Limit
}

// isNotable reports whether a machine acts, is on hold, or needs a person.
func (t target) isNotable() bool {
	hasFailed := t.State == rollout.Failed || t.Update.Result == rollout.UpdateFailed
	needsPerson := hasFailed || t.Stuck
	return t.IsActive() || t.Held || needsPerson
}

// stageOf returns the stage of a machine, and adds it if it is new.
func (e *reportExcerpt) stageOf(m *report.Machine) *stage {
	for _, s := range e.Stages {
		if s.Stage == m.Stage {
			return s
		}
	}
	s := &stage{Stage: m.Stage, Counts: map[rollout.State]int{}}
	e.Stages = append(e.Stages, s)
	return s
}

// add counts a machine, and returns its position in the stage.
func (s *stage) add(m *report.Machine) (position int) {
	if m.Stuck {
		s.Counts["stuck"]++
	} else {
		s.Counts[m.State]++
	}
	s.Machines++
	return s.Machines - 1
}

// updatesOf returns the machines that match and have begun an update. Those with a package that no canary has run are first.
func updatesOf(all []target) []target {
	var untried, others []target
	for _, t := range all {
		switch {
		case t.Unmatched, t.Update.Result == "":
		case t.Update.Untried.Count > 0:
			untried = append(untried, t)
		default:
			others = append(others, t)
		}
	}
	return slices.Concat(untried, others)
}
