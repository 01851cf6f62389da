package locks

import (
	"cmp"
	"strings"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/proto/reserved"
)

// needsName is for a command whose first argument names a lock or another recipe.
func needsName(r cli.Request) string { return lockAdvice(r, r.Arg(0)) }

// needsNameOrEtcdLayout is for lock and elect, which people may run with a role that was made for etcdctl.
func needsNameOrEtcdLayout(r cli.Request) string {
	if r.Changed("etcd-layout") {
		return needsName(r)
	}
	return needsName(r) + "; a user who may write the keys below " + r.Arg(0) + "/ can add --etcd-layout instead, " +
		"but that may not exclude coordctl run and coordd's libraries"
}

func needsSemaphore(r cli.Request) string { return semaphoreAdvice(r, r.Arg(0)) }

// needsViewer is for a command that shows holders.
func needsViewer(r cli.Request) string {
	grant := cli.GrantLine(r.CallerName(), "--role", reserved.RoleLockViewer)
	return "an administrator lets this user see all holders with " + grant
}

// needsJobs is for the list of all jobs, or the runs of one.
func needsJobs(r cli.Request) string {
	if len(r.Args) == 0 {
		return r.RoleAdvice(reserved.RoleLockViewer)
	}
	return needsName(r)
}

func (o *runOptions) needs(r cli.Request) string {
	if r.Changed("slots") {
		return semaphoreAdvice(r, o.lock)
	}
	return lockAdvice(r, o.lock)
}

func (q *contenderQuery) needsToShow(r cli.Request) string {
	switch {
	case r.Changed("prefix"): // no role of ours has those keys
		return cli.NeedsKeysOf("the command")(r)
	case q.kind == "queue": // a viewer may not read their items
		return lockAdvice(r, cmp.Or(r.Arg(0), "NAME"))
	}
	return needsViewer(r)
}

func (a *action) needs(r cli.Request) string {
	switch {
	case r.Changed("prefix"):
		return cli.NeedsKeysOf("the command")(r)
	case strings.HasPrefix(r.Arg(0), reserved.Recipes): // a key, not a name
		return lockAdvice(r, "NAME")
	}
	return needsName(r)
}

func lockAdvice(r cli.Request, name string) string {
	if asksForEtcdLayout(r) {
		return cli.EtcdLayoutGrantAdvice(r.CallerName(), name)
	}
	return cli.LockGrantAdvice(r.CallerName(), name)
}

func semaphoreAdvice(r cli.Request, name string) string {
	if name == reserved.StartSlotsName {
		return "this semaphore has locksmith's start slots, and needs --role reboots or --locks; choose another name for your own"
	}
	return lockAdvice(r, name)
}
