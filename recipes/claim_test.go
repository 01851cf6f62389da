package recipes

import (
	"context"
	"errors"
	"math"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/keys"
)

// claimOf makes a claim from a token alone.
func (f *fixture) claimOf(token fence.Token, name string) *RemoteHold {
	f.Helper()
	c, err := NewRemoteHold(f.client, token, name)
	if err != nil {
		f.Fatal(err)
	}
	return c
}

func (f *fixture) checkStanding(c *RemoteHold, want Standing) {
	f.Helper()
	if got, _, err := c.Standing(f.Context()); err != nil || got != want {
		f.Errorf("Standing of %s = %d, want %d: %v", c.key, got, want, err)
	}
}

// checkOnlyTheGrantedTokenPasses changes each part of a holder's token. A guard that asks the store must refuse the
// result, and still admit the holder.
func (f *fixture) checkOnlyTheGrantedTokenPasses(token fence.Token, name string) {
	f.Helper()
	confirm := Confirm(f.client, name)
	for what, change := range map[string]func(*fence.Fields){
		"next revision": func(t *fence.Fields) { t.Revision++ },
		"last revision": func(t *fence.Fields) { t.Revision = math.MaxInt64 },
		"epoch":         func(t *fence.Fields) { t.Epoch++ },
		"cluster":       func(t *fence.Fields) { t.Cluster++ },
		"mode":          func(t *fence.Fields) { t.Mode = fence.Shared + fence.Exclusive - t.Mode },
		"slot":          func(t *fence.Fields) { t.Slot = "0" + t.Slot },
		"no slot":       func(t *fence.Fields) { t.Slot = map[bool]string{true: "7"}[t.Slot == ""] },
		"key":           func(t *fence.Fields) { t.Key += "0" },
	} {
		fields := token.Fields()
		change(&fields)
		madeUp, err := fence.New(fields)
		if err != nil {
			f.Fatal(err)
		}
		if err := confirm(f.Context(), madeUp); !errors.Is(err, fence.ErrStale) && !errors.Is(err, fence.ErrIncomparable) {
			f.Errorf("%s: the store's answer about %s is %v", what, madeUp, err)
		}
	}
	if err := fence.NewConfirmedGuard(confirm, token.Fields().Resource, token.Fields().Slot).Advance(token); err != nil {
		f.Errorf("the holder's token: %v", err)
	}
	ended, cancel := context.WithCancel(f.Context())
	cancel()
	if err := confirm(ended, token); !errors.Is(err, fence.ErrTryAgain) {
		f.Errorf("without an answer of the store: %v, want ErrTryAgain", err)
	}
}

// A token is current until its hold ends. It can release the hold once, with all its keys.
func TestClaimReleases(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		for name, take := range map[string]func(name string) (*Hold, error){
			"mutex":  func(name string) (*Hold, error) { return NewMutex(f.session, name, nil).Lock(f.Context()) },
			"writer": func(name string) (*Hold, error) { return NewRWMutex(f.session, name, nil).Lock(f.Context()) },
			"reader": func(name string) (*Hold, error) { return NewRWMutex(f.session, name, nil).RLock(f.Context()) },
			"semaphore": func(name string) (*Hold, error) {
				return NewSemaphore(f.session, name, &SemaphoreOptions{Limit: 2}).Acquire(f.Context(), 2)
			},
			"office": func(name string) (*Hold, error) {
				l, err := NewElection(f.session, name, nil).Campaign(f.Context(), "v")
				if err != nil {
					return nil, err
				}
				return l.Hold(), nil
			},
		} {
			f.Run(name, func(t *testing.T) {
				h, err := take(f.options.Prefix)
				if err != nil {
					t.Fatal(err)
				}
				c := f.claimOf(h.Token(), f.options.Prefix)
				f.checkStanding(c, Current)
				f.checkOnlyTheGrantedTokenPasses(h.Token(), f.options.Prefix)
				if held, err := c.Release(t.Context()); err != nil || !held {
					t.Fatalf("Release = %t, %v, want true", held, err)
				}
				<-h.Context().Done()
				if given, err := h.GivenUp(t.Context()); err != nil || !given {
					t.Errorf("GivenUp = %t, %v", given, err)
				}
				f.checkStanding(c, Stale)
				if held, err := c.Release(t.Context()); err != nil || held {
					t.Errorf("second Release = %t, %v, want false", held, err)
				}
				left, err := f.client.Get(t.Context(), c.path+"/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
				if err != nil {
					t.Fatal(err)
				}
				for _, kv := range left.Kvs {
					if strings.Contains(string(kv.Key), h.entry.attempt()) && !strings.HasPrefix(string(kv.Key), c.path+keys.TombstonesDir) {
						t.Errorf("Release left the key %s", kv.Key)
					}
				}
			})
		}
	})
}

// After an upgrade or a downgrade of an RWMutex, the new token is current and the token before it is stale.
func TestStandingOfReadersAndWriters(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		ctx := f.Context()
		type step = func(*RWMutex, *Hold) (*Hold, error)
		lock := func(m *RWMutex, _ *Hold) (*Hold, error) { return m.Lock(ctx) }
		rlock := func(m *RWMutex, _ *Hold) (*Hold, error) { return m.RLock(ctx) }
		upgrade := func(m *RWMutex, h *Hold) (*Hold, error) { return m.TryUpgrade(ctx, h) }
		downgrade := func(m *RWMutex, h *Hold) (*Hold, error) { return m.Downgrade(ctx, h) }
		for what, steps := range map[string][]step{
			"Lock":                         {lock},
			"Lock, Downgrade":              {lock, downgrade},
			"Lock, Downgrade, TryUpgrade":  {lock, downgrade, upgrade},
			"RLock":                        {rlock},
			"RLock, TryUpgrade":            {rlock, upgrade},
			"RLock, TryUpgrade, Downgrade": {rlock, upgrade, downgrade},
			"RLock, TryUpgrade, Downgrade, TryUpgrade": {rlock, upgrade, downgrade, upgrade},
		} {
			f.Run(what, func(t *testing.T) {
				f := *f
				f.T = t
				name := f.options.Prefix + what
				m := NewRWMutex(f.session, name, nil)
				var h *Hold
				var c *RemoteHold
				for _, take := range steps {
					before := c
					h = f.mustHold(take(m, h))
					c = f.claimOf(h.Token(), name)
					f.checkStanding(c, Current)
					f.checkOnlyTheGrantedTokenPasses(h.Token(), name)
					if before != nil {
						f.checkStanding(before, Stale)
					}
				}
				if err := c.AskToRelease(ctx, Holder{}); err != nil {
					t.Fatalf("AskToRelease: %v", err)
				}
				<-h.ReleaseAsked()
				if held, err := c.Release(ctx); err != nil || !held {
					t.Fatalf("Release = %t, %v, want true", held, err)
				}
				<-h.Context().Done()
				f.checkStanding(c, Stale)
			})
		}
	})
}

// GivenUp is false for a hold whose key was deleted.
func TestDeletedIsNotGivenUp(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		h, err := NewMutex(f.session, f.options.Prefix, nil).Lock(f.Context())
		if err != nil {
			f.Fatal(err)
		}
		if _, err := f.client.Delete(f.Context(), h.Key()); err != nil {
			f.Fatal(err)
		}
		<-h.Context().Done()
		if given, err := h.GivenUp(f.Context()); err != nil || given {
			f.Errorf("GivenUp = %t, %v", given, err)
		}
	})
}

// A program that has the leader's token can proclaim and transfer for the leader. A transfer to an unknown candidate
// changes nothing.
func TestClaimLeads(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		name := f.options.Prefix
		ctx, cancel := context.WithCancel(f.Context())
		defer cancel()
		leader := f.campaign(NewElection(f.session, name, nil), "one")
		c := f.claimOf(leader.Token(), name)
		if err := c.Proclaim(ctx, "uno"); err != nil {
			f.Fatal(err)
		}
		if now, err := NewElection(f.session, name, nil).Leader(ctx); err != nil || string(now.KV.Value) != "uno" || now.KV.Lease != int64(f.session.Lease()) {
			f.Fatalf("Leader after Proclaim = %v, %v, want uno", now.KV, err)
		}
		if err := c.Transfer(ctx, keys.NewAttempt()); !errors.Is(err, ErrNoCandidate) {
			f.Fatalf("Transfer to an unknown candidate: %v, want ErrNoCandidate", err)
		}
		f.checkStanding(c, Current)
		attempt := keys.NewAttempt()
		elected := f.campaignLater(ctx, NewElection(openSession(f.T, f.client, 60), name, &ElectionOptions{Attempt: attempt}), "two")
		for range f.client.Watch(ctx, c.path+keys.QueueDir+attempt, clientv3.WithCreatedNotify()) {
			if got, err := f.client.Get(ctx, c.path+keys.QueueDir+attempt, clientv3.WithCountOnly()); err != nil || got.Count > 0 {
				break
			}
		}
		if err := c.Transfer(ctx, attempt); err != nil {
			f.Fatal(err)
		}
		next := <-elected
		if next.err != nil {
			f.Fatal(next.err)
		}
		<-leader.Context().Done()
		if given, err := leader.Hold().GivenUp(ctx); err != nil || !given {
			f.Errorf("GivenUp = %t, %v", given, err)
		}
		if err := c.Proclaim(ctx, "late"); !errors.Is(err, ErrLost) {
			f.Errorf("Proclaim of a former leader: %v, want ErrLost", err)
		}
	})
}

// NewRemoteHold refuses tokens that are not of the named lock.
func TestWrongTokens(t *testing.T) {
	f := newFixture(t)
	attempt := keys.NewAttempt()
	for what, c := range map[string]struct{ resource, key, name string }{
		"another prefix":      {"/elsewhere/l", "q/w/" + attempt, ""},
		"below a name":        {DefaultLockPrefix + "/l/m", "q/w/" + attempt, ""},
		"another directory":   {DefaultLockPrefix + "/l", "x/" + attempt, ""},
		"no attempt":          {DefaultLockPrefix + "/l", "q/w/" + attempt[1:], ""},
		"another name":        {DefaultLockPrefix + "/l", "q/w/" + attempt, "m"},
		"a digest":            {DefaultLockPrefix + "/" + strings.Repeat("l", 200), "q/w/" + attempt, ""},
		"a digest of another": {DefaultLockPrefix + "/" + strings.Repeat("l", 200), "q/w/" + attempt, strings.Repeat("l", 199)},
	} {
		token, err := fence.New(fence.Fields{Cluster: 1, Mode: fence.Exclusive, Resource: c.resource, Revision: 1, Key: c.key})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := NewRemoteHold(f.client, token, c.name); !errors.Is(err, ErrWrongToken) {
			t.Errorf("NewClaim with %s: %v, want ErrWrongToken", what, err)
		}
	}
}

// Once the key in etcd's layout is gone, etcdctl can take the lock.
func TestTokenWithoutItsKeyInEtcdLayoutIsStale(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		name := f.ownName()
		h := f.mustHold(mutexInBothLayouts(f.session, name, "", true).Lock(f.Context()))
		c := f.claimOf(h.Token(), name)
		f.checkStanding(c, Current)
		if _, err := f.client.Delete(f.Context(), name+"/", clientv3.WithPrefix()); err != nil {
			f.Fatal(err)
		}
		f.checkStanding(c, Stale)
		if held, err := c.Release(f.Context()); err != nil || held {
			f.Errorf("Release = %t, %v, want false", held, err)
		}
	})
}
