package fence

import "sync"

// Guard keeps the marks of one resource in memory. It is for a resource that lives as long as this process. A resource
// that is stored elsewhere must store its mark too. A Guard is safe for concurrent use, and never grows.
type Guard struct {
	scope Scope
	slots map[string]*guarded // never changes after NewGuard
}

type guarded struct {
	running sync.Mutex // held while f of Do runs; guards mark
	mark    Mark
}

// NewGuard makes a guard of a resource, named as in Fields.Resource, and of its slots. Without slots, it admits tokens
// whose slot is "".
func NewGuard(resource string, slots ...string) *Guard {
	g := &Guard{scope: NewScope(resource, slots...), slots: map[string]*guarded{}}
	for _, slot := range g.scope.Slots() {
		g.slots[slot] = &guarded{}
	}
	return g
}

// Advance raises the mark to t. When it returns nil, tokens that t overtook are refused, and the functions that they
// had passed to Do have returned. A holder calls it before it first reads what it will write. The errors are those of
// Mark.Admit.
func (g *Guard) Advance(t Token) error { return g.Do(t, func() error { return nil }) }

// Check returns the error that Mark.Admit would return for t, and does not raise the mark. The result may be outdated
// when Check returns: use it to refuse early, and Do to write.
func (g *Guard) Check(t Token) error {
	return g.admit(t, func(*guarded, Mark) error { return nil })
}

// Do raises the mark to t and runs f, or returns the error of Mark.Admit. Only one f runs at a time for a slot, and
// every other call for that slot waits for it, so f must not use the guard for that slot. A holder of several slots
// nests its calls, in ascending order. The mark stays raised if f fails.
func (g *Guard) Do(t Token, f func() error) error {
	return g.admit(t, func(slot *guarded, mark Mark) error {
		slot.mark = mark
		return f()
	})
}

// admit calls f with the mark that t makes of its slot's, and keeps other calls for the slot out meanwhile.
func (g *Guard) admit(t Token, f func(*guarded, Mark) error) error {
	if err := g.scope.Covers(t); err != nil {
		return err
	}
	slot := g.slots[t.f.Slot]
	slot.running.Lock()
	defer slot.running.Unlock()
	mark, err := slot.mark.Admit(t)
	if err != nil {
		return err
	}
	return f(slot, mark)
}
