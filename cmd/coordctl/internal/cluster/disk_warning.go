package cluster

import (
	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/internal/health"
	"github.com/coordd/coordd/proto/coordv1"
)

// warnOfDisks names the members and observers that are short of disk space. The view may be nil.
func warnOfDisks(r cli.Request, view *coordv1.ObserveMembersResponse) {
	for _, p := range health.DiskProblems(view) {
		r.Notef("Warning: %s %s. %s", p.Summary, p.Cause, p.Remedy)
	}
}
