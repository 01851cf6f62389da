package machine

import "slices"

// Index has one value for each machine, and finds it with [Identity.Is]. Make it like a map.
type Index[V any] map[string][]indexed[V] // by ID

type indexed[V any] struct {
	machine Identity
	value   V
}

// find returns the position of a machine among those with its ID, or -1. Of several, it prefers the one with the very same name.
func (x Index[V]) find(m Identity) int {
	if i := x.findExactly(m); i >= 0 {
		return i
	}
	return slices.IndexFunc(x[m.ID], func(e indexed[V]) bool { return e.machine.Is(m) })
}

func (x Index[V]) findExactly(m Identity) int {
	return slices.IndexFunc(x[m.ID], func(e indexed[V]) bool { return e.machine.Hostname == m.Hostname && e.machine.Is(m) })
}

// Get returns the value of a machine, or the zero value.
func (x Index[V]) Get(m Identity) (value V) {
	if i := x.find(m); i >= 0 {
		return x[m.ID][i].value
	}
	return value
}

// Set sets the value of a machine under its present name.
func (x Index[V]) Set(m Identity, value V) {
	if i := x.findExactly(m); i >= 0 {
		x[m.ID][i].value = value
		return
	}
	x[m.ID] = append(x[m.ID], indexed[V]{m, value})
}

// DeleteFunc deletes the machines for whose values del returns true.
func (x Index[V]) DeleteFunc(del func(V) bool) {
	for id, all := range x {
		x[id] = slices.DeleteFunc(all, func(e indexed[V]) bool { return del(e.value) })
		if len(x[id]) == 0 {
			delete(x, id)
		}
	}
}
