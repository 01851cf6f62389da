package render

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// This file writes the output of 'locksmithctl rollout start', 'status' and 'list'.

const (
	maxNamesInLine   = 10
	maxProblemsShown = 10
	barWidth         = 30
)

func countMachines(n int) string {
	if n == 1 {
		return "1 machine"
	}
	return fmt.Sprintf("%d machines", n)
}

// fromNow returns a future time, followed by how long it is until then.
func fromNow(at, now time.Time) string {
	left := at.Sub(now)
	if left >= 10*time.Minute {
		left = left.Round(time.Minute)
	}
	return fmt.Sprintf("%s, in %s", human.Time(at.Local()), human.Age(left))
}

func actionText(r *rollout.Rollout) string {
	if r.Reason == "" {
		return line.Printable(r.Action())
	}
	return line.Printable(r.Action() + " (" + r.Reason + ")")
}

// Beginning writes what a new rollout does, and when.
func Beginning(w io.Writer, r *report.Report, title string) {
	fmt.Fprintf(w, "%s: %s on %s of group %s.\n", title, actionText(&r.Rollout), countMachines(r.Machines), line.Printable(r.Group))
	begins := "now"
	if r.Begins.After(r.Now) {
		begins = fromNow(r.Begins, r.Now) + ","
	}
	fmt.Fprintf(w, "It begins %s and expires %s.\n", begins, human.Time(r.Expires.Local()))
	if r.IsLarge() {
		fmt.Fprintln(w, "To spare the store, its machines join the queue one after another. The later ones notice it within a minute.")
	}
	printBinding(w, r)
	for _, warning := range r.Warnings {
		fmt.Fprintf(w, "Warning: %s\n", line.Printable(warning))
	}
}

// Start writes what to expect of a new rollout.
func Start(w io.Writer, r *report.Report, dryRun bool) {
	if dryRun {
		Beginning(w, r, "Would start a rollout")
	} else {
		Beginning(w, r, "Started rollout "+r.ID)
	}
	printExpectedEnd(w, r)
	if r.State.IsOutcome() {
		fmt.Fprintln(w, "No machine can start until an operator acts.")
	}
	if dryRun {
		printTargets(w, r.Targets)
	}
	printProblems(w, r.Problems, false)
	printLeftOut(w, r, dryRun)
	if !dryRun {
		fmt.Fprintf(w, "\nTo follow it, run: locksmithctl rollout wait %s\n", input.ShellWord(r.ID))
	}
}

// Report writes the status of a rollout. With all, it lists every machine and every problem.
func Report(w io.Writer, r *report.Report, all, withBar bool) {
	fmt.Fprintf(w, "Rollout %s of group %s: %s, started by %s at %s\n", r.ID, line.Printable(r.Group), actionText(&r.Rollout),
		Cell(r.By), human.Time(r.Started.Local()))
	printProgress(w, r, withBar)
	if all {
		printTargets(w, r.Targets)
	} else {
		printActive(w, r)
	}
	printProblems(w, r.Problems, all)
	if len(r.Unhealthy) > 0 && !r.State.IsOutcome() { // otherwise the problems say it
		printCountedAsDown(w, r.Group, r.Unhealthy)
	}
	printUpdates(w, r, all)
	if len(r.Notes) > 0 {
		fmt.Fprintln(w)
		Notes(w, r.Notes)
	}
	printKernels(w, r, all)
	printLeftOut(w, r, all)
}

// printProgress writes the state of a rollout, and the time that matters in it.
func printProgress(w io.Writer, r *report.Report, withBar bool) {
	if withBar {
		fmt.Fprint(w, bar(r.Counts, r.Machines), " ")
	}
	fmt.Fprintf(w, "%s: %s\n", strings.ToUpper(string(r.State)), r.Summary)
	switch r.State {
	case report.Scheduled:
		fmt.Fprintf(w, "It begins %s.\n", fromNow(r.Begins, r.Now))
	case report.Paused:
		fmt.Fprintf(w, "It is %s\nTo continue, run: locksmithctl rollout resume %s\n", line.Printable(report.Decided("paused", r.Paused)), input.ShellWord(r.ID))
	case report.Failed, report.Stuck:
		fmt.Fprintf(w, "No machine can continue while the problems below last. The rollout stays open until %s.\n",
			human.Time(r.Expires.Local()))
		fmt.Fprintf(w, "To end it, run: locksmithctl rollout cancel %s\n", input.ShellWord(r.ID))
	case report.Done:
		fmt.Fprintf(w, "It took %s.\n", human.Age(r.Ended.Sub(r.Begins)))
	case report.Canceled:
		if r.Canceled != nil {
			fmt.Fprintf(w, "It was %s\n", line.Printable(report.Decided("cancelled", r.Canceled)))
		} else {
			fmt.Fprintf(w, "It has ended: %s.\n", r.Rollout.Ended(r.Now))
		}
	case report.Expired:
		fmt.Fprintf(w, "It expired %s.\n", human.Time(r.Expires.Local()))
	}
	printBinding(w, r)
	printExpectedEnd(w, r)
}

// printBinding says that a scheduled or paused rollout holds back the other reboots of its machines. If it still does so after it has
// expired, that is among its problems, and is printed there.
func printBinding(w io.Writer, r *report.Report) {
	if r.Binds.Code == reason.RolloutScheduled {
		fmt.Fprintln(w, "Until it begins, its machines do not reboot for their own updates either.")
	}
	if r.Binds.Code == reason.RolloutPaused {
		fmt.Fprintln(w, "While it is paused, its machines do not reboot for their own updates either.")
	}
}

// bar returns a progress bar: # for done or skipped, ! for failed or stuck, > for in progress. The last two are rounded up, so that
// even one such machine shows.
func bar(c report.Counts, total int) string {
	cells := func(n int) int { return (n*barWidth + total - 1) / max(total, 1) }
	rest := strings.Repeat("!", cells(c.Failed+c.Stuck)) + strings.Repeat(">", cells(c.Active))
	rest = rest[:min(len(rest), barWidth)]
	done := min((c.Done+c.Skipped)*barWidth/max(total, 1), barWidth-len(rest))
	return "[" + strings.Repeat("#", done) + rest + strings.Repeat("-", barWidth-done-len(rest)) + "]"
}

func printExpectedEnd(w io.Writer, r *report.Report) {
	switch {
	case r.State != report.Running && r.State != report.Scheduled:
	case r.ExpectedEnd.IsZero():
		fmt.Fprintln(w, "Expected end: unknown until a machine is back.")
	case r.ExpectedEnd.Add(-r.Usual).After(r.Expires):
		fmt.Fprintf(w, "Expected end: %s. But the rollout expires before that, %s.\n",
			fromNow(r.ExpectedEnd, r.Now), human.Time(r.Expires.Local()))
	case len(r.Unforeseen) > 0:
		fmt.Fprintf(w, "Expected end: unknown, because of %s. At the earliest %s.\n", Few(r.Unforeseen), fromNow(r.ExpectedEnd, r.Now))
	case len(r.Problems) > 0:
		fmt.Fprintf(w, "Expected end: %s, for the machines that can continue.\n", fromNow(r.ExpectedEnd, r.Now))
	default:
		fmt.Fprintf(w, "Expected end: %s.\n", fromNow(r.ExpectedEnd, r.Now))
	}
}

// printActive writes which machines act now or, if none does, what the first of the others waits for.
func printActive(w io.Writer, r *report.Report) {
	var active []string
	var checked, next *report.Machine // the first machine whose checks give a reason, and the first that waits
	for i := range r.Targets {
		switch m := &r.Targets[i]; {
		case m.Stuck: // the problems tell of it
		case m.State == rollout.Waiting:
			next = cmp.Or(next, m)
		case m.IsActive():
			active = append(active, fmt.Sprintf("%s (%s)", m.Name, m.State))
			if m.State == rollout.Checking && m.Why != "" {
				checked = cmp.Or(checked, m)
			}
		}
	}

	switch {
	case len(active) > 0:
		fmt.Fprintf(w, "In progress: %s\n", Few(active))
		if checked != nil {
			fmt.Fprintf(w, "%s is being checked: %s\n", line.Printable(checked.Name), line.Printable(checked.Why))
		}
	case r.State.IsOver(), r.State == report.Scheduled, r.State == report.Paused: // the state says why machines wait
	case next != nil && next.Why != "":
		fmt.Fprintf(w, "%s waits: %s\n", line.Printable(next.Name), line.Printable(next.Why))
	}
}

func printTargets(w io.Writer, machines []report.Machine) {
	fmt.Fprintln(w, "\nMACHINE\tZONE\tSTAGE\tSTATE\tKERNEL\tTIME\tWHY")
	for _, m := range machines {
		state, at := string(m.State), "-"
		if m.Stuck {
			state += ", stuck"
		}
		if len(m.Steps) > 0 {
			at = timeCell(m.Steps[len(m.Steps)-1].At)
		} else if !m.Expected.IsZero() {
			at = "about " + human.Time(m.Expected.Local())
		}
		fmt.Fprintf(w, "%s\t%s\t%d\t%s\t%s\t%s\t%s\n", Cell(m.Name), Cell(m.Zone), m.Stage, Cell(state), Cell(m.Kernel), at, Cell(m.Why))
	}
}

// printProblems writes who needs a person, why, and what helps. Machines that refuse for one reason share an entry.
func printProblems(w io.Writer, problems []report.Problem, all bool) {
	refusing := map[string][]string{} // by reason
	problems = slices.DeleteFunc(slices.Clone(problems), func(p report.Problem) bool {
		if p.Kind != report.KindRefused || all {
			return false
		}
		refusing[p.Why] = append(refusing[p.Why], p.Name())
		return len(refusing[p.Why]) > 1
	})
	for i, p := range problems {
		if i == maxProblemsShown && !all {
			fmt.Fprintf(w, "\nand %d more: see locksmithctl rollout status --all\n", len(problems)-i)
			return
		}
		who := cmp.Or(Few(refusing[p.Why]), p.Name(), "The group")
		fmt.Fprintf(w, "\n%s: %s: %s\n", line.Printable(who), strings.ToUpper(string(p.Kind)), line.Printable(p.Why))
		for _, a := range p.Advice {
			fmt.Fprintf(w, "  %-22s %s\n", a.When+":", a.Command)
		}
	}
}

// listNames returns all names, or the first few.
func listNames(names []string, all bool) string {
	if all || len(names) <= maxNamesInLine {
		return line.Printable(strings.Join(names, ", "))
	}
	return Few(names)
}

// printKernels writes which machines run which kernel. Without all, it shortens the list of the first kernel, the most common one.
func printKernels(w io.Writer, r *report.Report, all bool) {
	for i, k := range r.Kernels {
		if i == 0 {
			fmt.Fprintln(w, "\nKernels:")
		}
		fmt.Fprintf(w, "  %s on %s: %s\n", line.Printable(cmp.Or(k.Kernel, "unknown")), countMachines(len(k.Machines)), listNames(k.Machines, all || i > 0))
	}
}

func printLeftOut(w io.Writer, r *report.Report, all bool) {
	for i, l := range r.LeftOut {
		if i == 0 {
			fmt.Fprintln(w, "\nLeft out:")
		}
		fmt.Fprintf(w, "  %s: %s\n", listNames(l.Machines, all), line.Printable(l.Why))
	}
}

// Rollouts lists the rollouts of a group or, with "", of all.
func Rollouts(w io.Writer, group string, rollouts []report.Brief) {
	switch {
	case len(rollouts) > 0:
		fmt.Fprintln(w, "ID\tGROUP\tBEGINS\tSTATE\tMACHINES\tWHAT")
	case group == "":
		fmt.Fprintln(w, "There is no rollout.")
	default:
		fmt.Fprintf(w, "Group %s has no rollout.\n", group)
	}
	for _, r := range rollouts {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n",
			r.ID, Cell(r.Group), human.Time(r.Begins.Local()), r.State, r.Summary, actionText(&r.Rollout))
	}
}
