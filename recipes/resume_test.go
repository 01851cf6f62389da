package recipes

import (
	"errors"
	"testing"
)

// restart ends the session in this process and resumes it, as a restarted process would.
func (f *fixture) restart(s *Session) *Session {
	f.Helper()
	s.Detach()
	resumed, err := ResumeSession(f.Context(), f.client, s.Lease(), nil)
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { resumed.Close() })
	return resumed
}

// The others wait for each party to leave, also for a party whose program was restarted.
func TestRestartedPartyContinuesItsRound(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		ctx, other := f.Context(), f.double(f.session, 2)
		s := openSession(f.T, f.client, 60)
		enterLater(ctx, f.double(s, 2))
		f.awaitMembers(other, 1)

		s = f.restart(s) // before all parties are in
		mine := enterLater(ctx, f.double(s, 2))
		theirs := f.entered(enterLater(ctx, other))
		f.entered(mine)

		s = f.restart(s) // during the round
		again := f.entered(enterLater(ctx, f.double(s, 2)))
		if again.Generation() != theirs.Generation() {
			f.Fatalf("the restarted party is in round %d, the other one in %d", again.Generation(), theirs.Generation())
		}
		left := leave(ctx, again)
		if err := theirs.Leave(ctx); err != nil {
			f.Fatal(err)
		}
		if err := <-left; err != nil {
			f.Fatal(err)
		}

		next := enterLater(ctx, f.double(s, 2)) // the next round
		if round := f.entered(enterLater(ctx, other)); round.Generation() <= again.Generation() || f.entered(next).Generation() != round.Generation() {
			f.Errorf("the parties are not in the same new round: %d, after %d", round.Generation(), again.Generation())
		}
	})
}

// A restarted program continues a hold from the one value that it saved.
func TestSavedHoldIsResumed(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		ctx := f.Context()
		for what, take := range map[string]func(*Session) (*Hold, error){
			"lock":            func(s *Session) (*Hold, error) { return f.mutex(s, "one").Lock(ctx) },
			"writer":          func(s *Session) (*Hold, error) { return f.rw(s, "two").Lock(ctx) },
			"reader":          func(s *Session) (*Hold, error) { return f.rw(s, "three").RLock(ctx) },
			"semaphore":       func(s *Session) (*Hold, error) { return f.semaphore(s, 3).Acquire(ctx, 2) },
			"in both layouts": func(s *Session) (*Hold, error) { return f.inBoth(s, f.ownName(), false).Lock(ctx) },
			"etcd's layout": func(s *Session) (*Hold, error) {
				return NewMutex(s, f.options.Prefix+"/e", &MutexOptions{EtcdLayout: true}).Lock(ctx)
			},
		} {
			s := openSession(f.T, f.client, 60)
			before := f.mustHold(take(s))
			saved := before.Save()
			s.Detach()

			resumed, h, err := ResumeHold(ctx, f.client, saved, nil)
			if err != nil {
				f.Fatalf("%s: ResumeHold: %v", what, err)
			}
			if h.Token() != before.Token() || len(tokensOf(h)) != len(tokensOf(before)) {
				f.Errorf("%s: the resumed token is %s, want %s", what, h.Token(), before.Token())
			}
			if err := h.Verify(ctx); err != nil {
				f.Errorf("%s: Verify of the resumed hold: %v", what, err)
			}
			f.unlock(h)
			if keys := f.below(before.Key()); len(keys) != 0 {
				f.Errorf("%s: Unlock left keys: %v", what, keys)
			}
			if _, _, err := ResumeHold(ctx, f.client, saved, nil); !errors.Is(err, ErrLost) {
				f.Errorf("%s: ResumeHold after Unlock: %v, want ErrLost", what, err)
			}
			resumed.Close()
			if _, _, err := ResumeHold(ctx, f.client, saved, nil); !errors.Is(err, ErrLeaseGone) {
				f.Errorf("%s: ResumeHold after Close: %v, want ErrLeaseGone", what, err)
			}
		}
	})
}

func TestResumeHoldRefusesInvalidText(t *testing.T) {
	f := newFixture(t)
	h := f.lock(f.mutex(f.session, "one"))
	saved := h.Save()
	for _, text := range []string{"", "e30", saved[1:], saved[:len(saved)-5], h.Token().String()} {
		if _, _, err := ResumeHold(t.Context(), f.client, text, nil); !errors.Is(err, ErrNotSaved) {
			t.Errorf("ResumeHold of %.40q: %v, want ErrNotSaved", text, err)
		}
	}
}
