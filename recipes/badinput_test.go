package recipes

import (
	"context"
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/keys"
)

// refusal is a call with bad input. want is the expected error, nil for any error.
type refusal struct {
	what string
	call func(context.Context) error
	want error
}

// refuse makes the calls. Each must soon return an error and store nothing.
func (f *fixture) refuse(calls []refusal) {
	f.Helper()
	for _, c := range calls {
		at := f.revision()
		ctx, cancel := context.WithTimeout(f.Context(), 20*time.Second)
		err := c.call(ctx)
		switch {
		case err == nil:
			f.Errorf("%s: the call succeeded, want an error", c.what)
		case errors.Is(err, context.DeadlineExceeded):
			f.Errorf("%s: the call did not return within 20 s", c.what)
		case c.want != nil && !errors.Is(err, c.want):
			f.Errorf("%s: %v, want %v", c.what, err, c.want)
		}
		cancel()
		if commits := f.commitsSince(at); commits != 0 {
			f.Errorf("%s: the call changed the store %d times", c.what, commits)
		}
	}
}

// fails drops the result of a call and keeps its error.
func fails[T any](call func(context.Context) (T, error)) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := call(ctx)
		return err
	}
}

// uses returns at least one call of each recipe, with a given name and prefix.
func (f *fixture) uses(s *Session, name, prefix string) map[string]func(context.Context) error {
	locks, queue := &MutexOptions{Prefix: prefix}, &QueueOptions{Prefix: prefix + "-queues"}
	m, rw := NewMutex(s, name, locks), NewRWMutex(s, name, locks)
	sem := NewSemaphore(s, name, &SemaphoreOptions{Prefix: prefix + "-semaphores", Limit: 1})
	e := NewElection(s, name, &ElectionOptions{Prefix: prefix + "-elections"})
	b := NewBarrier(s, name, &BarrierOptions{Prefix: prefix + "-barriers"})
	l := NewLatch(s, name, &LatchOptions{Prefix: prefix + "-latches"})
	q := NewQueue(s, name, queue)
	return map[string]func(context.Context) error{
		"Mutex.Lock": fails(m.Lock), "Mutex.TryLock": fails(m.TryLock),
		"RWMutex.Lock": fails(rw.Lock), "RWMutex.RLock": fails(rw.RLock),
		"LockAll":             func(ctx context.Context) error { _, err := LockAll(ctx, m); return err },
		"Semaphore.Acquire":   fails(acquire(sem, 1)),
		"Semaphore.SetLimit":  func(ctx context.Context) error { return sem.SetLimit(ctx, 1) },
		"Election.Campaign":   func(ctx context.Context) error { _, err := e.Campaign(ctx, "v"); return err },
		"Election.RunForever": func(ctx context.Context) error { return e.RunForever(ctx, "v", nil) },
		"Barrier.Hold":        b.Hold,
		"Barrier.Release":     b.Release,
		"Barrier.Wait":        b.Wait,
		"Latch.Set":           func(ctx context.Context) error { return l.Set(ctx, 1) },
		"Latch.Wait":          l.Wait,
		"Queue.Put":           func(ctx context.Context) error { _, err := q.Put(ctx, nil); return err },
		"Queue.Claim":         fails(q.Claim),
		"DoubleBarrier.Enter": fails(NewDoubleBarrier(s, name, 1, &DoubleBarrierOptions{Prefix: prefix + "-double"}).Enter),
	}
}

func each(of string, uses map[string]func(context.Context) error, want error) (calls []refusal) {
	for what, call := range uses {
		calls = append(calls, refusal{what + " with " + of, call, want})
	}
	return calls
}

func TestBadNamesAndPrefixes(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		prefix := f.options.Prefix
		f.refuse(each("no name", f.uses(f.session, "", prefix), ErrInvalidName))
		f.refuse(each("a name of 10 KiB", f.uses(f.session, strings.Repeat("n", 10<<10), prefix), ErrInvalidName))
		f.refuse(each("a prefix of 300 bytes", f.uses(f.session, "one", strings.Repeat("p", 300)), nil))
	})
}

// Every other name is valid and has separate keys.
func TestOddNames(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		names := []string{"a", "a/b", "a%2Fb", "%", "a%", "\x00", "a\x00", "\xff\xfe", "q", "h", "..", " ", strings.Repeat("/", MaxNameBytes)}
		for _, name := range names {
			if h, err := f.mutex(f.session, name).TryLock(f.Context()); err != nil || h.Token().IsZero() {
				f.Errorf("TryLock of %.20q: %v", name, err)
			}
		}
		all, err := Tools.List(f.Context(), f.client, f.options.Prefix)
		if err != nil || len(all) != len(names) {
			f.Fatalf("List returned %d names, %v", len(all), err)
		}
		for _, l := range all {
			if outline(l.Places) != "holding" {
				f.Errorf("the places of %.20q are %s, want holding", l.Name, outline(l.Places))
			}
			names = without(names, l.Name)
		}
		if len(names) > 0 {
			f.Errorf("List did not return %q", names)
		}
	})
}

func without(names []string, name string) (rest []string) {
	for _, n := range names {
		if n != name {
			rest = append(rest, n)
		}
	}
	return rest
}

func TestBadSessions(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		open := func(o SessionOptions) func(context.Context) error {
			return func(ctx context.Context) error { _, err := NewSession(ctx, f.client, &o); return err }
		}
		var calls []refusal
		for what, o := range map[string]SessionOptions{
			"a negative TTL": {TTLSeconds: -1}, "the smallest TTL": {TTLSeconds: -1 << 63},
			"a huge TTL": {TTLSeconds: MaxTTLSeconds + 1}, "the largest TTL": {TTLSeconds: 1<<63 - 1},
			"a negative drift": {MaxDrift: -0.1}, "a drift above 0.5": {MaxDrift: 0.6}, "a drift that is not a number": {MaxDrift: math.NaN()},
			"a negative delay": {LockDelay: -1}, "a huge delay": {LockDelay: MaxLockDelay + 1},
			"a long identity": {Identity: strings.Repeat("i", MaxIdentityBytes+1)},
		} {
			calls = append(calls, refusal{what, open(o), nil})
		}
		f.refuse(append(calls, []refusal{
			{"no client", func(ctx context.Context) error { _, err := NewSession(ctx, nil, nil); return err }, nil},
			{"Run without a client", func(ctx context.Context) error { return Run(ctx, nil, nil, nil) }, nil},
			{"ResumeSession without a client", func(ctx context.Context) error { _, err := ResumeSession(ctx, nil, 1, nil); return err }, nil},
			{"lease 0", func(ctx context.Context) error { _, err := ResumeSession(ctx, f.client, 0, nil); return err }, ErrLeaseGone},
			{"a negative lease", func(ctx context.Context) error { _, err := ResumeSession(ctx, f.client, -1, nil); return err }, ErrLeaseGone},
			{"a delay that cannot be resumed", func(ctx context.Context) error {
				_, err := ResumeSession(ctx, f.client, f.session.Lease(), &SessionOptions{LockDelay: time.Second})
				return err
			}, nil},
		}...))
		s := openSession(f.T, f.client, 0)
		if s.ttl != DefaultTTLSeconds*time.Second {
			f.Errorf("the default TTL of a session is %v", s.ttl)
		}
		h := f.lock(f.mutex(s, "held"))
		s.Close()
		f.refuse(each("a closed session", f.uses(s, "one", f.options.Prefix), ErrSessionClosed))
		f.refuse([]refusal{
			{"Unlock with a closed session", h.Unlock, ErrSessionClosed},
			{"Verify with a closed session", h.Verify, ErrSessionClosed},
			{"AskToRelease with a closed session", func(ctx context.Context) error {
				return s.AskToRelease(ctx, Place{Key: "k", Revision: 1, State: Holding}, "")
			}, ErrSessionClosed},
		})
	})
}

func TestBadLocks(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		ctx, other := f.Context(), openSession(f.T, f.client, 60)
		with := func(o MutexOptions) func(context.Context) error {
			if !o.EtcdLayout {
				o.Prefix = f.options.Prefix
			}
			return fails(NewMutex(f.session, "one", &o).Lock)
		}
		rw, named := f.rw(f.session, "one"), strings.Repeat("0", 31)
		taken := f.mustHold(NewMutex(other, "taken", &MutexOptions{Prefix: f.options.Prefix, Attempt: named + "1"}).Lock(ctx))
		r, gone := f.mustHold(rw.RLock(ctx)), f.mustHold(rw.RLock(ctx))
		m := f.lock(f.mutex(f.session, "mutex"))
		w, foreign := f.mustHold(f.rw(f.session, "two").Lock(ctx)), f.mustHold(f.rw(other, "three").Lock(ctx))
		s := f.mustHold(f.semaphore(f.session, 1).Acquire(ctx, 1))
		f.unlock(gone)
		both := NewRWMutex(f.session, f.ownName(), &MutexOptions{BothLayouts: true})
		twinned := f.mustHold(both.Lock(f.Context()))
		f.refuse([]refusal{
			{"a prefix that ends in a slash", fails(NewMutex(f.session, "one", &MutexOptions{Prefix: "/p/"}).Lock), nil},
			{"a long reason", with(MutexOptions{Reason: strings.Repeat("r", MaxReasonBytes+1)}), nil},
			{"an attempt that is not an ID", with(MutexOptions{Attempt: "one"}), nil},
			{"an attempt in capitals", with(MutexOptions{Attempt: named + "A"}), nil},
			{"an attempt of another session", fails(NewMutex(f.session, "taken", &MutexOptions{Prefix: f.options.Prefix, Attempt: taken.entry.attempt()}).TryLock), nil},
			{"a read-write lock in etcd's layout", fails(NewRWMutex(f.session, "one", &MutexOptions{EtcdLayout: true}).Lock), nil},
			{"an attempt in etcd's layout", with(MutexOptions{Attempt: named + "1", EtcdLayout: true}), nil},
			{"Downgrade of another lock's hold", func(ctx context.Context) error { _, err := rw.Downgrade(ctx, w); return err }, errNotOfLock},
			{"Downgrade of a mutex's hold", func(ctx context.Context) error { _, err := f.rw(f.session, "mutex").Downgrade(ctx, m); return err }, errNotOfLock},
			{"Downgrade of a reader", func(ctx context.Context) error { _, err := rw.Downgrade(ctx, r); return err }, errNotOfLock},
			{"Downgrade of another session's hold", func(ctx context.Context) error {
				_, err := f.rw(f.session, "three").Downgrade(ctx, foreign)
				return err
			}, errNotOfLock},
			{"Downgrade in both layouts", func(ctx context.Context) error { _, err := both.Downgrade(ctx, twinned); return err }, errBothLayouts},
			{"TryUpgrade of a writer", func(ctx context.Context) error { _, err := f.rw(f.session, "two").TryUpgrade(ctx, w); return err }, errNotOfLock},
			{"TryUpgrade of a semaphore's hold", func(ctx context.Context) error { _, err := rw.TryUpgrade(ctx, s); return err }, errNotOfLock},
			{"TryUpgrade of a released hold", func(ctx context.Context) error { _, err := rw.TryUpgrade(ctx, gone); return err }, ErrUnlocked},
			{"Verify of a released hold", gone.Verify, ErrUnlocked},
			{"the same lock twice", func(ctx context.Context) error {
				_, err := LockAll(ctx, f.mutex(f.session, "a"), f.mutex(f.session, "b"), f.mutex(other, "a"))
				return err
			}, nil},
			{"AskToRelease of an empty place", func(ctx context.Context) error { return f.session.AskToRelease(ctx, Place{}, "") }, nil},
			{"AskToRelease of a place without a revision", func(ctx context.Context) error {
				return f.session.AskToRelease(ctx, Place{Key: f.options.Prefix, State: Holding}, "")
			}, nil},
			{"AskToRelease with a long reason", func(ctx context.Context) error {
				return f.session.AskToRelease(ctx, Place{Key: r.Key(), Revision: r.granted, Lease: f.session.lease, State: Holding}, strings.Repeat("r", MaxReasonBytes+1))
			}, nil},
		})
		at := f.revision()
		if err := gone.Unlock(ctx); err != nil || f.commitsSince(at) != 0 {
			f.Errorf("second Unlock: %v; it changed the store %d times", err, f.commitsSince(at))
		}
		for what, h := range map[string]*Hold{"read": r, "mutex": m, "write": w, "of another session": foreign} {
			if err := h.Verify(ctx); err != nil {
				f.Errorf("bad input ended the hold (%s): %v", what, err)
			}
		}
	})
}

func TestBadSemaphores(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		limited := func(limit int64) *Semaphore {
			return NewSemaphore(f.session, "new", &SemaphoreOptions{Prefix: f.semaphores(), Limit: limit})
		}
		set := func(limit int64) func(context.Context) error {
			return func(ctx context.Context) error { return limited(0).SetLimit(ctx, limit) }
		}
		f.refuse([]refusal{
			{"a weight of 0", fails(acquire(limited(3), 0)), nil},
			{"a negative weight", fails(acquire(limited(3), -1)), nil},
			{"a weight above the limit", fails(acquire(limited(3), 4)), ErrWeightExceedsLimit},
			{"the largest weight", fails(acquire(limited(3), 1<<63-1)), ErrWeightExceedsLimit},
			{"no limit", fails(acquire(limited(0), 1)), ErrNoLimit},
			{"a negative limit", fails(acquire(limited(-1), 1)), nil},
			{"a huge limit", fails(acquire(limited(MaxLimit+1), 1)), nil},
			{"set to a negative limit", set(-1), nil},
			{"set to a huge limit", set(MaxLimit + 1), nil},
			{"Limit of a new semaphore", fails(limited(0).Limit), ErrNoLimit},
		})
		for _, garbage := range []string{"abc", "", "-1", "1.5", "99999999999999999999"} {
			f.store(limited(0).path+keys.Limit, garbage)
			f.refuse([]refusal{{"a stored limit of " + garbage, fails(acquire(limited(1), 1)), nil}, {"Limit of " + garbage, fails(limited(0).Limit), nil}})
		}
		f.store(limited(0).path+keys.Limit, "2")
		for _, garbage := range []string{"", "no JSON", "{}", `{"slots":"5-3"}`, `{"slots":"0-9999999999"}`, "[]"} {
			f.store(limited(0).path+keys.HoldersDir+"x", garbage)
			f.refuse([]refusal{{"a stored holder " + garbage, fails(acquire(limited(0), 1)), nil}})
			if _, err := limited(0).Places(f.Context()); err != nil {
				f.Errorf("Places with an invalid holder %q: %v", garbage, err)
			}
		}
	})
}

// store puts a value directly, without the recipes.
func (f *fixture) store(key, value string) {
	f.Helper()
	if _, err := f.client.Put(f.Context(), key, value); err != nil {
		f.Fatal(err)
	}
}

func TestBadElections(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		e, ctx := f.election(f.session), f.Context()
		large := strings.Repeat("v", 3<<20)
		etcds := NewElection(f.session, f.options.Prefix+"/etcds", &ElectionOptions{EtcdLayout: true})
		l, theirs := f.campaign(e, "v"), f.campaign(etcds, "v")
		transfer := func(l *Leadership, to string) func(context.Context) error {
			return func(ctx context.Context) error { return l.Transfer(ctx, to) }
		}
		f.refuse([]refusal{
			{"a transfer to an empty candidate", transfer(l, ""), ErrNoCandidate},
			{"a transfer to garbage", transfer(l, "\x00/%"), ErrNoCandidate},
			{"a transfer to a path", transfer(l, e.path+keys.QueueDir), ErrNoCandidate},
			{"a transfer to the leader's key", transfer(l, l.Key()), ErrNoCandidate},
			{"a transfer to the leader's own attempt", transfer(l, e.path+keys.QueueDir+l.hold.entry.attempt()), ErrNoCandidate},
			{"a transfer in etcd's layout", transfer(theirs, "x"), nil},
			{"a candidate of 3 MiB", func(ctx context.Context) error { _, err := e.Campaign(ctx, large); return err }, nil},
			{"a proclamation of 3 MiB", func(ctx context.Context) error { return l.Proclaim(ctx, large) }, nil},
			{"a prefix in etcd's layout", func(ctx context.Context) error {
				_, err := NewElection(f.session, "one", &ElectionOptions{Prefix: "/p", EtcdLayout: true}).Campaign(ctx, "v")
				return err
			}, nil},
			{"a long reason", func(ctx context.Context) error {
				_, err := NewElection(f.session, "one", &ElectionOptions{Prefix: f.options.Prefix, Reason: large}).Campaign(ctx, "v")
				return err
			}, nil},
		})
		for _, leading := range []*Leadership{l, theirs} {
			if err := leading.Verify(ctx); err != nil {
				f.Errorf("bad input ended the leadership: %v", err)
			}
			f.resign(leading)
		}
		f.refuse([]refusal{
			{"Proclaim after Resign", func(ctx context.Context) error { return l.Proclaim(ctx, "v") }, ErrUnlocked},
			{"Transfer after Resign", transfer(l, e.path+keys.QueueDir+keys.NewAttempt()), ErrUnlocked},
			{"Leader after Resign", fails(e.Leader), ErrNoLeader},
		})
	})
}

func TestBadQueues(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		q := f.workQueue(f.session)
		put := func(value string) func(context.Context) error {
			return func(ctx context.Context) error { _, err := q.Put(ctx, []byte(value)); return err }
		}
		f.refuse([]refusal{
			{"an item of 3 MiB", put(strings.Repeat("v", 3<<20)), nil},
			{"TryClaim on an empty queue", fails(q.TryClaim), ErrLocked},
			{"a long reason", fails(NewQueue(f.session, "one", &QueueOptions{Reason: strings.Repeat("r", MaxReasonBytes+1)}).Claim), nil},
		})
		for _, garbage := range []string{"", "x", "-1", "18446744073709551615", "18446744073709551616"} {
			f.store(q.path+keys.Last, garbage)
			f.refuse([]refusal{{"a last number of " + garbage, put("v"), ErrNotQueue}})
		}
		f.store(q.path+keys.Last, "7")
		f.put(q, "v")
		d := f.claim(q)
		f.ack(d)
		f.refuse([]refusal{{"Ack twice", d.Ack, ErrUnlocked}})
		if err := d.Unlock(f.Context()); err != nil {
			f.Errorf("Unlock after Ack: %v", err)
		}
		f.store(q.path+keys.ItemsDir+"garbage", "v")
		if d := f.claim(q); d.Item != "garbage" {
			f.Errorf("Claim returned item %q, want garbage", d.Item)
		} else {
			f.ack(d)
		}
	})
}

func TestBadGates(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		barrier := func(o BarrierOptions) func(context.Context) error { return NewBarrier(f.session, "one", &o).Hold }
		parties := func(n int) func(context.Context) error {
			return fails(NewDoubleBarrier(f.session, "one", n, &DoubleBarrierOptions{Prefix: f.options.Prefix}).Enter)
		}
		long, l := strings.Repeat("r", MaxReasonBytes+1), f.latch(f.session, "one")
		set := func(n int) func(context.Context) error {
			return func(ctx context.Context) error { return l.Set(ctx, n) }
		}
		down := func(id string) func(context.Context) error {
			return func(ctx context.Context) error { return l.CountDown(ctx, id) }
		}
		f.refuse([]refusal{
			{"a barrier's long reason", barrier(BarrierOptions{Reason: long}), nil},
			{"a barrier's prefix that ends in a slash", barrier(BarrierOptions{Prefix: "/p/"}), nil},
			{"no parties", parties(0), nil}, {"-1 parties", parties(-1), nil}, {"too many parties", parties(MaxParties + 1), nil},
			{"a double barrier's long reason", fails(NewDoubleBarrier(f.session, "one", 1, &DoubleBarrierOptions{Reason: long}).Enter), nil},
			{"a count of 0", set(0), nil}, {"a count of -1", set(-1), nil}, {"a huge count", set(MaxLatchCount + 1), nil},
			{"CountDown without a latch", down("a"), ErrNoLatch}, {"Wait without a latch", l.Wait, ErrNoLatch},
		})
		f.set(l, 3)
		f.refuse([]refusal{
			{"CountDown with an empty operation", down(""), ErrInvalidName}, {"CountDown with a long operation", down(strings.Repeat("o", 10<<10)), ErrInvalidName},
			{"Set with another count", set(2), ErrLatchCount},
		})
		for _, id := range []string{"\x00", "a/b", "\xff"} {
			if err := l.CountDown(f.Context(), id); err != nil {
				f.Errorf("CountDown with operation %q: %v", id, err)
			}
		}
		f.remaining(l, 0)
		for _, garbage := range []string{"many", "0", "-3", "99999999999999999999"} {
			f.store(l.flagKey().key, garbage)
			f.refuse([]refusal{
				{"CountDown with a stored count of " + garbage, down("a"), nil}, {"Wait with a stored count of " + garbage, l.Wait, nil},
				{"Set with a stored count of " + garbage, set(3), ErrLatchCount}, {"Count with a stored count of " + garbage, fails(l.Count), nil},
			})
		}
	})
}

// Garbage in a round's outcome key breaks the round for a waiting party.
func TestBadOutcomeBreaksTheRound(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		b := NewDoubleBarrier(f.session, "one", 2, &DoubleBarrierOptions{Prefix: f.options.Prefix})
		done := make(chan error, 1)
		go func() { done <- fails(b.Enter)(f.Context()) }()
		f.awaitKeys(b.rounds(), 1)
		dir, _, _ := strings.Cut(f.below(b.rounds())[0], keys.PartiesDir)
		f.store(dir+"outcome", "garbage")
		if err := <-done; !errors.Is(err, ErrBarrierBroken) {
			f.Errorf("Enter: %v, want ErrBarrierBroken", err)
		}
	})
}

func TestBadEpoch(t *testing.T) {
	f := newOwnStoreFixture(t)
	f.store(EpochKey, "garbage")
	f.refuse([]refusal{
		{"NewSession with an invalid epoch", func(ctx context.Context) error { _, err := NewSession(ctx, f.client, nil); return err }, nil},
		{"BumpEpoch of an invalid epoch", func(ctx context.Context) error { _, err := Tools.BumpEpoch(ctx, f.client); return err }, nil},
	})
	if leases, err := f.client.Leases(f.Context()); err != nil || len(leases.Leases) != 1 {
		t.Errorf("the store has leases %v, %v, want one", leases, err)
	}
}

// Two clusters have a lock with the same name. A guard for one cluster's lock refuses tokens of the other cluster.
func TestTokenOfAnotherCluster(t *testing.T) {
	ours, theirs := newFixture(t), newOwnStoreFixture(t)
	theirs.options = ours.options
	a, b := ours.lock(ours.mutex(ours.session, "one")).Token(), theirs.lock(theirs.mutex(theirs.session, "one")).Token()
	guard := fence.NewGuard(a.Fields().Resource)
	if err := guard.Advance(a); err != nil {
		t.Fatal(err)
	}
	if err := guard.Do(b, func() error { panic("the guard admitted a token of another cluster") }); !errors.Is(err, fence.ErrIncomparable) {
		t.Errorf("guard with a token of another cluster: %v", err)
	}
	text := a.String()
	for _, mangled := range []string{"", text[1:], text[:len(text)-1] + "\x00", text + " ", text + text, strings.ToUpper(text), strings.Replace(text, ":x:", ":s", 1)} {
		if token, err := fence.Parse(mangled); !errors.Is(err, fence.ErrMalformed) {
			t.Errorf("Parse(%q) = %s, %v", mangled, token, err)
		}
	}
	if token, err := fence.Parse(text); err != nil || token != a {
		t.Errorf("Parse(%q) = %s, %v", text, token, err)
	}
}
