package main

import (
	"fmt"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/recipes"
)

// staleHolder is a holder that is cut off for longer than its lease lasts, just before a write, while the next holder
// works. The holder never looks whether it still has the lock, like a process that was stopped meanwhile.
type staleHolder struct {
	unfenced bool // holders write without a token
	advance  bool // holders raise the mark before they read
	early    bool // the old holder writes before the new one, not after
}

// run returns how many counters lost an update.
func (o staleHolder) run(t *experiment.T, s *stage, name string, n int, ttlSeconds int64) int {
	through, cut := s.link(t)
	counters, old, writeOld := make([]counter, n), make([]*recipes.Hold, n), make([]func() bool, n)
	session := newSession(t, through, ttlSeconds)
	t.Each(n, func(i int) {
		old[i] = must.Get(recipes.NewMutex(session, fmt.Sprint(name, ".", i), nil).Lock(t))
		writeOld[i] = o.read(t, &counters[i], old[i])
	})
	t.Each(n, func(i int) { t.Check(old[i].Valid()) })
	cut()
	session = newSession(t, s.store.Endpoints(), steadyTTLSeconds)
	t.Each(n, func(i int) {
		next := must.Get(recipes.NewMutex(session, fmt.Sprint(name, ".", i), nil).Lock(t)) // when the old lease has expired
		write := o.read(t, &counters[i], next)
		if o.early {
			writeOld[i]()
		}
		if !write() {
			t.Fatalf("the resource refused a current holder")
		}
		if !o.early {
			writeOld[i]()
		}
		if old[i].Valid() == nil {
			t.Fatalf("a holder that has lost its lock is still valid")
		}
	})
	return lostUpdates(counters)
}

// read reads a counter, and returns the function that writes the next number.
func (o staleHolder) read(t *experiment.T, c *counter, h *recipes.Hold) (write func() (admitted bool)) {
	reader, writer := h.Token(), h.Token()
	if !o.advance {
		reader = unfenced
	}
	if o.unfenced {
		writer = unfenced
	}
	value, admitted := c.read(reader)
	if !admitted {
		t.Fatalf("the resource refused a new holder")
	}
	return func() bool { return c.write(writer, value+1) }
}
