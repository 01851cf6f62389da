package slots

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/coorddtest"
)

// beforeCommit calls f once, before the first conditional write of a client.
func beforeCommit(f func()) grpc.DialOption {
	var once sync.Once
	return grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any,
		cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if strings.HasSuffix(method, "/Txn") && strings.Contains(fmt.Sprint(req), "compare") {
			once.Do(f)
		}
		return invoke(ctx, method, req, reply, cc, opts...)
	})
}

// beforeRange calls f once, before the second page of a snapshot, which is the third read.
func beforeRange(f func()) grpc.DialOption {
	var reads atomic.Int32
	return grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any,
		cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if strings.HasSuffix(method, "/Txn") && reads.Add(1) == 3 {
			f()
		}
		return invoke(ctx, method, req, reply, cc, opts...)
	})
}

// TestGrantNeedsCurrentState changes the state between the decision for a grant and its
// transaction. The transaction must not succeed then.
func TestGrantNeedsCurrentState(t *testing.T) {
	endpoint := coorddtest.Start(t)
	want := Request{ID: "a", Zone: "z"}
	for name, test := range map[string]struct {
		change func(g *Group, fleet *Scope) error
		want   error
	}{
		"no change":     {func(*Group, *Scope) error { return nil }, nil},
		"group paused":  {func(g *Group, _ *Scope) error { return g.Pause(t.Context(), Pause{Reason: "x"}) }, ErrRefused},
		"fleet paused":  {func(_ *Group, f *Scope) error { return f.Pause(t.Context(), Pause{Reason: "x"}) }, ErrRefused},
		"limit lowered": {func(g *Group, _ *Scope) error { _, err := g.SetMax(t.Context(), 0); return err }, ErrFull},
		"cluster's limit lowered": {func(_ *Group, f *Scope) error {
			_, _, err := f.ChangePolicy(t.Context(), func(p *Policy) { p.Max = at(0) })
			return err
		}, ErrRefused},
		"slot taken":              {func(g *Group, _ *Scope) error { _, err := g.Acquire(t.Context(), Request{ID: "b"}); return err }, ErrFull},
		"place in the queue lost": {func(g *Group, _ *Scope) error { return g.Leave(t.Context(), want) }, ErrNotQueued},
	} {
		t.Run(name, func(t *testing.T) {
			quiet := newGroupAlone(t, newClient(t, endpoint))
			enqueue(t, quiet, want)
			lossy := newGroupAlone(t, newClient(t, endpoint, beforeCommit(func() {
				if err := test.change(quiet, quiet.Fleet); err != nil {
					t.Error(err)
				}
			})))
			if _, err := lossy.AcquireInTurn(t.Context(), want, noon); !errors.Is(err, test.want) {
				t.Errorf("AcquireInTurn returned %v, want %v", err, test.want)
			}
		})
	}
}

// TestDeadHolderComesBack: a machine shows that it is alive after it was declared dead
// and before the transaction that ends its slot.
func TestDeadHolderComesBack(t *testing.T) {
	endpoint := coorddtest.Start(t)
	for name, sign := range map[string]func(g *Group, s *Slot) error{
		"the agent reports": func(g *Group, _ *Slot) error {
			return g.Report(t.Context(), newLease(t, g.client), Status{ID: "late", State: "verifying"})
		},
		"the phase changes": func(_ *Group, s *Slot) error { return s.SetPhase(t.Context(), Back, "boot-2", "") },
	} {
		t.Run(name, func(t *testing.T) {
			quiet := newGroupAlone(t, newClient(t, endpoint))
			setPolicy(t, quiet, Policy{DeadHolder: ReleaseIfAbsent, DeadAfterSeconds: 60})
			late, err := quiet.Acquire(t.Context(), Request{ID: "late", TakenBy: TakenByAgent})
			if err != nil {
				t.Fatal(err)
			}
			if err := late.SetPhase(t.Context(), Rebooting, "boot-1", ""); err != nil {
				t.Fatal(err)
			}
			next := enqueue(t, quiet, Request{ID: "next"})
			lossy := newGroupAlone(t, newClient(t, endpoint, beforeCommit(func() {
				if err := sign(quiet, late); err != nil {
					t.Error(err)
				}
			})))
			r, err := late.Verify(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if _, err := lossy.AcquireInTurn(t.Context(), next, r.PhaseSince.Add(60*time.Second)); !errors.Is(err, ErrFull) {
				t.Errorf("AcquireInTurn returned %v, want ErrFull", err)
			}
			if st, err := quiet.Terms(t.Context()); err != nil || st.Standing.Failures != 0 {
				t.Errorf("the standing is %+v, %v, want no failures", st, err)
			}
		})
	}
}

// TestDryRun: changes write nothing, and a dead holder that is never released does not make Acquire repeat.
func TestDryRun(t *testing.T) {
	g := newGroupAlone(t, newClient(t, coorddtest.Start(t)))
	setPolicy(t, g, Policy{DeadHolder: ReleaseAfter, DeadAfterSeconds: 60})
	dead, next := acquire(t, g, "dead"), enqueue(t, g, Request{ID: "next"})
	before, err := g.State(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	g.DryRun()
	if _, err := g.AcquireInTurn(t.Context(), next, dead.Record.PhaseSince.Add(time.Hour)); !errors.Is(err, ErrFull) {
		t.Errorf("AcquireInTurn returned %v, want ErrFull", err)
	}
	if err := errors.Join(dead.Release(t.Context()), g.Fleet.Pause(t.Context(), Pause{})); err != nil {
		t.Error(err)
	}
	if after, err := g.State(t.Context()); err != nil || after.Revision != before.Revision {
		t.Errorf("the group is %+v, %v, want revision %d", after, err, before.Revision)
	}
}

// losesAnswer executes the first conditional write, calls f, and drops the answer.
func losesAnswer(f func()) grpc.DialOption {
	var writes atomic.Int32
	return grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any,
		cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		err := invoke(ctx, method, req, reply, cc, opts...)
		if err == nil && strings.HasSuffix(method, "/Txn") && strings.Contains(fmt.Sprint(req), "compare") && writes.Add(1) == 1 {
			f()
			return status.Error(codes.Unavailable, "the answer is lost")
		}
		return err
	})
}

// TestRetryAfterLostAnswer: a retry after a lost answer does not repeat a change that
// another client has undone since.
func TestRetryAfterLostAnswer(t *testing.T) {
	endpoint := coorddtest.Start(t)
	for name, test := range map[string]struct {
		do, since func(g *Group) error
		paused    bool
	}{
		"resume": {
			do:     func(g *Group) error { return g.Resume(t.Context(), "ann", noon) },
			since:  func(g *Group) error { return g.Pause(t.Context(), Pause{By: breakerName, Since: noon}) },
			paused: true,
		},
		"pause": {
			do:    func(g *Group) error { return g.Pause(t.Context(), Pause{By: "ann", Since: noon}) },
			since: func(g *Group) error { return g.Resume(t.Context(), "bob", noon) },
		},
		"remove": {
			do: func(g *Group) error { return g.RemoveDamaged(t.Context(), damageOf(t, g, "x"), "ann", "", noon) },
			since: func(g *Group) error {
				if _, err := g.SetMax(t.Context(), 9); err != nil {
					return err
				}
				_, err := g.Acquire(t.Context(), Request{ID: "x"})
				return err
			},
		},
		"remove, without a later change": {
			do:    func(g *Group) error { return g.RemoveDamaged(t.Context(), damageOf(t, g, "x"), "ann", "", noon) },
			since: func(*Group) error { return nil },
		},
	} {
		t.Run(name, func(t *testing.T) {
			quiet := newGroupAlone(t, newClient(t, endpoint))
			put(t, quiet, quiet.holderKey("x"), "no json")
			lossy := newGroupAlone(t, newClient(t, endpoint, losesAnswer(func() {
				if err := test.since(quiet); err != nil {
					t.Error(err)
				}
			})))
			if err := test.do(lossy); err != nil {
				t.Fatal(err)
			}
			s, err := quiet.Terms(t.Context())
			if err != nil || (s.Standing.Pause != nil) != test.paused {
				t.Errorf("the group is %+v, %v, want paused: %v", s, err, test.paused)
			}
		})
	}
}

// TestReleaseLeavesQueue: a release removes a queue entry that arrived late.
func TestReleaseLeavesQueue(t *testing.T) {
	g := newGroupAlone(t, newClient(t, coorddtest.Start(t)))
	for _, by := range []string{TakenByAgent, TakenByOperator} {
		s, err := g.Acquire(t.Context(), Request{ID: by, TakenBy: by})
		if err != nil {
			t.Fatal(err)
		}
		enqueue(t, g, Request{ID: by, TakenBy: TakenByAgent})
		release(t, s)
	}
	s, err := g.State(t.Context())
	if err != nil || s.Waiting != 1 {
		t.Errorf("the group is %+v, %v, want only the queue entry of the operator's slot", s, err)
	}
}

// TestHistoryOfWrongClocks: the history keeps the order of transactions and its newest
// events, independent of the clocks of the machines.
func TestHistoryOfWrongClocks(t *testing.T) {
	g := newGroupAlone(t, newClient(t, coorddtest.Start(t)))
	for _, year := range []int{2200, 1970, 2020, 1971} {
		if err := g.Pause(t.Context(), Pause{By: fmt.Sprint(year), Since: time.Date(year, 1, 2, 0, 0, 0, 0, time.UTC)}); err != nil {
			t.Fatal(err)
		}
	}
	events, err := g.History(t.Context(), 3)
	if err != nil || len(events) != 3 || events[0].By != "1970" || events[1].By != "2020" || events[2].By != "1971" {
		t.Errorf("the history is %+v, %v, want the events by 1970, 2020 and 1971", events, err)
	}
}

// TestWatchWakesForRoom: only changes that make room wake the waiting machines. Otherwise
// thousands would read every change.
func TestWatchWakesForRoom(t *testing.T) {
	endpoint := coorddtest.Start(t)
	var reads atomic.Int32
	quiet := newGroupAlone(t, newClient(t, endpoint))
	counted := newGroupAlone(t, newClient(t, endpoint, grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any,
		cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		reads.Add(1)
		return invoke(ctx, method, req, reply, cc, opts...)
	})))
	const rounds = 10
	var begun sync.Once
	var wg sync.WaitGroup
	defer wg.Wait()
	for broken := range counted.Watch(t.Context()) {
		state, err := counted.State(t.Context())
		if err := errors.Join(broken, err); err != nil {
			t.Fatal(err)
		}
		if state.Max == 9 {
			break
		}
		begun.Do(func() { wg.Go(func() { useSlots(t, quiet, rounds) }) })
	}
	const limit = 2 * (rounds + 2) // State reads the holders, and then counts the machines
	if n := reads.Load(); n > limit {
		t.Errorf("%d reads for %d released slots, want at most %d", n, rounds, limit)
	}
}

// useSlots takes one slot after another through all phases, and then raises the limit to 9.
func useSlots(t *testing.T, g *Group, rounds int) {
	for range rounds {
		s, err := g.Acquire(t.Context(), Request{ID: "a"})
		for _, phase := range []Phase{Draining, Rebooting, Back, Verifying} {
			if err == nil {
				err = s.SetPhase(t.Context(), phase, string(phase), "")
			}
		}
		if err == nil {
			err = s.Release(t.Context())
		}
		if err != nil {
			t.Error(err)
			break
		}
	}
	if _, err := g.SetMax(t.Context(), 9); err != nil {
		t.Error(err)
	}
}
