package main

import (
	"fmt"
	"io"

	"github.com/cheggaaa/pb/v3"

	"github.com/coordd/coordd/cmd/internal/logging"
)

// showElapsed shows on a terminal how long an operation has been running, until stop. Elsewhere it shows nothing.
func (r request) showElapsed(what string) (stop func()) {
	if !logging.IsTerminal(r.stderr) {
		return func() {}
	}
	bar := pb.ProgressBarTemplate(`{{string . "what"}} … {{etime .}}`).New(0)
	bar.SetWriter(r.stderr).Set("what", what).Set(pb.CleanOnFinish, true).Start()
	return func() { bar.Finish() }
}

// showProgress shows how much of a known amount of work is done: a bar on a terminal, elsewhere one line per tenth.
// Call step after each unit of work.
func showProgress(w io.Writer, total int, unit string) (step, finish func()) {
	if logging.IsTerminal(w) {
		bar := pb.New(total).SetWriter(w).Start()
		return func() { bar.Increment() }, func() { bar.Finish() }
	}
	done := 0
	return func() {
		done++
		if done*10/total > (done-1)*10/total {
			fmt.Fprintf(w, "%d of %d %s\n", done, total, unit)
		}
	}, func() {}
}
