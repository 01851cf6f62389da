package locks

import (
	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
)

// nameBelow is a name that has keys below a prefix of recipes.
func nameBelow(prefix string) cli.Name {
	return cli.Name{Suggest: func(r cli.Request, _ string) (names []string, err error) {
		found, err := admin.List(r.Ctx, r.Client, prefix)
		for _, l := range found {
			names = append(names, l.Name)
		}
		return cli.Printable(names), err
	}}
}

// semaphoreName is the name of a semaphore, even of an idle one.
var semaphoreName = nameBelow(recipes.DefaultSemaphorePrefix)

// heldAs is a name that has holders or waiters of one kind, or of any kind for "".
func heldAs(kind string) cli.Name {
	return cli.Name{Suggest: func(r cli.Request, _ string) (names []string, err error) {
		found, err := queryOfKind(kind).list(r, nil)
		for _, l := range found.Listings {
			names = append(names, l.Name)
		}
		return cli.Printable(names), err
	}}
}

// heldAsKind is a name of the kind in --kind. It stays as it is typed, so that an operator reaches every holder.
var heldAsKind = cli.Name{Verbatim: true, Suggest: func(r cli.Request, typed string) ([]string, error) {
	return heldAs(r.Cmd.Flag("kind").Value.String()).Suggest(r, typed)
}}

var heldByRun = cli.Name{Suggest: func(r cli.Request, typed string) ([]string, error) {
	if r.Changed("slots") {
		return semaphoreName.Suggest(r, typed)
	}
	return heldAs("lock").Suggest(r, typed)
}}

var jobName = cli.Name{Suggest: func(r cli.Request, _ string) (names []string, err error) {
	jobs, err := recipes.ListJobs(r.Ctx, r.Client)
	for _, job := range jobs {
		names = append(names, job.Name)
	}
	return cli.Printable(names), err
}}
