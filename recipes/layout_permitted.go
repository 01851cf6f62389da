package recipes

import (
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// Layout is for coordd's own programs; others set the options of a recipe. It says where a lock or an election has its keys.
type Layout int

// The layouts. The keys below /coordd/ are the lock. The key below <name>/ excludes etcd's tools.
const (
	LayoutBoth Layout = iota
	LayoutOwn         // only below /coordd/
	LayoutEtcd        // only below <name>/
)

// InPermittedLayout is for coordd's own programs. It calls use with LayoutBoth, and again with the next fallback as long as
// the store denies the permission. It returns what the last call has returned.
//
// A caller that ends in LayoutEtcd does not exclude the programs that use this package with its defaults.
func InPermittedLayout[T any](use func(Layout) (T, error), fallbacks ...Layout) (T, error) {
	result, err := use(LayoutBoth)
	for _, layout := range fallbacks {
		if !errors.Is(err, rpctypes.ErrPermissionDenied) {
			break
		}
		result, err = use(layout)
	}
	return result, err
}

// Mutex returns the options for this layout. In LayoutBoth, o.EtcdLayout still chooses the key that the hold shows.
func (l Layout) Mutex(o MutexOptions) *MutexOptions {
	o.BothLayouts, o.NoEtcdKey = l == LayoutBoth, l == LayoutOwn
	if !o.BothLayouts {
		o.EtcdLayout = l == LayoutEtcd
	}
	return &o
}

// Election returns the options of an election in this layout.
func (l Layout) Election() *ElectionOptions {
	return &ElectionOptions{BothLayouts: l == LayoutBoth, NoEtcdKey: l == LayoutOwn, EtcdLayout: l == LayoutEtcd}
}
