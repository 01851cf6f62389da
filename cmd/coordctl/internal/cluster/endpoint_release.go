package cluster

import (
	"cmp"
	"slices"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/proto/coordv1"
)

// coorddRelease is what a machine runs. A zero field is unknown.
type coorddRelease struct {
	Version      string `json:"version"`
	Format       uint32 `json:"format"`
	ActiveFormat uint32 `json:"activeFormat"`
}

// releaseReport is a message in which a member or an observer describes itself.
type releaseReport interface {
	GetVersion() string
	GetFormat() uint32
	GetActiveFormat() uint32
}

// releaseOf returns nil if the report says nothing about the release.
func releaseOf(report releaseReport) *coorddRelease {
	if report.GetFormat() == 0 {
		return nil
	}
	return &coorddRelease{report.GetVersion(), report.GetFormat(), report.GetActiveFormat()}
}

// showReleases adds a table of the releases to that of the statuses, unless all servers are etcd. Earlier releases describe
// themselves only in the view.
func showReleases(r cli.Request, statuses []endpointStatus, view *coordv1.ObserveMembersResponse) error {
	isCoordd := view != nil || slices.ContainsFunc(statuses, func(e endpointStatus) bool { return e.Coordd != nil })
	if r.Format != "table" || !isCoordd {
		return nil
	}
	inView := map[uint64]*coorddRelease{}
	for _, o := range view.GetObservers() {
		inView[o.GetId()] = releaseOf(o)
	}
	for _, m := range view.GetMembers() {
		inView[m.GetId()] = releaseOf(m.GetState())
	}
	return r.Print(output.Result{Text: func(t *output.Text) {
		t.Table("endpoint", "coordd release", "known format", "active format")
		for _, e := range statuses {
			runs := cmp.Or(e.Coordd, inView[e.id()], &coorddRelease{})
			t.Row(e.Endpoint, orUnknown(runs.Version), orUnknown(runs.Format), orUnknown(runs.ActiveFormat))
		}
	}})
}

func orUnknown[T comparable](value T) any {
	var zero T
	if value == zero {
		return "unknown"
	}
	return value
}
