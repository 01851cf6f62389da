// Package render writes plans, rollouts and policies as text for operators. Cells of tables end with tabs, which the caller's writer
// aligns.
//
// A plan (package plan) says what each machine of a group does next, and a report (package report) how far a rollout is. A slot is a
// machine's permission to go down. Names and reasons come from the store, so they pass through [line.Printable] or [Cell] before they
// reach a terminal.
package render

import (
	"cmp"
	"fmt"
	"io"
	"time"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes/human"
)

const maxNamesInCell = 20 // few, because the widest cell sets the width of its column

// Cell returns the text of a table cell, "-" if it is empty.
func Cell(s string) string { return line.Printable(cmp.Or(s, "-")) }

// timeCell returns a local time for a table. It has no zone, because scripts count the words of a row.
func timeCell(t time.Time) string { return t.Local().Format(time.DateTime) }

func age(since time.Time) string {
	if since.IsZero() {
		return "-"
	}
	return human.Age(time.Since(since))
}

// Few returns the first few names, for one line.
func Few(names []string) string { return line.Printable(line.Few(names, ", ", maxNamesInLine)) }

// Notes writes each note on a line.
func Notes(w io.Writer, notes []string) {
	for _, note := range notes {
		fmt.Fprintln(w, line.Printable(note))
	}
}
