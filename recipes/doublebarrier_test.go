package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
)

func (f *fixture) double(s *Session, parties int) *DoubleBarrier {
	return NewDoubleBarrier(s, "one", parties, &DoubleBarrierOptions{Prefix: f.options.Prefix})
}

type admission struct {
	round *Round
	err   error
}

// enterLater enters on another goroutine and delivers the outcome.
func enterLater(ctx context.Context, b *DoubleBarrier) <-chan admission {
	done := make(chan admission, 1)
	go func() {
		r, err := b.Enter(ctx)
		done <- admission{r, err}
	}()
	return done
}

// awaitMembers returns once n parties are in.
func (f *fixture) awaitMembers(b *DoubleBarrier, n int) {
	f.Helper()
	ctx, cancel := context.WithCancel(f.Context())
	defer cancel()
	for range f.client.Watch(ctx, b.path, clientv3.WithPrefix(), clientv3.WithCreatedNotify()) {
		if len(f.members(b)) == n {
			return
		}
	}
	f.Fatal("the watch of the barrier broke")
}

func (f *fixture) members(b *DoubleBarrier) []string {
	f.Helper()
	return slices.DeleteFunc(f.below(b.rounds()), func(key string) bool { return !strings.Contains(key, "/"+keys.PartiesDir) })
}

// cleared fails the test if any key of the barrier remains.
func (f *fixture) cleared(b *DoubleBarrier) {
	f.Helper()
	if keys := f.below(b.path); len(keys) != 0 {
		f.Errorf("keys of the barrier remain: %v", keys)
	}
}

func (f *fixture) entered(done <-chan admission) *Round {
	f.Helper()
	e := <-done
	if e.err != nil {
		f.Fatal(e.err)
	}
	return e.round
}

func (f *fixture) broken(done <-chan admission) {
	f.Helper()
	if e := <-done; !errors.Is(e.err, ErrBarrierBroken) {
		f.Fatalf("Enter returned %v, %v", e.round, e.err)
	}
}

func leave(ctx context.Context, r *Round) <-chan error {
	return later(func() error { return r.Leave(ctx) })
}

func (f *fixture) left(rounds ...*Round) {
	f.Helper()
	var all []<-chan error
	for _, r := range rounds {
		all = append(all, leave(f.Context(), r))
	}
	for _, done := range all {
		if err := <-done; err != nil {
			f.Fatal(err)
		}
	}
}

func TestDoubleBarrierRounds(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		const parties = 3
		b := f.double(f.session, parties)
		var last int64
		for range 3 {
			f.commits("a round", 3*parties+1, func() error {
				var waiting []<-chan admission
				for i := range parties {
					waiting = append(waiting, enterLater(f.Context(), b))
					if i < parties-1 {
						f.awaitMembers(b, i+1)
					}
				}
				var rounds []*Round
				for _, done := range waiting {
					rounds = append(rounds, f.entered(done))
				}
				for _, r := range rounds {
					if r.Generation() != rounds[0].Generation() || r.Generation() <= last {
						f.Errorf("a party has generation %d, another %d; the last round had %d", r.Generation(), rounds[0].Generation(), last)
					}
				}
				last = rounds[0].Generation()
				first := leave(f.Context(), rounds[0])
				f.awaitMembers(b, parties-1)
				f.pending("Leave before the others", first)
				f.left(rounds[1:]...)
				return <-first
			})
			f.cleared(b)
		}
	})
}

func TestDoubleBarrierOfOneAndOfAll(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		for _, parties := range []int{1, MaxParties} {
			b := f.double(f.session, parties)
			var waiting []<-chan admission
			for range parties {
				waiting = append(waiting, enterLater(f.Context(), b))
			}
			var rounds []*Round
			for _, done := range waiting {
				rounds = append(rounds, f.entered(done))
			}
			f.left(rounds...)
			f.cleared(b)
		}
	})
}

// Parties that do not fit into a round wait for the next ones.
func TestDoubleBarrierTakesTurns(t *testing.T) {
	onEachStoreWithFaults(t, func(f *fixture, faults *faults) {
		const parties, rounds = 2, 4
		faults.set(everyNthWriteAnsweredLate(4))
		b := f.double(f.session, parties)
		var mu sync.Mutex
		in := map[int64]int{}
		var wg sync.WaitGroup
		for range parties * rounds {
			wg.Go(func() {
				r, err := b.Enter(f.Context())
				if err == nil {
					mu.Lock()
					in[r.Generation()]++
					mu.Unlock()
					err = r.Leave(f.Context())
				}
				if err != nil {
					f.Error(err)
				}
			})
		}
		wg.Wait()
		for generation, n := range in {
			if n != parties {
				f.Errorf("%d parties were in round %d, want 2", n, generation)
			}
		}
		if len(in) != rounds {
			f.Errorf("the parties had %d rounds, want 4", len(in))
		}
		f.cleared(b)
	})
}

func TestDoubleBarrierDeathBeforeReady(t *testing.T) {
	for what, end := range map[string]func(*fixture, *Session, context.CancelFunc){
		"closed": func(f *fixture, s *Session, _ context.CancelFunc) { s.Close() },
		"revoked": func(f *fixture, s *Session, _ context.CancelFunc) {
			if _, err := f.client.Revoke(f.Context(), s.Lease()); err != nil {
				f.Fatal(err)
			}
		},
		"gave up": func(_ *fixture, _ *Session, cancel context.CancelFunc) { cancel() },
		"deleted": func(f *fixture, s *Session, _ context.CancelFunc) {
			b := f.double(s, 3)
			if _, err := f.client.Delete(f.Context(), f.members(b)[1]); err != nil {
				f.Fatal(err)
			}
		},
	} {
		t.Run(what, func(t *testing.T) {
			onEachStore(t, func(f *fixture) {
				b := f.double(f.session, 3)
				other := openSession(f.T, f.client, 60)
				survivor := enterLater(f.Context(), b)
				f.awaitMembers(b, 1)
				ctx, cancel := context.WithCancel(f.Context())
				defer cancel()
				dying := enterLater(ctx, f.double(other, 3))
				f.awaitMembers(b, 2)
				end(f, other, cancel)
				f.broken(survivor)
				if e := <-dying; !errors.Is(e.err, ErrLost) && !errors.Is(e.err, context.Canceled) {
					f.Errorf("Enter of the party that ended returned %v, %v", e.round, e.err)
				}
				f.cleared(b)
				var waiting []<-chan admission
				for range 3 {
					waiting = append(waiting, enterLater(f.Context(), b))
				}
				var rounds []*Round
				for _, done := range waiting {
					rounds = append(rounds, f.entered(done))
				}
				f.left(rounds...)
				f.cleared(b)
			})
		})
	}
}

func TestDoubleBarrierDeathAfterReady(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		b := f.double(f.session, 2)
		other := openSession(f.T, f.client, 60)
		waiting := []<-chan admission{enterLater(f.Context(), b), enterLater(f.Context(), f.double(other, 2))}
		survivor, dying := f.entered(waiting[0]), f.entered(waiting[1])
		done := leave(f.Context(), survivor)
		f.awaitMembers(b, 1)
		f.pending("Leave before the other", done)
		if err := other.Close(); err != nil {
			f.Fatal(err)
		}
		if err := <-done; err != nil {
			f.Error(err)
		}
		if err := dying.Leave(f.Context()); !errors.Is(err, ErrSessionClosed) {
			f.Errorf("Leave of a closed session: %v", err)
		}
		f.cleared(b)
	})
}

// Leave returns a *LostError if the session ends while its party waits for the others.
func TestDoubleBarrierOwnDeathWhileLeaving(t *testing.T) {
	f := newFixture(t)
	other := openSession(t, f.client, 60)
	waiting := []<-chan admission{enterLater(t.Context(), f.double(f.session, 2)), enterLater(t.Context(), f.double(other, 2))}
	slow, leaver := f.entered(waiting[0]), f.entered(waiting[1])
	done := leave(t.Context(), leaver)
	f.awaitMembers(slow.barrier, 1)
	other.Close()
	var lost *LostError
	if err := <-done; !errors.As(err, &lost) {
		t.Errorf("Leave returned %v", err)
	}
	f.left(slow)
	f.cleared(slow.barrier)
}

// The next parties clear the rounds whose parties have all died.
func TestDoubleBarrierAfterAllDied(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		b := f.double(f.session, 2)
		for _, ready := range []bool{false, true} {
			dying := openSession(f.T, f.client, 60)
			waiting := []<-chan admission{enterLater(f.Context(), f.double(dying, 2))}
			f.awaitMembers(b, 1)
			if ready {
				waiting = append(waiting, enterLater(f.Context(), f.double(dying, 2)))
				for _, done := range waiting {
					f.entered(done)
				}
			}
			dying.Close()
			if len(f.members(b)) != 0 || len(f.below(b.path)) == 0 {
				f.Fatalf("want a round without parties after the session ended, got keys %v", f.below(b.path))
			}
			waiting = []<-chan admission{enterLater(f.Context(), b), enterLater(f.Context(), b)}
			f.left(f.entered(waiting[0]), f.entered(waiting[1]))
			f.cleared(b)
		}
	})
}

func TestDoubleBarrierPartiesDiffer(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		b := f.double(f.session, 2)
		first := enterLater(f.Context(), b)
		f.awaitMembers(b, 1)
		if _, err := f.double(f.session, 3).Enter(f.Context()); !errors.Is(err, ErrPartiesDiffer) {
			f.Errorf("Enter with another number of parties: %v", err)
		}
		second := enterLater(f.Context(), b)
		f.left(f.entered(first), f.entered(second))
		f.cleared(b)
		// A round that nobody has entered does not fix the number of parties.
		if _, err := f.client.Put(f.Context(), b.roundKey(), "7"); err != nil {
			f.Fatal(err)
		}
		r, err := f.double(f.session, 1).Enter(f.Context())
		if err != nil {
			f.Fatal(err)
		}
		f.left(r)
	})
}

func TestDoubleBarrierLostReplies(t *testing.T) {
	onEachStoreWithFaults(t, func(f *fixture, faults *faults) {
		faults.set(everyWriteAnsweredLate())
		b := f.double(f.session, 2)
		for range 3 {
			waiting := []<-chan admission{enterLater(f.Context(), b), enterLater(f.Context(), b)}
			f.left(f.entered(waiting[0]), f.entered(waiting[1]))
			f.cleared(b)
		}
	})
}

// Duplicates of requests that arrive much later restore no party and no visible round.
func TestDoubleBarrierLateDuplicates(t *testing.T) {
	onEachStoreWithFaults(t, func(f *fixture, faults *faults) {
		var late duplicates
		faults.set(late.fault)
		b := f.double(f.session, 2)
		for range 3 {
			waiting := []<-chan admission{enterLater(f.Context(), b)}
			f.awaitMembers(b, 1)
			late.arrive(f)
			if n := len(f.members(b)); n != 1 {
				f.Fatalf("wrong number of parties in the round: %d: %v", n, f.below(b.path))
			}
			waiting = append(waiting, enterLater(f.Context(), b))
			rounds := []*Round{f.entered(waiting[0]), f.entered(waiting[1])}
			late.arrive(f)
			if n := len(f.members(b)); n != 2 {
				f.Fatalf("wrong number of parties in the round: %d: %v", n, f.below(b.path))
			}
			f.left(rounds...)
			late.arrive(f)
			if n := len(f.members(b)); n != 0 {
				f.Fatalf("late requests restored a party: %v", f.below(b.path))
			}
		}
	})
}

// If Enter ends before its request reaches the store, the late request must not add the party.
func TestDoubleBarrierDelayedEnter(t *testing.T) {
	onEachStoreWithFaults(t, func(f *fixture, faults *faults) {
		var late duplicates
		b := f.double(f.session, 2)
		first := enterLater(f.Context(), b)
		f.awaitMembers(b, 1)
		ctx, cancel := context.WithCancel(f.Context())
		faults.set(func(c context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
			if isEnter(req) {
				late.sent = append(late.sent, req)
				cancel()
				return lostReply()
			}
			return send(c)
		})
		if _, err := b.Enter(ctx); !errors.Is(err, context.Canceled) {
			f.Fatal(err)
		}
		faults.set(nil)
		f.broken(first)
		late.arrive(f)
		if len(late.sent) == 0 || len(f.members(b)) != 0 {
			f.Errorf("%d late requests left %v", len(late.sent), f.below(b.path))
		}
	})
}

// A party that cannot withdraw at once withdraws in the background.
func TestDoubleBarrierWithdrawsLater(t *testing.T) {
	var faults faults
	f := newFixture(t, faults.option())
	b := f.double(openSession(t, f.client, 2), 2)
	ctx, cancel := context.WithCancel(t.Context())
	waiting := enterLater(ctx, b)
	f.awaitMembers(b, 1)
	var once sync.Once
	faults.set(func(c context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
		silent := false
		once.Do(func() { silent = true })
		if silent { // for as long as the first try lasts
			<-c.Done()
			return c.Err()
		}
		return send(c)
	})
	cancel()
	if e := <-waiting; !errors.Is(e.err, context.Canceled) {
		t.Fatal(e.err)
	}
	f.awaitBelow(b.path, 0)
	if err := b.session.Valid(); err != nil {
		t.Errorf("the session ended before the party withdrew: %v", err)
	}
}

func isEnter(req *pb.TxnRequest) bool {
	return slices.ContainsFunc(req.Success, func(op *pb.RequestOp) bool {
		put := op.GetRequestPut()
		return strings.Contains(string(put.GetKey()), "/"+keys.PartiesDir) && !put.GetIgnoreValue()
	})
}

// isBegin matches the confirmation of a party, which may begin the round.
func isBegin(req *pb.TxnRequest) bool {
	return slices.ContainsFunc(req.GetSuccess(), func(op *pb.RequestOp) bool {
		return string(op.GetRequestPut().GetValue()) == keys.RoundReady || isBegin(op.GetRequestTxn())
	})
}

// Parties that wait for the next round do not belong to this one: it begins even if they give up.
func TestDoubleBarrierBystanderGivesUp(t *testing.T) {
	onEachStoreWithFaults(t, func(f *fixture, faults *faults) {
		b := f.double(f.session, 2)
		begin, proceed := faults.holdUp(isBegin)
		waiting := []<-chan admission{enterLater(f.Context(), b), enterLater(f.Context(), b)}
		<-begin
		<-begin
		ctx, cancel := context.WithCancel(f.Context())
		holdUp := faults.fault
		faults.set(func(c context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
			if !isWrite(req) { // the bystander has found the round full, and reads it
				defer cancel()
			}
			return holdUp(c, req, send)
		})
		bystander := enterLater(ctx, b)
		if e := <-bystander; !errors.Is(e.err, context.Canceled) {
			f.Fatal(e.err)
		}
		proceed()
		f.left(f.entered(waiting[0]), f.entered(waiting[1]))
		// The bystander's request may have arrived after the end of the round and created the next one.
		if keys := f.below(b.rounds()); len(keys) != 0 {
			f.Errorf("keys of the barrier remain: %v", keys)
		}
	})
}

// The same if it is unknown whether the waiting party is in the round.
func TestDoubleBarrierAmbiguousBystanderGivesUp(t *testing.T) {
	onEachStoreWithFaults(t, func(f *fixture, faults *faults) {
		b := f.double(f.session, 2)
		begin, proceed := faults.holdUp(isBegin)
		waiting := []<-chan admission{enterLater(f.Context(), b), enterLater(f.Context(), b)}
		<-begin
		ctx, cancel := context.WithCancel(f.Context())
		holdUp := faults.fault
		faults.set(func(c context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
			if isEnter(req) {
				cancel()
				return lostReply()
			}
			return holdUp(c, req, send)
		})
		if _, err := b.Enter(ctx); !errors.Is(err, context.Canceled) {
			f.Fatal(err)
		}
		proceed()
		f.left(f.entered(waiting[0]), f.entered(waiting[1]))
		f.cleared(b)
	})
}

// A party that dies or gives up just before the round begins prevents it from beginning.
func TestDoubleBarrierDeathAtTheLastMoment(t *testing.T) {
	for what, end := range map[string]func(*fixture, *Session, context.CancelFunc){
		"died": func(f *fixture, s *Session, _ context.CancelFunc) {
			if _, err := f.client.Revoke(f.Context(), s.Lease()); err != nil {
				f.Fatal(err)
			}
		},
		"gave up": func(_ *fixture, _ *Session, cancel context.CancelFunc) { cancel() },
	} {
		t.Run(what, func(t *testing.T) {
			onEachStoreWithFaults(t, func(f *fixture, ofSurvivor *faults) {
				// If the other party reads the round late, it tries to begin it too. That must not pass for the survivor's try.
				var ofOther faults
				_, proceedOther := ofOther.holdUp(isBegin)
				other := openSession(f.T, dial(f.T, f.client.Endpoints()[0], ofOther.option()), 60)
				ctx, cancel := context.WithCancel(f.Context())
				defer cancel()
				b := f.double(f.session, 2)
				dying := enterLater(ctx, f.double(other, 2))
				f.awaitMembers(b, 1)
				begin, proceed := ofSurvivor.holdUp(isBegin)
				survivor := enterLater(f.Context(), b)
				<-begin
				end(f, other, cancel)
				f.awaitMembers(b, 1)
				proceedOther() // its key is gone, so the try fails instead of waiting for its timeout
				if e := <-dying; e.err == nil {
					f.Fatal("Enter succeeded without the second party")
				}
				proceed()
				f.broken(survivor)
				f.cleared(b)
			})
		})
	}
}

func TestD5DoubleBarrierWithBrokenWatches(t *testing.T) {
	for name := range stores {
		t.Run(name, func(t *testing.T) {
			f := newFixtureOn(t, name)
			option, mended := breakingWatches(2)
			proxy := newProxy(t, startStore(t, name))
			other := openSession(t, dial(t, proxy.endpoint(), option), 60)
			b := f.double(f.session, 2)
			first := enterLater(t.Context(), f.double(other, 2))
			<-mended
			f.compactBehind(proxy, other)
			select {
			case e := <-first:
				t.Fatalf("Enter returned %v, %v without the second party", e.round, e.err)
			default:
			}
			second := enterLater(t.Context(), b)
			far, near := f.entered(first), f.entered(second)
			done := leave(t.Context(), far)
			f.awaitMembers(b, 1)
			f.compactBehind(proxy, other)
			f.pending("Leave before the other", done)
			f.left(near)
			if err := <-done; err != nil {
				t.Error(err)
			}
			f.cleared(b)
		})
	}
}

// A party whose watch missed another party's death sees it when it reads again.
func TestDoubleBarrierDeathWhileDisconnected(t *testing.T) {
	f := newFixture(t)
	proxy := newProxy(t, startServer(t))
	other, dying := openSession(t, dial(t, proxy.endpoint()), 60), openSession(t, f.client, 60)
	first := enterLater(t.Context(), f.double(other, 3))
	f.awaitMembers(f.double(other, 3), 1)
	proxy.partition(true)
	second := enterLater(t.Context(), f.double(dying, 3))
	f.awaitMembers(f.double(other, 3), 2)
	dying.Close()
	f.compactBehind(proxy, other)
	f.broken(first)
	<-second
	f.cleared(f.double(other, 3))
}

// A party that reads that its own key is gone reports a loss, not a broken barrier.
func TestDoubleBarrierOwnDeathSeenByARead(t *testing.T) {
	onEachStoreWithFaults(t, func(f *fixture, faults *faults) {
		look, proceed := faults.holdUp(func(req *pb.TxnRequest) bool {
			return !isWrite(req) && len(req.Compare) > 0
		})
		other := openSession(f.T, f.client, 60)
		dead := enterLater(f.Context(), f.double(other, 2))
		<-look
		if _, err := f.client.Revoke(f.Context(), other.Lease()); err != nil {
			f.Fatal(err)
		}
		proceed()
		if e := <-dead; !errors.Is(e.err, ErrLost) {
			f.Fatalf("Enter returned %v, %v", e.round, e.err)
		}
	})
}

// checkRounds replays the store's history below a double barrier's path, with the notes of its parties: each party puts
// the generation to <path>/in after Enter and to <path>/out after Leave. It returns every violation.
func checkRounds(events []event, b *DoubleBarrier, parties int) (violations []string) {
	type round struct {
		members, entered, in, out int
		ready, broken             bool
	}
	rounds := map[string]*round{}
	of := func(generation string) *round {
		if rounds[generation] == nil {
			rounds[generation] = &round{}
		}
		return rounds[generation]
	}
	for _, ev := range events {
		reportViolation := func(format string, args ...any) {
			violations = append(violations, fmt.Sprintf("revision %d: ", ev.Revision)+fmt.Sprintf(format, args...))
		}
		switch key := ev.Key; {
		case key == b.path+"/in":
			r := of(ev.Value)
			if r.in++; !r.ready || r.in > parties {
				reportViolation("party %d of %d goes on after Enter, but the round's ready is %v", r.in, parties, r.ready)
			}
		case key == b.path+"/out":
			r := of(ev.Value)
			if r.out++; r.members > 0 {
				reportViolation("Leave of a party returned before %d others left", r.members)
			}
		case strings.HasPrefix(key, b.rounds()):
			generation, key, _ := strings.Cut(strings.TrimPrefix(key, b.rounds()), "/")
			r := of(generation)
			switch {
			case ev.Deleted && strings.HasPrefix(key, keys.PartiesDir):
				r.members--
			case strings.HasPrefix(key, keys.PartiesDir) && ev.Created != ev.Revision:
				if r.entered != parties {
					reportViolation("a party confirms after only %d entered", r.entered)
				}
			case strings.HasPrefix(key, keys.PartiesDir):
				r.members++
				if r.entered++; r.ready || r.broken || r.entered > parties {
					reportViolation("party %d enters a round that is over or full", r.entered)
				}
			case ev.Deleted:
				if r.members > 0 {
					reportViolation("the round was cleared with %d parties in it", r.members)
				}
			default:
				if r.ready || r.broken {
					reportViolation("the round has a second outcome %s", ev.Value)
				}
				r.ready, r.broken = ev.Value == keys.RoundReady, ev.Value == keys.RoundBroken
				if r.ready && (r.members != parties || r.entered != parties) {
					reportViolation("the round is ready with %d parties in it after %d entered", r.members, r.entered)
				}
			}
		}
	}
	return violations
}

// Several sessions go through many rounds while replies are lost, some parties give up, and sessions die.
func TestDoubleBarrierStress(t *testing.T) {
	onEachStoreWithFaults(t, func(f *fixture, faults *faults) {
		const parties, rounds = 4, 12
		b := f.double(f.session, parties)
		stop := f.record(b.path)
		faults.set(everyNthWriteAnsweredLate(5))
		finished, done := context.WithCancel(f.Context())
		defer done()
		var wg sync.WaitGroup
		for p := range parties {
			wg.Go(func() {
				defer done() // the first party to finish ends the test for all
				for passed, try := 0, 0; passed < rounds && finished.Err() == nil; try++ {
					ok, err := f.takePart(finished, p == 0 && try%4 == 1, parties)
					if err != nil {
						f.Error(err)
						return
					}
					if ok {
						passed++
					}
				}
			})
		}
		wg.Wait()
		events := stop()
		for _, v := range checkRounds(events, b, parties) {
			f.Error(v)
		}
		began := 0
		for _, ev := range events {
			if ev.Value == keys.RoundReady && ev.Created == ev.Revision {
				began++
			}
		}
		if began < rounds {
			f.Errorf("only %d rounds began, want 12", began)
		}
	})
}

// takePart goes through one round with a new session and notes Enter and Leave. With dies, the session ends during
// Enter.
func (f *fixture) takePart(ctx context.Context, dies bool, parties int) (passed bool, err error) {
	s, err := NewSession(ctx, f.client, &SessionOptions{TTLSeconds: 60})
	if err != nil {
		return false, nil // the test has ended
	}
	defer s.Close()
	b := f.double(s, parties)
	if dies {
		waiting := enterLater(ctx, b)
		s.Close()
		<-waiting
		return false, nil
	}
	r, err := b.Enter(ctx)
	switch {
	case ctx.Err() != nil, errors.Is(err, ErrBarrierBroken):
		return false, nil
	case err != nil:
		return false, err
	}
	note := func(what string) error {
		_, err := f.client.Put(f.Context(), b.path+what, fmt.Sprintf("%016x", r.Generation()))
		return err
	}
	if err := note("/in"); err != nil {
		return false, err
	}
	if err := r.Leave(f.Context()); err != nil {
		return false, err
	}
	return true, note("/out")
}

func TestRoundCheckerFindsViolations(t *testing.T) {
	b := &DoubleBarrier{object: object{path: "/p"}}
	put := func(key, value string) event { return event{Key: "/p/" + key, Value: value} }
	del := func(key string) event { return event{Key: "/p/" + key, Deleted: true} }
	both := []event{put("g/1/m/a", ""), put("g/1/m/b", ""), put("g/1/outcome", keys.RoundReady), put("in", "1"), put("in", "1")}
	for want, h := range map[string][]event{
		"":               append(slices.Clone(both), del("g/1/m/a"), del("g/1/m/b"), del("g/1/outcome"), put("out", "1"), put("out", "1")),
		"goes on":        {put("g/1/m/a", ""), put("in", "1")},
		"before 1":       append(slices.Clone(both), del("g/1/m/a"), put("out", "1")),
		"ready with 1":   {put("g/1/m/a", ""), put("g/1/outcome", keys.RoundReady)},
		"ready with 2":   {put("g/1/m/a", ""), del("g/1/m/a"), put("g/1/m/b", ""), put("g/1/m/c", ""), put("g/1/outcome", keys.RoundReady)},
		"over or full":   append(slices.Clone(both), put("g/1/m/c", "")),
		"second outcome": append(slices.Clone(both), put("g/1/outcome", keys.RoundBroken)),
		"confirms after": {put("g/1/m/a", ""), {Key: "/p/g/1/m/a", Created: 1, Revision: 2}},
		"cleared with":   append(slices.Clone(both), del("g/1/outcome")),
	} {
		got := strings.Join(checkRounds(h, b, 2), "; ")
		if want == "" && got != "" || !strings.Contains(got, want) {
			t.Errorf("checkRounds reported %q, want %q", got, want)
		}
	}
}
