package cluster

import (
	"fmt"
	"slices"
	"strings"

	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/cmd/internal/health"
	"github.com/coordd/coordd/locksmith/line"
)

const (
	statusWidth = 100
	statusLines = 24
	maxSubjects = 6
)

// writeHealth writes a report. Without all, it shows only as many kinds of problem in full as fit on a screen, and at least one.
func writeHealth(t *output.Text, report *health.Report, all bool) {
	problems := report.Distinct()
	if all {
		writeReport(t, report, slices.Collect(slices.Chunk(problems, 1)), len(problems))
		return
	}
	kinds := byCode(problems)
	inFull := len(kinds)
	for ; inFull > 1; inFull-- {
		if t.LineCount(func(t *output.Text) { writeReport(t, report, kinds, inFull) }) <= statusLines {
			break
		}
	}
	writeReport(t, report, kinds, inFull)
}

// writeReport writes the first inFull of the kinds with their causes and commands. Its first line is what a monitoring system shows.
func writeReport(t *output.Text, report *health.Report, kinds [][]health.Problem, inFull int) {
	t.Line(headline(report))
	for _, alike := range kinds[:inFull] {
		t.Line("")
		writeProblem(t, alike)
	}
	if inFull < len(kinds) {
		t.Line("Further problems; 'coordctl status --all' shows their causes and commands:")
	}
	for _, alike := range kinds[inFull:] {
		writeWrapped(t, "  ", "    ", fmt.Sprintf("%s [%s, %s]%s", alike[0].Summary, alike[0].Severity, alike[0].Code, more(alike)))
	}
	t.Line("")
	for _, a := range report.Areas {
		label := fmt.Sprintf("%-10s  %-8s  ", a.Area, a.State)
		writeWrapped(t, label, strings.Repeat(" ", len(label)), a.Summary)
	}
}

func headline(report *health.Report) string {
	state := strings.ToUpper(string(report.State))
	switch n := len(report.Distinct()); {
	case n == 1 && report.Problems[0].Code == health.WaitsForCluster: // everybody who starts a cluster sees this
		return "NOT READY: the members are still waiting for each other, or for you"
	case n == 1:
		return state + ": 1 problem"
	case n > 1:
		return fmt.Sprintf("%s: %d problems", state, n)
	case report.State == health.OK:
		return state + ": no problems"
	}
	var unknown []string
	for _, a := range report.Areas {
		if a.State == health.Unknown {
			unknown = append(unknown, string(a.Area))
		}
	}
	return state + ": no problem found, but cannot check " + strings.Join(unknown, ", ")
}

// byCode splits problems that are sorted by their code.
func byCode(problems []health.Problem) (kinds [][]health.Problem) {
	for i, p := range problems {
		if i == 0 || p.Code != problems[i-1].Code {
			kinds = append(kinds, nil)
		}
		kinds[len(kinds)-1] = append(kinds[len(kinds)-1], p)
	}
	return kinds
}

// writeProblem writes the first of some problems with one code, and names the others.
func writeProblem(t *output.Text, alike []health.Problem) {
	const indent = "          "
	p := alike[0]
	writeWrapped(t, "", "  ", fmt.Sprintf("%s [%s, %s]", p.Summary, p.Severity, p.Code))
	writeWrapped(t, "  Cause:  ", indent, p.Cause)
	if len(p.Effects) > 0 {
		writeWrapped(t, "  Effect: ", indent, strings.Join(p.Effects, " "))
	}
	writeWrapped(t, "  Remedy: ", indent, p.Remedy)
	for _, command := range p.Commands {
		t.Line("    " + command)
	}
	if len(alike) == 1 {
		return
	}
	var subjects []string
	for _, other := range alike[1:] {
		if other.Subject != "" {
			subjects = append(subjects, other.Subject)
		} else if other.Group != "" {
			subjects = append(subjects, "group "+other.Group)
		}
	}
	also := fmt.Sprintf("%d more", len(alike)-1)
	if subjects = slices.Compact(subjects); len(subjects) == len(alike)-1 {
		also = line.Few(subjects, ", ", maxSubjects)
	}
	writeWrapped(t, "  Also:   ", indent, also+" (--all shows each)")
}

func more(alike []health.Problem) string {
	if len(alike) == 1 {
		return ""
	}
	return fmt.Sprintf(" and %d more", len(alike)-1)
}

// writeWrapped writes words after a label, in lines that fit statusWidth. Further lines begin with indent.
func writeWrapped(t *output.Text, label, indent, words string) {
	current, isEmpty := label, true
	for word := range strings.FieldsSeq(words) {
		switch {
		case isEmpty:
			current, isEmpty = current+word, false
		case len([]rune(current+" "+word)) > statusWidth:
			t.Line(current)
			current = indent + word
		default:
			current += " " + word
		}
	}
	t.Line(current)
}
