package recipes

import "testing"

// Waiters of the release 750879d take any deletion of the key ahead for a release, so no attempt may have the key of an
// earlier one.
func TestEachAttemptHasItsOwnKey(t *testing.T) {
	f := newFixture(t)
	lock, slots := f.mutex(f.session, "one"), f.semaphore(f.session, 1)
	attempts := map[string]bool{}
	for range 3 {
		for _, h := range []*Hold{f.lock(lock), f.mustHold(slots.Acquire(f.Context(), 1))} {
			if attempts[h.entry.attempt()] {
				t.Errorf("the attempt of %s was used before", h.Key())
			}
			attempts[h.entry.attempt()] = true
			f.unlock(h)
		}
	}
}
