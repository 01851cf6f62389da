package recipes

import (
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// Layout says where a lock or an election has its keys.
type Layout int

// The layouts. The keys below /coordd/ are the lock. The key below <name>/ is a mirror that excludes etcd's tools.
const (
	LayoutBoth Layout = iota
	LayoutOwn         // only below /coordd/
	LayoutEtcd        // only below <name>/
)

// InPermittedLayout calls use with LayoutBoth. As long as the store denies the permission, it calls use again with the
// next fallback. It returns what the last call has returned.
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

// mirrorRule says when a lock has a second key, in the layout other than that of the key which its hold shows.
type mirrorRule int

const (
	mirrorNever       mirrorRule = iota
	mirrorIfPermitted            // if its user may read and write the keys below <name>/
	mirrorAlways                 // or else the acquisition fails
)

// mirrorRule returns the rule that the options ask for, or byDefault if they leave it open.
func (o *MutexOptions) mirrorRule(byDefault mirrorRule) mirrorRule {
	switch {
	case o.BothLayouts:
		return mirrorAlways
	case o.NoEtcdKey, o.EtcdLayout, o.Prefix != DefaultLockPrefix:
		return mirrorNever
	}
	return byDefault
}

// inItsLayout calls enter with the lock in the layout that its rule gives it. If the store refuses that layout and the
// rule allows another, it calls enter again. It returns what the last call has returned.
func (l *lock) inItsLayout(enter func(in *lock) error) error {
	switch {
	case l.mirrorRule != mirrorIfPermitted:
		return enter(l)
	case l.attempt != "": // after a wrong guess, the acquisition would have to begin again under another name
		return l.inPermittedLayout(func(layout Layout) error { return enter(l.in(layout)) })
	}
	return l.inLikelyLayout(enter)
}

// inPermittedLayout is InPermittedLayout with the fallback that the lock's rule allows.
func (l *lock) inPermittedLayout(use func(Layout) error) error {
	var fallbacks []Layout
	if l.mirrorRule == mirrorIfPermitted {
		fallbacks = []Layout{LayoutOwn}
	}
	_, err := InPermittedLayout(func(layout Layout) (struct{}, error) { return struct{}{}, use(layout) }, fallbacks...)
	return err
}

// in returns a copy of the lock, without its second key for LayoutOwn.
func (l *lock) in(layout Layout) *lock {
	copied := *l
	if layout == LayoutOwn {
		copied.mirrorPath, copied.outlivesMirror = "", false
	}
	return &copied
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

func (e *entry) dependsOnEtcdKey() bool { return e.inEtcdLayout() || e.needsMirror() }
