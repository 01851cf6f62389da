package locks

import (
	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/recipes"
)

// fallbackLayouts returns the layouts for a user who may not use both. etcdLayout is the value of --etcd-layout. A user
// who gives that flag gets no other layout.
func fallbackLayouts(r cli.Request, etcdLayout bool) []recipes.Layout {
	switch {
	case !etcdLayout:
		return []recipes.Layout{recipes.LayoutOwn}
	case r.Changed("etcd-layout"):
		return []recipes.Layout{recipes.LayoutEtcd}
	}
	return []recipes.Layout{recipes.LayoutOwn, recipes.LayoutEtcd}
}

// acquireInPermittedLayout acquires a lock or a leadership. It warns if that excludes only the holders in etcd's layout.
func acquireInPermittedLayout[T any](r cli.Request, name string, etcdLayout bool, acquire func(recipes.Layout) (T, error)) (T, error) {
	return recipes.InPermittedLayout(func(layout recipes.Layout) (T, error) {
		held, err := acquire(layout)
		if err == nil && layout == recipes.LayoutEtcd {
			r.Notef("Warning: this does not exclude coordctl run and coordd's libraries: the user has no permission for %q below /coordd/; %s",
				name, cli.LockGrantAdvice(r.Username, name))
		}
		return held, err
	}, fallbackLayouts(r, etcdLayout)...)
}
