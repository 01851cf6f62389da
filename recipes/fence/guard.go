package fence

import (
	"context"
	"errors"
	"sync"
)

// ErrTryAgain is the error for a token that may be valid, but could not be admitted now.
var ErrTryAgain = errors.New("fence: try again")

// Confirm returns nil if a token may raise the mark of a guard. recipes.Confirm makes one that asks the store whether the
// token is of a current holder. Another kind raises a stored mark: see [NewConfirmedGuard].
type Confirm func(context.Context, Token) error

// Guard keeps the marks of one resource in memory. By itself, it protects only data that lives in this process. A resource
// that is stored elsewhere must store its mark too: see [NewConfirmedGuard]. A Guard is safe for concurrent use. It grows
// only by a token for each Request in progress.
type Guard struct {
	scope   Scope
	slots   map[string]*guarded // never changes after NewGuard
	confirm *Confirm            // nil: tokens are believed
}

type guarded struct {
	running sync.Mutex // held while f of Do runs; taken before mu

	mu       sync.Mutex // guards the rest
	mark     Mark
	requests map[*Request]struct{} // those that began above the mark
}

// raises reports whether an admitted token changes the mark.
func (s *guarded) raises(t Token) bool { return s.mark.with(t) != s.mark }

// NewGuard makes a guard of a resource, named as in Fields.Resource, and of its slots. Without slots, it admits tokens
// whose slot is "".
//
// Use it only for data that lives in one process. In front of a database, a new holder's read would raise the mark of one
// replica only, and the former holder could still write through another one. Use [NewConfirmedGuard] there.
func NewGuard(resource string, slots ...string) *Guard {
	g := &Guard{scope: NewScope(resource, slots...), slots: map[string]*guarded{}}
	for _, slot := range g.scope.Slots() {
		g.slots[slot] = &guarded{requests: map[*Request]struct{}{}}
	}
	return g
}

// NewConfirmedGuard makes a guard that calls confirm before it raises a mark, and refuses the token with confirm's
// error. So a made-up token locks nobody out. Each new holder costs one call, during which the guard serves the others.
//
// A service that keeps its data in a database or a file must raise the stored mark in confirm, with the Advance method
// of fencesql or fencefile, and make every write inside their Do. Any number of replicas can then serve the data. The
// middleware sends confirm's error to the caller, so confirm should log a database error and return ErrTryAgain instead.
// Package fencehttp has an example.
func NewConfirmedGuard(confirm Confirm, resource string, slots ...string) *Guard {
	g := NewGuard(resource, slots...)
	g.confirm = &confirm
	return g
}

// Advance raises the mark to t. When it returns nil, tokens that t superseded are refused, and the functions that they
// had passed to Do have returned. A holder calls it before it first reads what it will write. The errors are those of Do.
func (g *Guard) Advance(t Token) error { return g.Do(t, func() error { return nil }) }

// Check returns the error that Mark.Admit would return for t, and does not raise the mark. The result may be outdated
// when Check returns: use it to refuse early, and Do to write.
func (g *Guard) Check(t Token) error {
	return g.admit(t, func(*guarded) error { return nil }, nil)
}

// Do raises the mark to t and runs f, or returns the error of Mark.Admit, of Confirm or of Request.Accept. Only one f
// runs at a time for a slot, and every other call for that slot waits for it, so f must not use the guard for that slot.
// A holder of several slots nests its calls, in ascending order. The mark stays raised if f fails.
func (g *Guard) Do(t Token, f func() error) error {
	if err := g.confirmIfHigher(context.Background(), t); err != nil {
		return err
	}
	return g.admit(t, func(slot *guarded) error {
		slot.mark = slot.mark.with(t)
		return slot.beforeWrite(t)
	}, f)
}

// confirmIfHigher has t confirmed if the guard wants that, and t would raise the mark. Marks never fall, so a token that
// does not raise the mark now never will.
func (g *Guard) confirmIfHigher(ctx context.Context, t Token) error {
	if g.confirm == nil {
		return nil
	}
	var higher bool
	err := g.admit(t, func(slot *guarded) error {
		higher = slot.raises(t)
		return nil
	}, nil)
	if err != nil || !higher {
		return err
	}
	return (*g.confirm)(ctx, t)
}

// admit calls update if t passes its slot's mark, and then write unless that is nil. It keeps other calls of admit for the
// slot out meanwhile.
func (g *Guard) admit(t Token, update func(*guarded) error, write func() error) error {
	if err := g.scope.Covers(t); err != nil {
		return err
	}
	slot := g.slots[t.f.Slot]
	slot.running.Lock()
	defer slot.running.Unlock()
	if err := slot.admit(t, update); err != nil || write == nil {
		return err
	}
	return write()
}

func (s *guarded) admit(t Token, update func(*guarded) error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, err := s.mark.Admit(t); err != nil {
		return err
	}
	return update(s)
}
