// Package export converts internal values to the types that package recipes declares, for the packages above it.
package export

import (
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/internal/jobrecord"
	"github.com/coordd/coordd/recipes/internal/places"
)

// Places converts places.
func Places(found []places.Place) []recipes.Place {
	converted := make([]recipes.Place, len(found))
	for i, p := range found {
		converted[i] = recipes.Place{
			Key: p.Key, Revision: p.Revision, Lease: p.Lease, State: recipes.State(p.State), Shared: p.Shared,
			Holder: recipes.Holder(p.Holder), Value: p.Value, AskedBy: (*recipes.Holder)(p.AskedBy), BlockedBy: p.BlockedBy,
		}
	}
	return converted
}

// Run converts the run of a job.
func Run(r jobrecord.Run) recipes.JobRun {
	return recipes.JobRun{Due: r.Due, Host: r.Host, Start: r.Start, End: r.End, Result: recipes.RunResult(r.Result), ExitCode: r.ExitCode, Manual: r.Manual}
}
