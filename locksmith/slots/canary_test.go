package slots

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/recipes/coordtest"
)

const (
	oldKernel, newKernel, cloudKernel = "6.1.0-9-amd64", "6.1.0-21-amd64", "6.1.0-21-cloud-amd64"
)

func TestCanaries(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(t *testing.T, endpoint string) {
		client := newClient(t, endpoint)
		for name, test := range map[string]func(*testing.T, *Group){
			"an unhealthy one soaks again":         testUnhealthyCanary,
			"one must run the kernel":              testCanaryKernel,
			"without one there is a warning":       testNoCanary,
			"a waiter keeps its kernel current":    testWaiterKernel,
			"restarts go by stage":                 testRestartStages,
			"commands learn which rules they pass": testObjections,
		} {
			t.Run(name, func(t *testing.T) { test(t, newGroupAlone(t, client)) })
		}
	})
}

// decided returns what the grant and the plan say to a machine in the queue. It takes no slot.
func decided(t *testing.T, g *Group, want Request, now time.Time) (granted, planned error) {
	t.Helper()
	s, asks := snapshot(t, g), sibling(g, g.Name())
	asks.DryRun()
	turns := s.Turns(g.Name(), now)
	for _, r := range s.group(g.Name()).Queue {
		if _, refused := turns.Next(&r); r.ID == want.ID {
			planned = refused.Err()
		}
	}
	_, granted = asks.AcquireInTurn(t.Context(), want, now)
	return granted, planned
}

// wantWait checks why a machine waits for canaries; "" means that it may go.
func wantWait(t *testing.T, g *Group, want Request, now time.Time, why string) {
	t.Helper()
	granted, planned := decided(t, g, want, now)
	for _, err := range []error{granted, planned} {
		if why == "" && err != nil || why != "" && (refusalOf(t, err) != RefusedStage || !strings.Contains(err.Error(), why)) {
			t.Fatalf("%s gets %v, and the plan says %v, want %q", want.ID, granted, planned, why)
		}
	}
}

func debian(id, kernel string) Status { return Status{ID: id, Distribution: "debian", Kernel: kernel} }

func booting(id, kernel string) Request {
	return Request{ID: id, Stage: 1, Distribution: "debian", Kernel: kernel}
}

func laterRestart(g *Group, id string) Request {
	want := restartOn(g, id)
	want.Stage = 1
	return want
}

func testUnhealthyCanary(t *testing.T, g *Group) {
	setPolicy(t, g, Policy{Max: at(2), SoakSeconds: 3600}) // the limit leaves room beside the canary
	unit := sibling(g, "unit")
	reboot, restart := enqueue(t, g, booting("web", "")), enqueue(t, unit, laterRestart(g, "db"))
	bothWait := func(now time.Time, why string) {
		t.Helper()
		wantWait(t, g, reboot, now, why)
		wantWait(t, unit, restart, now, why)
	}
	canary := boot(t, g, debian("canary", newKernel))
	bothWait(noon, "")
	canary.Unhealthy, canary.Since = true, noon
	canary.report()
	bothWait(noon, "is not healthy")
	canary.crash()
	bothWait(noon, "does not respond")
	newFakeMonitor(t, g).run(statusTTL)
	bothWait(noon, "does not respond")
	canary.Unhealthy = false
	boot(t, g, canary.Status)
	recovered := snapshot(t, g).group(g.Name()).Standing.Returned[0]
	if recovered.IsZero() || recovered.Equal(canary.Since) {
		t.Fatalf("the soak begins at %v, not with the report", recovered)
	}
	bothWait(recovered.Add(59*time.Minute), "after the last return in stage 0")
	bothWait(recovered.Add(time.Hour), "")
}

func testCanaryKernel(t *testing.T, g *Group) {
	canary := boot(t, g, debian("canary", oldKernel))
	boot(t, g, debian("cloud canary", cloudKernel))
	boot(t, g, Status{ID: "other system", Distribution: "devuan", Kernel: newKernel})
	boot(t, g, Status{ID: "no canary", Stage: 1, Distribution: "debian", Kernel: newKernel})
	web := enqueue(t, g, booting("web", newKernel))
	wantWait(t, g, web, noon, "no canary has run kernel "+newKernel+" yet: canary of stage 0 runs "+oldKernel)
	for i := range 16 {
		enqueue(t, g, booting(fmt.Sprint(i), newKernel))
	}
	wantWait(t, g, enqueue(t, g, booting("cloud", cloudKernel)), noon, "")
	canary.crash()
	setPolicy(t, g, Policy{IgnoreMissing: true}) // even then
	wantWait(t, g, web, noon, "does not respond")
	boot(t, g, debian("canary", newKernel))
	wantWait(t, g, web, noon, "")
	boot(t, g, debian("canary", "6.12.43+deb13-amd64"))
	if s := turn(t, g, web, noon, ""); s.Warning != "" {
		t.Errorf("the grant warns: %s", s.Warning)
	}
}

func testNoCanary(t *testing.T, g *Group) {
	boot(t, g, debian("canary", oldKernel))
	first := enqueue(t, g, booting("a", cloudKernel))
	enqueue(t, g, booting("b", cloudKernel))
	enqueue(t, g, booting("c", newKernel))
	s := turn(t, g, first, noon, "")
	got := snapshot(t, g).CanaryWarnings(g.Name())
	if !strings.Contains(s.Warning, "(debian cloud-amd64)") || !slices.Equal(got, []string{"a, b: " + s.Warning}) {
		t.Errorf("the grant warns %q, and the snapshot %q", s.Warning, got)
	}
}

func testWaiterKernel(t *testing.T, g *Group) {
	boot(t, g, debian("canary", oldKernel))
	boot(t, g, debian("cloud canary", "6.12.9-cloud-amd64"))
	w := &Waiter{Group: g, Foreign: func(Record) string { return "" }}
	defer w.Detach()
	testenv.Must(t, w.Report(t.Context(), Status{ID: "web", Stage: 1, Distribution: "debian", Kernel: oldKernel}))
	for _, kernel := range []string{newKernel, "6.12"} {
		if _, err := w.Acquire(t.Context(), booting("web", kernel), noon); refusalOf(t, err) != RefusedStage {
			t.Fatalf("Acquire for %s returned %v", kernel, err)
		}
		wantWait(t, g, snapshot(t, g).group(g.Name()).Queue[0], noon, "kernel "+kernel+" yet")
	}
	boot(t, g, debian("canary", "6.12.9-amd64"))
	_, err := w.Acquire(t.Context(), booting("web", "6.12"), noon)
	testenv.Must(t, err)
}

func testRestartStages(t *testing.T, g *Group) {
	unit := sibling(g, "unit")
	setPolicy(t, g, Policy{Max: at(9), SoakSeconds: 3600})
	setPolicy(t, unit, Policy{Max: at(2)})
	canary := boot(t, g, Status{ID: "canary", Distribution: "debian", Wanted: "a kernel"})
	web, stranger := enqueue(t, unit, laterRestart(g, "web")), enqueue(t, unit, laterRestart(sibling(g, "other"), "x"))
	wantWait(t, unit, web, noon, "")
	first := grant(t, unit, restartOn(g, "canary"))
	wantWait(t, unit, web, noon, "canary of stage 0 comes before")
	wantWait(t, unit, stranger, noon, "")
	testenv.Must(t, first.ReleaseReturned(t.Context(), noon))
	later := noon.Add(time.Hour)
	wantWait(t, unit, web, later.Add(-time.Second), "waits 1h")
	wantWait(t, unit, web, later, "")

	setPolicy(t, unit, Policy{})
	failed, err := g.FailWithoutSlot(t.Context(), Record{Request: canary.Request()}, "503", noon)
	testenv.Must(t, err)
	wantWait(t, unit, web, later, "is not healthy")
	release(t, failed)
	canary.State = AgentFailed
	canary.report()
	wantWait(t, unit, web, later, "is not healthy")
	wantWait(t, unit, stranger, later, "")
}

func testObjections(t *testing.T, g *Group) {
	want := booting("web", newKernel)
	want.TakenBy = TakenByOperator
	objects := func(now time.Time, kinds ...Refusal) {
		t.Helper()
		written := lastWrite(t, g)
		got, err := g.Objections(t.Context(), want, now)
		isKind := func(e *RefusedError, kind Refusal) bool { return refusalOf(t, e) == kind }
		if err != nil || !slices.EqualFunc(got, kinds, isKind) || lastWrite(t, g) != written {
			t.Fatalf("the objections are %v, %v, want %q and no write", got, err, kinds)
		}
	}
	setPolicy(t, g, Policy{SoakSeconds: 600})
	boot(t, g, Status{ID: "long gone"}).crash()
	objects(noon, RefusedStage)
	forget(t, g, "long gone")
	objects(noon)
	setSchedule(t, g, Schedule{Blackouts: []string{"2000-01-01..3000-01-01 UTC"}, PauseBetweenSeconds: 60})
	testenv.Must(t, g.ReturnWithoutSlot(t.Context(), Request{ID: "canary"}, noon))
	objects(noon, RefusedClosed, RefusedTooSoon, RefusedStage)
	objects(noon.Add(time.Hour), RefusedClosed)
	boot(t, g, debian("canary", oldKernel))
	objects(noon.Add(time.Hour), RefusedClosed, RefusedStage)
	grant(t, g, want)
}

// TestCanariesAreCheap: a grant reads no more keys when there are ten times as many machines.
func TestCanariesAreCheap(t *testing.T) {
	t.Parallel()
	var read atomic.Int64
	client := newClient(t, coorddtest.Start(t), countKeys(&read))
	for name, test := range map[string]struct {
		others Status
		kernel string // "": a restart
	}{
		"a proven kernel": {debian("", newKernel), newKernel},
		"no canary":       {debian("", newKernel), cloudKernel},
		"a restart":       {Status{Wanted: "a kernel"}, ""},
	} {
		g := groupOf(client, name, "g")
		asks, want := g, booting("web", test.kernel)
		if test.kernel == "" {
			asks, want = sibling(g, "unit"), laterRestart(g, "web")
		}
		cost := func(size int) int64 {
			for i := range size {
				test.others.ID, test.others.Stage = fmt.Sprint(i), i%2
				boot(t, g, test.others)
			}
			read.Store(0)
			s := turn(t, sibling(g, asks.Name()), enqueue(t, asks, want), noon, "")
			defer release(t, s) // it reads the history
			return read.Load()
		}
		if few, many := cost(2), cost(20); many > few {
			t.Errorf("%s: a grant reads %d keys among few machines, and %d among many", name, few, many)
		}
	}
}

// TestSamplesDecideLikeTheList compares grants with plans while canaries of both releases come, change and go.
func TestSamplesDecideLikeTheList(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	client, outcomes := coordtest.Start(t).NewClient(t).Client, map[Refusal]int{}
	kernels := []string{oldKernel, newKernel, cloudKernel, "6.1.0-9-cloud-amd64"}
	for seed := range testenv.Rounds[uint64](4, 12) {
		rng, g := rand.New(rand.NewPCG(seed, 0)), groupOf(client, fmt.Sprint("seed-", seed), "g")
		unit, agents := sibling(g, "unit"), map[string]*fakeAgent{}
		queues := map[*Group][]Request{
			g:    {enqueue(t, g, booting("a", newKernel)), enqueue(t, g, booting("b", cloudKernel)), enqueue(t, g, booting("c", ""))},
			unit: {enqueue(t, unit, laterRestart(g, "d")), enqueue(t, unit, laterRestart(sibling(g, "other"), "e"))},
		}
		for step := range 12 {
			s := Status{ID: fmt.Sprint(rng.IntN(4)), Stage: rng.IntN(4) / 3, Kernel: kernels[rng.IntN(len(kernels))]}
			if rng.IntN(5) > 0 {
				s.Distribution, s.Unhealthy = "debian", rng.IntN(8) == 0
			}
			if a := agents[s.ID]; a != nil && rng.IntN(3) == 0 {
				a.crash()
				delete(agents, s.ID)
				newFakeMonitor(t, g).run(statusTTL)
			} else {
				agents[s.ID] = boot(t, g, s)
			}
			for asks, queue := range queues {
				for _, want := range queue {
					granted, planned := decided(t, asks, want, noon)
					if errors.Is(granted, ErrRefused) != (planned != nil) {
						t.Fatalf("seed %d, step %d: %s gets %v, the plan says %v", seed, step, want.ID, granted, planned)
					}
					outcomes[refusalOf(t, granted)]++
				}
			}
		}
	}
	if len(outcomes) != 4 {
		t.Errorf("the outcomes are %v, want grants, and refusals for the limit, the stage and the queue", outcomes)
	}
}

func TestSentencesOfEarlierReleases(t *testing.T) {
	s, err := DecodeStatus(&mvccpb.KeyValue{Value: []byte(`{"blocked":["all checks pass; they must pass for 30s"]}`)})
	if err != nil || !s.Reasons.Has(reason.Stabilizing) {
		t.Errorf("the status is %+v, %v", s, err)
	}
	for want, r := range map[string]Record{
		"old.service": {Request: Request{TakenBy: TakenByRestart, Reason: "restart of old.service"}},
		"new.service": {Request: Request{TakenBy: TakenByRestart, Reason: "restart of its alias", Unit: "new.service"}},
		"":            {Request: Request{TakenBy: TakenByOperator, Reason: "restart of the rack"}},
	} {
		if got := r.RestartedUnit(); got != want {
			t.Errorf("the unit of %+v is %q, want %q", r, got, want)
		}
	}
}
