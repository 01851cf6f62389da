package main

import (
	"errors"
	"fmt"
	"slices"

	"github.com/coordd/coordd/e2e/holders"
	"github.com/coordd/coordd/e2e/trial"
	"github.com/coordd/coordd/recipes"
)

// overtaking is a holder that is cut off for longer than its lease lasts, just before a write, while the next holder
// works. The holder never looks whether it still has the lock, like a process that was stopped meanwhile.
type overtaking struct {
	unchecked bool // the resource does not check tokens
	advance   bool // holders raise the mark before they read
	early     bool // the old holder writes before the new one, not after
}

// run returns how many numbers lost an update.
func (o overtaking) run(t *trial.T, s *stage, name string, n int, ttlSeconds int64) outcome {
	resource := holders.NewResource()
	lock := func(endpoints []string, ttlSeconds int64) []*holder {
		session, team := newSession(t, newClient(t, endpoints), ttlSeconds), make([]*holder, n)
		each(t, n, func(t *trial.T, i int) {
			lock := fmt.Sprintf("%s.%d", name, i)
			hold, err := recipes.NewMutex(session, lock, nil).Lock(t)
			team[i] = newHolder(t, resource, lock, hold, inTime(err))
			team[i].unchecked = o.unchecked
			team[i].prepare(t, o.advance)
		})
		return team
	}
	through, cut := s.link(t)
	old := lock(through, ttlSeconds)
	for _, h := range old {
		t.Check(inTime(h.Valid()))
	}
	cut()
	next := lock(s.store.Endpoints(), steadyTTLSeconds) // returns when the lease of the old holders has expired
	writeAll := func(team []*holder) (refused bool) {
		for _, h := range team {
			refused = h.write(t) || refused
		}
		return refused
	}
	if o.early {
		writeAll(old)
	}
	if writeAll(next) {
		t.Check(errors.New("the resource refused a current holder"))
	}
	if !o.early {
		writeAll(old)
	}
	if slices.ContainsFunc(old, func(h *holder) bool { return h.Valid() == nil }) {
		t.Check(errors.New("a holder that has lost its lock is still valid"))
	}
	return outcome{violations: len(holders.LostUpdates(resource.Log()))}
}

// inTime marks the error of a session that has expired although nothing cut it off.
func inTime(err error) error {
	if errors.Is(err, recipes.ErrSessionExpired) || errors.Is(err, recipes.ErrLeaseGone) {
		return fmt.Errorf("%w: %w", errTooSlow, err)
	}
	return err
}
