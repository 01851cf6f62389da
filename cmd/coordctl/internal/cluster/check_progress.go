package cluster

import (
	"fmt"
	"io"

	"github.com/cheggaaa/pb/v3"

	"github.com/coordd/coordd/cmd/internal/logging"
)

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
