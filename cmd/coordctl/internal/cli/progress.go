package cli

import (
	"github.com/cheggaaa/pb/v3"

	"github.com/coordd/coordd/cmd/internal/logging"
)

// ShowElapsed shows on a terminal how long an operation has been running, until stop. Elsewhere it shows nothing.
func (r Request) ShowElapsed(what string) (stop func()) {
	if !logging.IsTerminal(r.Stderr) {
		return func() {}
	}
	bar := pb.ProgressBarTemplate(`{{string . "what"}} … {{etime .}}`).New(0)
	bar.SetWriter(r.Stderr).Set("what", what).Set(pb.CleanOnFinish, true).Start()
	return func() { bar.Finish() }
}
