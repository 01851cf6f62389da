// Package standbytest has a fake of the process of lock-leader@.service.
package standbytest

import (
	"cmp"
	"context"
	"os"
	"sync"
	"testing"

	"github.com/coordd/coordd/locksmith/internal/service/standby"
)

// State is what a fake candidate answers, and what it was asked.
type State struct {
	standby.Status
	Refusal string // of withdrawals only, as when another candidate is quicker
	Err     error  // of withdrawals

	Open      int // withdrawals that have not ended
	Lingering int // withdrawals that were closed without a resume; they never end

	Purpose standby.Purpose // of the first withdrawal

	TakeOvers   int
	TakeOverErr error // without one, the candidate leads afterwards
}

// IsWithdrawn reports whether the machine is out of the election.
func (s State) IsWithdrawn() bool { return s.Open+s.Lingering > 0 }

// Candidate answers for one unit.
type Candidate struct {
	Stop func() // ends it, and removes its socket

	mu    sync.Mutex
	state State
}

// NewDir returns an empty directory whose path is short enough for sockets.
func NewDir(t testing.TB) standby.Dir {
	dir, err := os.MkdirTemp("", "standby") //nolint:usetesting // the name of a test is too long
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return standby.Dir(dir)
}

// Start serves a candidate until Stop or the end of the test.
func Start(t testing.TB, dir standby.Dir, unit string, status standby.Status) *Candidate {
	t.Helper()
	if err := os.MkdirAll(dir.Of(unit), 0o755); err != nil {
		t.Fatal(err)
	}
	l, err := dir.Listen(unit)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var serving sync.WaitGroup
	c := &Candidate{state: State{Status: status}, Stop: func() { cancel(); serving.Wait() }}
	serving.Go(func() { standby.Serve(ctx, l, c) })
	t.Cleanup(c.Stop)
	return c
}

// Set changes the state.
func (c *Candidate) Set(change func(*State)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change(&c.state)
}

// Get returns the state.
func (c *Candidate) Get() (s State) {
	c.Set(func(now *State) { s = *now })
	return s
}

// Status implements [standby.Candidate].
func (c *Candidate) Status(context.Context) standby.Status {
	s := c.Get()
	if s.IsWithdrawn() && !s.IsSole {
		s.State = standby.Withdrawn
	}
	return s.Status
}

// Withdraw implements [standby.Candidate].
func (c *Candidate) Withdraw(ctx context.Context, purpose standby.Purpose) (standby.Status, func(atOnce bool), error) {
	s := c.Get()
	if s.Refusal != "" {
		s.Needed = s.Refusal
	}
	if s.Needed != "" || s.Err != nil {
		return s.Status, nil, s.Err
	}
	c.Set(func(s *State) {
		s.Open++
		s.Purpose = cmp.Or(s.Purpose, purpose)
	})
	return c.Status(ctx), c.end, nil
}

// TakeOver implements [standby.Candidate].
func (c *Candidate) TakeOver(context.Context) (err error) {
	c.Set(func(s *State) {
		s.TakeOvers++
		err = s.TakeOverErr
		if err == nil {
			s.State = standby.Leading
		}
	})
	return err
}

func (c *Candidate) end(atOnce bool) {
	c.Set(func(s *State) {
		s.Open--
		if !atOnce {
			s.Lingering++
		}
	})
}
