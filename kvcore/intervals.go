package kvcore

import "math/rand/v2"

// unbounded is the range end that means no upper bound, as in the API.
const unbounded = "\x00"

// interval is the root of a set of half-open key ranges; nil is the empty set. It finds the
// ranges that contain a key in logarithmic time. It is a treap ordered by start, where each
// node knows the largest end in its subtree (Cormen et al., "Interval trees"). IDs
// distinguish ranges with one start.
type interval[T any] struct {
	start, end  string
	id          uint64
	value       T
	priority    uint64
	reach       string // the largest end of the subtree
	unbounded   bool   // some range in the subtree has no upper bound
	left, right *interval[T]
}

// with adds a range, and returns the new root.
func (n *interval[T]) with(start, end string, id uint64, value T) *interval[T] {
	added := &interval[T]{start: start, end: end, id: id, value: value, priority: rand.Uint64()}
	added.update()
	left, right := n.split(start, id)
	return join(join(left, added), right)
}

func (n *interval[T]) update() {
	n.reach, n.unbounded = n.end, n.end == unbounded
	for _, child := range [...]*interval[T]{n.left, n.right} {
		if child != nil {
			n.reach = max(n.reach, child.reach)
			n.unbounded = n.unbounded || child.unbounded
		}
	}
}

// split divides the subtree into the ranges before the given one and the rest.
func (n *interval[T]) split(start string, id uint64) (left, right *interval[T]) {
	if n == nil {
		return nil, nil
	}
	if n.start < start || n.start == start && n.id < id {
		n.right, right = n.right.split(start, id)
		n.update()
		return n, right
	}
	left, n.left = n.left.split(start, id)
	n.update()
	return left, n
}

// join merges two trees. All ranges in a must be before those in b.
func join[T any](a, b *interval[T]) *interval[T] {
	switch {
	case a == nil:
		return b
	case b == nil:
		return a
	case a.priority > b.priority:
		a.right = join(a.right, b)
		a.update()
		return a
	default:
		b.left = join(a, b.left)
		b.update()
		return b
	}
}

// without removes a range, and returns the new root.
func (n *interval[T]) without(start string, id uint64) *interval[T] {
	left, rest := n.split(start, id)
	_, right := rest.split(start, id+1)
	return join(left, right)
}

// each calls f for each range.
func (n *interval[T]) each(f func(T)) {
	if n != nil {
		n.left.each(f)
		f(n.value)
		n.right.each(f)
	}
}

// stab calls f for each range that contains the key.
func (n *interval[T]) stab(key []byte, f func(T)) {
	if n == nil || !n.unbounded && n.reach <= string(key) {
		return
	}
	n.left.stab(key, f)
	if n.start > string(key) {
		return
	}
	if n.end == unbounded || string(key) < n.end {
		f(n.value)
	}
	n.right.stab(key, f)
}
