package fence

import (
	"slices"
	"sync"
)

// Guard keeps the marks of one resource in memory. It is for a resource that lives as long as this process. A resource
// that is stored elsewhere must store its mark too. A Guard is safe for concurrent use. It grows only by
// a token for each AdvanceIf in progress.
type Guard struct {
	scope Scope
	slots map[string]*guarded // never changes after NewGuard
}

type guarded struct {
	running sync.Mutex // held while f of Do runs; guards mark and pending
	mark    Mark
	pending []Token // of the calls of AdvanceIf in progress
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

// Advance raises the mark to t. When it returns nil, tokens that t superseded are refused, and the functions that they
// had passed to Do have returned. A holder calls it before it first reads what it will write. The errors are those of
// Mark.Admit.
func (g *Guard) Advance(t Token) error { return g.Do(t, func() error { return nil }) }

// AdvanceIf is Advance for the token of a request whose sender may turn out to have no right to send it. It calls serve,
// unless it returns the error of Mark.Admit. While serve runs, tokens that t superseded are refused, so serve may read
// what the holder will write. The mark stays raised unless serve returns false. serve may use the guard.
func (g *Guard) AdvanceIf(t Token, serve func() (keep bool)) error {
	var raised *guarded // nil if the mark is at t already
	err := g.admit(t, func(slot *guarded) error {
		if slot.mark.with(t) != slot.mark {
			raised, slot.pending = slot, append(slot.pending, t)
		}
		return nil
	})
	if err != nil {
		return err
	}
	keep := true // if serve panics, it may have answered
	if raised != nil {
		defer func() { raised.settle(t, keep) }()
	}
	keep = serve()
	return nil
}

// settle ends an AdvanceIf.
func (s *guarded) settle(t Token, keep bool) {
	s.running.Lock()
	defer s.running.Unlock()
	at := slices.Index(s.pending, t)
	s.pending = slices.Delete(s.pending, at, at+1)
	if keep {
		s.mark = s.mark.with(t)
	}
}

// Check returns the error that Mark.Admit would return for t, and does not raise the mark. The result may be outdated
// when Check returns: use it to refuse early, and Do to write.
func (g *Guard) Check(t Token) error {
	return g.admit(t, func(*guarded) error { return nil })
}

// Do raises the mark to t and runs f, or returns the error of Mark.Admit. Only one f runs at a time for a slot, and
// every other call for that slot waits for it, so f must not use the guard for that slot. A holder of several slots
// nests its calls, in ascending order. The mark stays raised if f fails.
func (g *Guard) Do(t Token, f func() error) error {
	return g.admit(t, func(slot *guarded) error {
		slot.mark = slot.mark.with(t)
		return f()
	})
}

// admit calls f if t passes its slot's mark and pending tokens, and keeps other calls for the slot out meanwhile.
func (g *Guard) admit(t Token, f func(*guarded) error) error {
	if err := g.scope.Covers(t); err != nil {
		return err
	}
	slot := g.slots[t.f.Slot]
	slot.running.Lock()
	defer slot.running.Unlock()
	mark := slot.mark
	for _, pending := range slot.pending {
		mark = mark.with(pending)
	}
	if _, err := mark.Admit(t); err != nil {
		return err
	}
	return f(slot)
}
