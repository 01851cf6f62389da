package recipes

import (
	"context"
	"errors"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/internal/keys"
)

// neighbors are two applications that share the names below shop/. Neither may attach a key to the other's lease.
type neighbors struct {
	*fixture          // with the client of root
	shop     *Session // of a user who has only the keys of recipes for these names
	other    *Session // also holds a lock that the shop may not use
}

func TestCallsNeedNoRightsToAnotherLease(t *testing.T) {
	t.Parallel()
	onEachOwnStore(t, func(f *fixture) {
		s := newShop(f, Tools.KeyPrefixes("shop/")...)
		for name, test := range map[string]func(neighbors, string){
			"ask":                neighbors.testAsk,
			"break":              neighbors.testBreak,
			"transfer":           neighbors.testTransfer,
			"transfer-to-nobody": neighbors.testTransferToACrashedCandidate,
			"claim":              neighbors.testClaim,
		} {
			f.Run(name, func(t *testing.T) {
				n := neighbors{&fixture{T: t, client: s.root}, openSession(t, s.user, 600), openSession(t, s.root, 600)}
				n.lock(NewMutex(n.other, "billing/"+name, nil))
				test(n, "shop/"+name)
			})
		}
	})
}

// place returns the i-th place that the shop sees.
func (n neighbors) place(places func(context.Context) ([]Place, error), i int) Place {
	n.Helper()
	all, err := places(n.Context())
	if err != nil || len(all) <= i {
		n.Fatalf("Places = %+v, %v, want more than %d", all, err, i)
	}
	return all[i]
}

func (n neighbors) claim(h *Hold) *RemoteHold {
	n.Helper()
	c, err := NewRemoteHold(n.shop.client, h.Token(), "")
	testenv.Must(n, err)
	return c
}

// wantKept checks that a key lasts longer than any session that is no longer renewed, but not forever.
func (n neighbors) wantKept(key string) {
	n.Helper()
	found, err := n.client.Get(n.Context(), key)
	if err != nil || len(found.Kvs) == 0 {
		n.Fatalf("%s is missing: %v", key, err)
	}
	lease, err := n.client.TimeToLive(n.Context(), clientv3.LeaseID(found.Kvs[0].Lease))
	if err != nil || lease.TTL <= MaxTTLSeconds {
		n.Errorf("%s has the lease %+v, %v, want one that outlasts every TTL", key, lease, err)
	}
}

// The holder hears the request, others see it, and it does not keep the lock taken after the holder has crashed.
func (n neighbors) testAsk(name string) {
	ctx, mine := n.Context(), NewRWMutex(n.shop, name, nil)
	hold := n.mustHold(NewRWMutex(n.other, name, nil).Lock(ctx))
	testenv.Must(n, n.shop.AskToRelease(ctx, n.place(mine.Places, 0), "noon"))
	<-hold.ReleaseAsked()

	polled, err := n.claim(hold).Asker(ctx)
	testenv.Must(n, err)
	for who, asker := range map[string]*Holder{"the holder": hold.Asker(), "its claim": polled, "Places": n.place(mine.Places, 0).AskedBy} {
		if asker == nil || asker.Reason != "noon" {
			n.Errorf("%s has the asker %+v", who, asker)
		}
	}
	n.wantKept(keys.Note(hold.Key()))

	testenv.Must(n, second(n.client.Revoke(ctx, n.other.Lease())))
	n.unlock(n.mustHold(mine.TryLock(ctx)))
}

// The holder learns the reason, and its attempt cannot return, also after the operator's session has ended.
func (n neighbors) testBreak(name string) {
	ctx, mine := n.Context(), NewRWMutex(n.shop, name, nil)
	theirs := NewMutex(n.other, name, &MutexOptions{Attempt: keys.NewAttempt()})
	hold := n.lock(theirs)
	testenv.Must(n, n.shop.Break(ctx, n.place(mine.Places, 0), "it hangs"))
	n.unlock(n.mustHold(mine.TryLock(ctx)))
	testenv.Must(n, n.shop.Close())

	<-hold.Context().Done()
	if asker := hold.Asker(); asker == nil || asker.Reason != "it hangs" {
		n.Errorf("the holder has the asker %+v", asker)
	}
	n.wantKept(hold.entry.tombstone())
	if _, err := theirs.Lock(ctx); !errors.Is(err, ErrKeyDeleted) {
		n.Errorf("the broken attempt begins again: %v, want ErrKeyDeleted", err)
	}
}

// enqueue returns the outcome and the key of a new candidate, which is the i-th in the queue.
func (n neighbors) enqueue(s *Session, name string, i int) (<-chan term, string) {
	n.Helper()
	e := NewElection(s, name, nil)
	outcome := n.campaignLater(n.Context(), e, "candidate")
	n.awaitKeys(e.path+keys.QueueDir, 2*i) // each has its identity in a second key
	return outcome, n.place(e.Places, i).Key
}

// The successor comes before an earlier candidate, and its leadership ends with its own lease.
func (n neighbors) testTransfer(name string) {
	ctx := n.Context()
	leader := n.campaign(NewElection(n.shop, name, nil), "first")
	earlier, _ := n.enqueue(n.shop, name, 1)
	chosen, key := n.enqueue(n.other, name, 2)
	testenv.Must(n, leader.Transfer(ctx, key))

	select {
	case o := <-earlier:
		n.Fatalf("the campaign of the earlier candidate has ended first: %v", o.err)
	case o := <-chosen:
		testenv.Must(n, o.err)
		testenv.Must(n, o.leadership.Verify(ctx))
	}
	testenv.Must(n, second(n.client.Revoke(ctx, n.other.Lease())))
	testenv.Must(n, (<-earlier).err)
}

// An offer makes nobody the leader, and the next candidate leads once it has expired.
func (n neighbors) testTransferToACrashedCandidate(name string) {
	ctx, e := n.Context(), NewElection(n.shop, name, nil)
	leader := n.campaign(e, "first")
	earlier, _ := n.enqueue(n.shop, name, 1)
	crashed, key := n.enqueue(n.other, name, 2)
	n.other.Detach()
	<-crashed
	testenv.Must(n, leader.Transfer(ctx, key))

	if now, err := e.Leader(ctx); !errors.Is(err, ErrNoLeader) {
		n.Errorf("the leader is %v, %v, want none", now.KV, err)
	}
	offer, err := n.client.Get(ctx, e.path+keys.HoldersDir, clientv3.WithPrefix())
	if err != nil || len(offer.Kvs) == 0 {
		n.Fatalf("the keys among the holders are %v, %v, want the offer", offer, err)
	}
	testenv.Must(n, second(n.client.Revoke(ctx, clientv3.LeaseID(offer.Kvs[0].Lease)))) // as if it had expired
	testenv.Must(n, (<-earlier).err)
}

// The shop acts for the other application, whose tokens it has.
func (n neighbors) testClaim(name string) {
	ctx := n.Context()
	leader := n.campaign(NewElection(n.other, name, nil), "first")
	testenv.Must(n, n.claim(leader.Hold()).Proclaim(ctx, "second"))
	if value, err := Leader(ctx, n.shop.client, name); value != "second" {
		n.Errorf("the leader's value is %q, %v", value, err)
	}

	chosen, key := n.enqueue(n.other, name, 1)
	_, _, attempt, _ := keys.Split(key)
	testenv.Must(n, n.claim(leader.Hold()).Transfer(ctx, attempt))
	next := <-chosen
	testenv.Must(n, next.err)
	if held, err := n.claim(next.leadership.Hold()).Release(ctx); !held {
		n.Errorf("Release = %t, %v", held, err)
	}

	for _, l := range []*Leadership{leader, next.leadership} {
		<-l.Context().Done()
		if givenUp, err := l.Hold().GivenUp(ctx); !givenUp {
			n.Errorf("GivenUp of %s = %t, %v", l.Key(), givenUp, err)
		}
	}
}
