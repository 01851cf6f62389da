package recipes

import (
	"context"
	"errors"
	"iter"
	"os"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/keys"
)

// move is a name whose programs move from etcd's library to this package, with its default options.
type move struct {
	*fixture
	name string
	ours *Election
}

func newMove(f *fixture) *move {
	return &move{fixture: f, name: f.ownName(), ours: NewElection(f.session, f.ownName(), nil)}
}

func onEachMove(t *testing.T, test func(*move)) {
	onEachStore(t, func(f *fixture) { test(newMove(f)) })
}

// theirs returns a new candidate of etcd's library.
func (m *move) theirs() *concurrency.Election {
	m.Helper()
	session, err := concurrency.NewSession(m.client, concurrency.WithTTL(600))
	testenv.Must(m, err)
	m.Cleanup(func() { session.Close() })
	return concurrency.NewElection(session, m.name)
}

func (m *move) theyLead() *concurrency.Election {
	m.Helper()
	theirs := m.theirs()
	testenv.Must(m, theirs.Campaign(m.Context(), "theirs"))
	return theirs
}

// theyWait returns a candidate of etcd's library that waits behind one key, and the result of its campaign.
func (m *move) theyWait() (*concurrency.Election, <-chan error) {
	m.Helper()
	theirs, elected := m.theirs(), make(chan error, 1)
	go func() { elected <- theirs.Campaign(m.Context(), "theirs") }()
	m.awaitKeys(m.name+"/", 2)
	return theirs, elected
}

// weWait returns when a new candidate of ours has been told to wait.
func (m *move) weWait(o *ElectionOptions) <-chan term {
	m.Helper()
	waits := make(chan struct{})
	s, err := NewSession(m.Context(), m.client, &SessionOptions{TTLSeconds: 600, Notify: func(e Event) {
		if e.State == Waiting {
			close(waits)
		}
	}})
	testenv.Must(m, err)
	m.Cleanup(func() { s.Close() })

	later := m.campaignLater(m.Context(), NewElection(s, m.name, o), "ours")
	select {
	case <-waits:
	case early := <-later:
		m.Fatalf("the candidate has not waited: %+v", early)
	}
	return later
}

// wantLeader checks the value that Leader returns; "" means no leader.
func (m *move) wantLeader(want string) {
	m.Helper()
	got, err := Leader(m.Context(), m.client, m.name)
	if got != want || errors.Is(err, ErrNoLeader) != (want == "") {
		m.Fatalf("Leader returns %.20q, %v, want %.20q", got, err, want)
	}
}

func (m *move) try(l Locker) error {
	l.Try = true
	return l.Lead(m.Context(), m.client, m.name, "tried", func(context.Context, fence.Token) error { return nil })
}

func TestDefaultElectionWaitsForEtcdsLeader(t *testing.T) {
	onEachMove(t, func(m *move) {
		ctx, theirs := m.Context(), m.theyLead()
		if err := m.try(Locker{}); !errors.Is(err, ErrLocked) {
			m.Errorf("a try returns %v, want ErrLocked", err)
		}
		m.awaitKeys(m.name+"/", 1)
		m.awaitKeys(m.ours.leaders, 0)
		testenv.Must(m, m.try(Locker{NoEtcdKey: true}))

		later := m.weWait(nil)
		m.wantLeader("theirs")
		if _, err := NewElection(m.session, m.name, &ElectionOptions{NoEtcdKey: true}).Leader(ctx); !errors.Is(err, ErrNoLeader) {
			m.Errorf("a reader of our keys alone gets %v, want ErrNoLeader", err)
		}

		places, err := m.ours.Places(ctx)
		if err != nil || len(places) != 1 || places[0].State != Waiting {
			m.Fatalf("the places are %+v, %v, want one that waits", places, err)
		}
		places[0].State = Holding
		token, _ := places[0].Token(m.mustHeader().ClusterId, m.session.epoch.Number)
		m.checkStanding(m.claimOf(token, m.name), Stale)

		testenv.Must(m, theirs.Resign(ctx))
		l := m.awaitTerm(later)
		m.wantLeader("ours")
		m.checkStanding(m.claimOf(token, m.name), Current)
		m.resign(l)
		m.empty(m.name, "/")
	})
}

func (m *move) mustHeader() *pb.ResponseHeader {
	m.Helper()
	resp, err := m.client.Get(m.Context(), m.name)
	testenv.Must(m, err)
	return resp.Header
}

func TestEtcdsCandidateWaitsForTheDefaultLeader(t *testing.T) {
	onEachMove(t, func(m *move) {
		for _, value := range []string{"ours", strings.Repeat("v", MaxValueBytes)} {
			ctx, l := m.Context(), m.campaign(m.ours, value)
			theirs, elected := m.theyWait()
			wantSeen := func(want string) {
				m.Helper()
				if seen, err := theirs.Leader(ctx); err != nil || string(seen.Kvs[0].Value) != want {
					m.Fatalf("etcd's library does not see the leader %.20q: %v", want, err)
				}
				m.wantLeader(want)
			}
			wantSeen(value)

			testenv.Must(m, l.Proclaim(ctx, value[1:]))
			wantSeen(value[1:])
			testenv.Must(m, m.claimOf(l.Token(), m.name).Proclaim(ctx, "by the token"))
			wantSeen("by the token")

			m.resign(l)
			testenv.Must(m, <-elected)
			wantSeen("theirs")
			testenv.Must(m, theirs.Resign(ctx))
		}
	})
}

// The candidate has read that nothing is below the name. Before its grant arrives, etcd's library elects a leader.
func TestGrantYieldsToAnEtcdLeaderThatCameAfterItsRead(t *testing.T) {
	var faults faults
	m := newMove(newFixture(t, faults.option()))
	theirs := newMove(&fixture{T: t, client: dial(t, m.client.Endpoints()[0]), session: m.session, options: m.options}).theirs()

	var once sync.Once
	faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) (err error) {
		if isWrite(req) {
			once.Do(func() { err = theirs.Campaign(m.Context(), "theirs") })
		}
		return errors.Join(err, send(ctx))
	})
	if err := m.try(Locker{}); !errors.Is(err, ErrLocked) {
		t.Errorf("a try returns %v, want ErrLocked", err)
	}
}

func TestLockAndElectionOfOneNameNest(t *testing.T) {
	onEachMove(t, func(m *move) {
		for _, o := range []MutexOptions{{BothLayouts: true}, {BothLayouts: true, EtcdLayout: true}} {
			mutex := NewMutex(m.session, m.name, &o)
			hold := m.lock(mutex)
			m.wantLeader("")
			l := m.campaign(m.ours, "ours")
			m.wantLeader("ours")

			m.unlock(hold)
			m.unlock(m.mustHold(mutex.TryLock(m.Context())))
			m.resign(l)
		}
	})
}

// Such a candidate has the same key as the mirror of a lock.
func TestDefaultElectionWaitsForACandidateWithoutAValue(t *testing.T) {
	onEachMove(t, func(m *move) {
		m.campaign(NewElection(m.session, m.name, &ElectionOptions{EtcdLayout: true}), "")
		if err := m.try(Locker{}); !errors.Is(err, ErrLocked) {
			m.Errorf("a try returns %v, want ErrLocked", err)
		}
	})
}

func TestLeadershipOutlivesTheDataBelowItsName(t *testing.T) {
	onEachMove(t, func(m *move) {
		m.store(m.name+"/17", "data")
		l := m.campaign(m.ours, "first")
		later := m.weWait(nil)

		m.deleteData(m.name)
		testenv.Must(m, l.Proclaim(m.Context(), "still"))
		m.wantLeader("still")
		m.empty(m.name, "/")

		m.resign(l)
		m.resign(m.awaitTerm(later))
	})
}

func TestPendingCandidateQueuesAgainWithoutItsKey(t *testing.T) {
	onEachMove(t, func(m *move) {
		ctx, first := m.Context(), m.theyLead()
		later := m.weWait(nil)

		// In one step, the key goes and another program of etcd queues.
		next := keys.EtcdKey(m.name+"/", m.session.lease, keys.LeaseAttempt(m.session.lease), fence.Exclusive)
		_, err := m.client.Txn(ctx).Then(
			clientv3.OpDelete(m.name+"/"+"leader-", clientv3.WithPrefix()), clientv3.OpDelete(first.Key()), m.session.put(next, "next"),
		).Commit()
		testenv.Must(m, err)
		m.awaitKeys(m.name+"/", 2)
		m.wantLeader("next")

		testenv.Must(m, second(m.client.Delete(ctx, next)))
		m.awaitTerm(later)
		m.wantLeader("ours")
	})
}

func TestTransferYieldsToEtcdsWaitingCandidate(t *testing.T) {
	onEachMove(t, func(m *move) {
		ctx, l := m.Context(), m.campaign(m.ours, "first")
		m.weWait(nil)
		chosen := m.weWait(nil)
		theirs, elected := m.theyWait()

		testenv.Must(m, l.Transfer(ctx, m.awaitStanding(m.ours, 2)[1].Key))
		testenv.Must(m, <-elected)
		m.awaitKeys(m.name+"/", 2)
		m.wantLeader("theirs")

		testenv.Must(m, theirs.Resign(ctx))
		m.wantGuard(m.awaitTerm(chosen), true)
	})
}

func TestTransferWithoutEtcdsCandidatesHasNoGap(t *testing.T) {
	onEachMove(t, func(m *move) {
		ctx, l := m.Context(), m.campaign(m.ours, "first")
		waiting, giveUp := context.WithCancel(ctx)
		defer giveUp()
		s, err := BorrowSession(ctx, m.client, m.session.Lease(), m.session.epoch.Number, &SessionOptions{Notify: func(Event) { giveUp() }})
		testenv.Must(m, err)
		defer s.Close()
		if _, err := NewElection(s, m.name, &ElectionOptions{Attempt: keys.NewAttempt()}).Campaign(waiting, "next"); !errors.Is(err, context.Canceled) {
			m.Fatalf("the candidate returns %v", err)
		}

		testenv.Must(m, l.Transfer(ctx, m.awaitStanding(m.ours, 1)[0].Key)) // nobody acts for the successor now
		m.wantLeader("next")
		if seen, err := m.theirs().Leader(ctx); err != nil || string(seen.Kvs[0].Value) != "next" {
			m.Errorf("etcd's library sees %v, %v", seen, err)
		}
	})
}

// Both take part in both elections, in the same order.
func TestDefaultElectionTakesTurnsWithBothLayouts(t *testing.T) {
	onEachMove(t, func(m *move) {
		ctx, theirs := m.Context(), m.theyLead()
		inBoth := m.campaignLater(ctx, NewElection(m.session, m.name, &ElectionOptions{BothLayouts: true}), "in both")
		m.awaitKeys(m.name+"/", 2)
		later := m.weWait(nil)
		m.wantLeader("theirs")

		testenv.Must(m, theirs.Resign(ctx))
		l := m.awaitTerm(inBoth)
		if now, err := m.ours.Leader(ctx); err != nil || string(now.KV.Key) != l.Key() {
			m.Errorf("Leader returns %v, %v, want the key %s", now, err, l.Key())
		}

		m.resign(l)
		m.resign(m.awaitTerm(later))
	})
}

func TestObserverSeesLeadersOfBothLibraries(t *testing.T) {
	onEachMove(t, func(m *move) {
		ctx := m.Context()
		next, stop := iter.Pull2(m.ours.Observe(ctx))
		defer stop()
		await := func(want string) {
			m.Helper()
			for {
				state, err, _ := next()
				testenv.Must(m, err)
				if got := string(state.KV.GetValue()); got == want {
					return
				} else if got != "" {
					m.Fatalf("the observer sees %q, want %q", got, want)
				}
			}
		}

		m.store(m.name+"/17", "data") // etcd's candidate waits for it
		theirs, elected := m.theyWait()
		later := m.weWait(nil)
		await("")

		testenv.Must(m, second(m.client.Delete(ctx, m.name+"/17")))
		testenv.Must(m, <-elected)
		await("theirs")

		testenv.Must(m, theirs.Resign(ctx))
		await("ours")
		m.resign(m.awaitTerm(later))
		await("")
	})
}

func TestPendingAttemptContinuesOrWithdraws(t *testing.T) {
	onEachMove(t, func(m *move) {
		ctx, theirs := m.Context(), m.theyLead()
		kind := Kind{electionKind, DefaultElectionPrefix}
		leavePending := func(o ElectionOptions) {
			m.Helper()
			call, end := context.WithCancel(ctx)
			s := m.borrow(&SessionOptions{Notify: func(Event) { end() }})
			if _, err := NewElection(s, m.name, &o).Campaign(call, "ours"); !errors.Is(err, context.Canceled) {
				m.Fatalf("the candidate returns %v", err)
			}
		}

		withdrawn := keys.NewAttempt()
		leavePending(ElectionOptions{Attempt: withdrawn})
		if holds, err := NewAttempt(m.borrow(nil), kind, m.name, withdrawn).Withdraw(ctx); holds || err != nil {
			m.Fatalf("Withdraw returns %t, %v", holds, err)
		}
		m.awaitKeys(m.name+"/", 1)

		continued := keys.NewAttempt()
		leavePending(ElectionOptions{Attempt: continued})
		leavePending(ElectionOptions{Attempt: continued, NoEtcdKey: true}) // the stored keys decide
		testenv.Must(m, theirs.Resign(ctx))
		m.campaign(NewElection(m.borrow(nil), m.name, &ElectionOptions{Attempt: continued}), "ours")

		attempt := NewAttempt(m.borrow(nil), kind, m.name, continued)
		if holds, err := attempt.Withdraw(ctx); !holds || err != nil {
			m.Fatalf("Withdraw of the leader returns %t, %v", holds, err)
		}
		testenv.Must(m, second(attempt.Release(ctx)))
		m.empty(m.name, "/")
	})
}

func TestEndedLeadershipLeavesNoKey(t *testing.T) {
	onEachMove(t, func(m *move) {
		ctx := m.Context()
		for _, end := range []func(*Leadership) error{
			func(l *Leadership) error { return Tools.Break(ctx, m.client, l.Key(), l.Revision(), Holder{}) },
			func(l *Leadership) error { return second(m.claimOf(l.Token(), m.name).Release(ctx)) },
			func(l *Leadership) error { return m.ours.Resume(l.Key(), l.Revision()).Resign(ctx) },
		} {
			dead := openSession(m.T, m.client, 600)
			l := m.campaign(NewElection(dead, m.name, nil), "ours")
			dead.Detach()
			testenv.Must(m, end(l))
			m.empty(m.name, "/")
		}

		l := m.campaign(m.ours, "ours")
		testenv.Must(m, second(m.client.Delete(ctx, l.Key(), clientv3.WithPrefix())))
		m.awaitKeys(m.name+"/", 0) // the owner learns of its loss
	})
}

func TestCandidateSweepsTheKeyOfABrokenLeader(t *testing.T) {
	onEachMove(t, func(m *move) {
		ctx, dead := m.Context(), openSession(m.T, m.client, 3600)
		m.campaign(NewElection(dead, m.name, nil), "dead")
		dead.Detach()
		theirs, elected := m.theyWait()
		data := keys.Leader(m.ours.path, keys.NewAttempt())
		m.store(data, "only looks like a leader key")

		places, err := m.ours.Places(ctx)
		testenv.Must(m, err)
		places[0].Holder.BothLayouts = false // as the last release reads it
		testenv.Must(m, evict(ctx, m.client, places[0]))

		later := m.weWait(nil)
		testenv.Must(m, <-elected)
		testenv.Must(m, theirs.Resign(ctx))
		m.resign(m.awaitTerm(later))
		if m.countKeys(data) != 1 {
			m.Error("the data is gone")
		}
	})
}

func TestCandidateWithoutRightsBelowItsNameKeepsItsTurn(t *testing.T) {
	onEachOwnStore(t, func(f *fixture) {
		ctx, s := f.Context(), newShop(f, Tools.KeyPrefixes("shop/")...)
		read := clientv3.PermissionType(clientv3.PermRead)
		testenv.Must(f, second(s.root.RoleGrantPermission(ctx, "shop", "shop/readable/", "shop/readable0", read)))
		f.client = s.root

		session, err := NewSession(ctx, s.user, &SessionOptions{TTLSeconds: 600, Notify: func(e Event) {
			if e.State == Failed {
				f.Errorf("the session reports %+v", e)
			}
		}})
		testenv.Must(f, err)
		defer session.Close()

		for _, name := range []string{"shop/hidden", "shop/readable"} {
			e := NewElection(session, name, nil)
			if _, err := e.Leader(ctx); !errors.Is(err, ErrNoLeader) {
				f.Errorf("Leader returns %v, want ErrNoLeader", err)
			}

			first := f.campaign(e, "first")
			later := f.campaignLater(ctx, NewElection(session, name, &ElectionOptions{Attempt: keys.NewAttempt()}), "next")
			testenv.Must(f, first.Transfer(ctx, f.awaitStanding(e, 1)[0].Key))
			next := f.awaitTerm(later)
			testenv.Must(f, next.Proclaim(ctx, "still"))
			f.empty(name, "/")
			f.resign(next)
		}
	})
}

func TestCostsOfTheDefaultElection(t *testing.T) {
	calls := &callCounts{}
	m := newMove(newFixture(t, calls.options()...))
	docs, err := os.ReadFile("COSTS.md")
	testenv.Must(t, err)
	cost := &expectedCost{m.fixture, calls, string(docs)}
	ctx := cost.Context()

	var l *Leadership
	campaign := func() (err error) { l, err = m.ours.Campaign(ctx, "v"); return err }
	cost.charge("`Campaign`, nobody leads, first in its session", 1, 1, campaign)
	cost.charge("`Leader`", 0, 1, func() error { return second(m.ours.Leader(ctx)) })
	cost.charge("`Proclaim`, with a key below `NAME/`", 2, 0, func() error { return l.Proclaim(ctx, "w") })
	cost.charge("`Resign`", 1, 0, func() error { return l.Resign(ctx) })

	cost.charge("`Campaign`, nobody leads", 1, 0, campaign)
	m.resign(l)

	m.store(m.name+"/17", "data")
	cost.charge("`Campaign`, nobody leads, with data below `NAME/`", 4, -1, campaign)
}
