package render

import (
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/recipes/input"
)

// This file writes the table that the status of an update rollout has: what each machine has installed, and whether it has rebooted.

const maxUpdatesShown = 20

// printUpdates writes what the updates that have ended have changed. Unless all are wanted, it keeps the first ones, and those with
// packages that no canary has run.
func printUpdates(w io.Writer, r *report.Report, all bool) {
	updated := slices.DeleteFunc(slices.Clone(r.Targets), func(m report.Machine) bool {
		return m.Update.Result == "" || m.Update.Result == rollout.UpdateRuns
	})
	if len(updated) == 0 {
		return
	}
	fmt.Fprintln(w, "\nMACHINE\tPACKAGES\tKERNEL\tREBOOTED\tNOTE")
	hidden, untried := 0, 0
	for i, m := range updated {
		fits := i < maxUpdatesShown
		if m.Update.Untried.Count > 0 { // these have a quota of their own
			untried++
			fits = untried <= maxUpdatesShown
		}
		if !fits && !all {
			hidden++
			continue
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", Cell(m.Name), packagesText(&m.Update), Cell(kernelText(&m)),
			rebootedText(&m.Update), updateNote(&m.Update))
	}
	if hidden > 0 {
		fmt.Fprintf(w, "and %d more: see locksmithctl rollout status %s --all\n", hidden, input.ShellWord(r.ID))
	}
	if untried > 0 {
		fmt.Fprintf(w, "Warning: %s got a version of a package that no canary has run.\n", countMachines(untried))
	}
}

func packagesText(u *rollout.Update) string {
	if u.Packages == nil {
		return "unknown"
	}
	return strconv.Itoa(u.Packages.Count)
}

func kernelText(m *report.Machine) string {
	if m.Kernel == "" || m.KernelBefore == "" || m.Kernel == m.KernelBefore {
		return m.Kernel
	}
	return m.Kernel + ", was " + m.KernelBefore
}

func rebootedText(u *rollout.Update) string {
	switch {
	case u.Rebooted:
		return "yes"
	case u.Result == rollout.UpdateNeedsReboot:
		return "not yet"
	}
	return "no"
}

func updateNote(u *rollout.Update) string {
	switch {
	case u.Result == rollout.UpdateFailed:
		return "the update has failed"
	case u.Untried.Count > 0:
		return "no canary has run " + line.Printable(u.Untried.String())
	}
	return "-"
}
