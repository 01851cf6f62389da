package locks

import (
	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/recipes"
)

// asksForEtcdLayout reports whether the user has given --etcd-layout. For lock and elect, true is also the default.
func asksForEtcdLayout(r cli.Request) bool {
	return r.Changed("etcd-layout") && r.Cmd.Flag("etcd-layout").Value.String() == "true"
}

// fallbackLayout returns the layout for a user who may not use both. etcd's alone does not exclude coordctl run and
// coordd's libraries, so only a user who asks for it gets it.
func fallbackLayout(r cli.Request) recipes.Layout {
	if asksForEtcdLayout(r) {
		return recipes.LayoutEtcd
	}
	return recipes.LayoutOwn
}

// acquireInPermittedLayout acquires a lock or a leadership. It warns if that excludes only the holders in etcd's layout.
func acquireInPermittedLayout[T any](r cli.Request, name string, acquire func(recipes.Layout) (T, error)) (T, error) {
	return recipes.InPermittedLayout(func(layout recipes.Layout) (T, error) {
		held, err := acquire(layout)
		if err == nil && layout == recipes.LayoutEtcd {
			r.Notef("Warning: this does not exclude coordctl run and coordd's libraries: the user has no permission for %q below /coordd/; %s",
				name, cli.LockGrantAdvice(r.Username, name))
		}
		return held, err
	}, fallbackLayout(r))
}
