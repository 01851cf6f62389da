package report

import (
	"cmp"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/rollout"
)

// An update can succeed and still leave work, such as a process that runs old code. This file turns what the agents report of
// that into a few notes, one for all machines that report the same.

// maxVariants limits how many different details of one finding get a note each. The other machines share one note, which refers to
// the report in JSON.
const maxVariants = 5

// finding is one kind of fact about the updates of a rollout. No finding stops a rollout.
type finding struct {
	headline string                // is followed by "on" and the names of machines
	detail   func(*Machine) string // "" if the machine does not have the finding
}

// findingsBefore are about updates that have not begun.
var findingsBefore = []finding{
	{"the preparation fails and is repeated", func(m *Machine) string { return m.Preparation.Error }},
	{"to be installed", plannedPackages},
	{"no canary has run what will be installed", func(m *Machine) string { return m.Preparation.Untried.String() }},
}

// findingsAfter are what updates have left for a person.
var findingsAfter = []finding{
	{"old code still runs", func(m *Machine) string { return finalFindings(m).OldCode.String() }},
	{"nothing boots the new kernel", func(m *Machine) string { return finalFindings(m).NewKernel }},
	{"packages were kept back", func(m *Machine) string { return m.Update.KeptBack.String() }},
	{"changed configuration files were kept", func(m *Machine) string { return m.Update.KeptConfigs.String() }},
	{"the update has warnings", func(m *Machine) string { return strings.Join(m.Update.Warnings, "; ") }},
}

// standbyFinding names the services that run on only one elected machine, and that a canary does not run after its update. The soak
// then proves nothing about them. That matters only while other machines still wait for the canaries.
var standbyFinding = finding{"the soak tries an elected service only while it runs", func(m *Machine) string {
	if services := finalFindings(m).OnStandby.String(); services != "" {
		return services + "; to move one there, run: locksmithctl service move NAME --to HOST"
	}
	return ""
}}

func plannedPackages(m *Machine) string {
	if m.Preparation.Planned == nil {
		return ""
	}
	return cmp.Or(m.Preparation.Planned.String(), "nothing")
}

// finalFindings returns what the update has left on a machine that is done. Before that it returns nothing, because a reboot may
// still resolve some findings.
func finalFindings(m *Machine) rollout.Findings {
	if m.State != rollout.Done {
		return rollout.Findings{}
	}
	return m.Update.Findings
}

func (f finding) on(names []string) string {
	return f.headline + " on " + line.Few(names, ", ", maxNames)
}

// notes returns one sentence for the machines that have the same detail.
func (f finding) notes(machines []Machine) (notes []string) {
	const others = "see locksmithctl rollout status -o json"
	var details []string
	names := map[string][]string{} // by detail
	for i := range machines {
		detail := f.detail(&machines[i])
		if detail == "" {
			continue
		}
		if names[detail] == nil && len(details) >= maxVariants {
			detail = others
		}
		if names[detail] == nil {
			details = append(details, detail)
		}
		names[detail] = append(names[detail], machines[i].Name)
	}
	for _, detail := range details {
		note := f.on(names[detail]) + ": " + detail
		notes = append(notes, strings.ToUpper(note[:1])+note[1:])
	}
	return notes
}

func notesOf(machines []Machine) (notes []string) {
	for _, f := range slices.Concat(findingsBefore, findingsAfter) {
		notes = append(notes, f.notes(machines)...)
	}
	if slices.ContainsFunc(machines, func(m Machine) bool { return m.State == rollout.Waiting }) {
		notes = append(notes, standbyFinding.notes(machines)...)
	}
	return notes
}

// Leftovers says briefly what the updates have left for a person, such as "old code still runs on web-1, web-2".
func (r *Report) Leftovers() (clauses []string) {
	for _, f := range findingsAfter {
		var names []string
		for i := range r.Targets {
			if f.detail(&r.Targets[i]) != "" {
				names = append(names, r.Targets[i].Name)
			}
		}
		if len(names) > 0 {
			clauses = append(clauses, f.on(names))
		}
	}
	return clauses
}
