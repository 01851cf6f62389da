package restart

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/pipeline/admission"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/coordtest"
)

const unit = "web.service"

// fake is a service manager. Its fields may be changed between calls.
type fake struct {
	restart func(context.Context) error
	after   []systemd.Unit // what Unit returns after a restart; the last one repeats
	mu      sync.Mutex
	looks   int // since the restart
	began   int // restarts
}

var well = systemdtest.Service(systemdtest.Running, "1")

func (f *fake) Restart(ctx context.Context, name string) error {
	f.mu.Lock()
	f.began++
	f.mu.Unlock()
	if name != unit {
		return fmt.Errorf("restart of %s", name)
	}
	if f.restart == nil {
		return nil
	}
	return f.restart(ctx)
}

func (f *fake) Unit(context.Context, string) (systemd.Unit, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.began == 0 || len(f.after) == 0 {
		return well, nil
	}
	f.looks++
	return f.after[min(f.looks, len(f.after))-1], nil
}

// fleet is a set of machines that share the slots of a unit.
type fleet struct {
	t      *testing.T
	server *coordtest.Server
}

// config returns the configuration for one machine, with a separate client and
// lock directory.
func (f *fleet) config(id string) Config {
	f.t.Helper()
	client := f.server.NewClient(f.t).Client
	g, err := slots.NewGroup(client, slots.DefaultPrefix, unitname.Group(unit))
	if err != nil {
		f.t.Fatal(err)
	}
	return Config{
		Request: admission.Request{Way: rules.Restart, SlotRequest: slots.Request{ID: id, Hostname: "host-" + id, BootID: "boot", Unit: unit}},
		Group:   g, LockDir: f.t.TempDir(), Report: func(string) {},
		Wait: time.Hour, StableFor: 10 * time.Second, Deadline: 10 * time.Minute,
	}
}

// record returns the record of the only holder, or an empty one.
func (f *fleet) record(c Config) slots.Record {
	f.t.Helper()
	s, err := c.Group.State(f.t.Context())
	if err != nil {
		f.t.Fatal(err)
	}
	if len(s.Holders) > 1 {
		f.t.Fatalf("%d machines hold the only slot: %+v", len(s.Holders), s.Holders)
	}
	if len(s.Holders) == 0 {
		return slots.Record{}
	}
	return s.Holders[0]
}

func (f *fleet) free(c Config) {
	f.t.Helper()
	if r := f.record(c); r.ID != "" {
		f.t.Fatalf("the slot is not free: %+v", r)
	}
}

// kept asserts that machine c has its slot, and that the record says why.
func (f *fleet) kept(c Config, why string) {
	f.t.Helper()
	if r := f.record(c); r.ID != c.ID || !strings.Contains(r.Failed, why) {
		f.t.Fatalf("the record is %+v, want one of %s with %q", r, c.ID, why)
	}
}

// isKept asserts that err is ErrKept that contains words.
func isKept(t *testing.T, err error, words string) {
	t.Helper()
	if !errors.Is(err, ErrKept) || !strings.Contains(err.Error(), words) {
		t.Fatalf("the error is %v, want ErrKept with %q", err, words)
	}
}

// TestRun runs each case in a synctest bubble, so that no wait takes time.
func TestRun(t *testing.T) {
	for name, test := range map[string]func(*testing.T, *fleet){
		"one after another":                           testOneAfterAnother,
		"first come, first served":                    testInTurn,
		"the next in the queue crashes":               testNextCrashes,
		"a failure stops the others":                  testFailureStops,
		"the next restart takes over a kept slot":     testTakeOver,
		"a unit that does not stay active":            testNotStable,
		"a check that passes later":                   testCheckPasses,
		"a unit that dies during a check that passes": testDiesDuringCheck,
		"a check that never passes":                   testCheckFails,
		"interrupted while waiting":                   testInterruptedWaiting,
		"blocked before and with the slot":            testBlocked,
		"a paused group":                              testPaused,
		"interrupted with a kept slot":                testInterruptedTakeOver,
		"interrupted during the restart":              testInterrupted,
		"superseded during the restart":               testSuperseded,
		"a failing check shows before the deadline":   testFailingCheckShows,
		"a kept slot needs room":                      testKeptWithoutRoom,
		"a restart that never ends":                   testDeadline,
		"killed while waiting":                        testReleaseWaiting,
		"killed before the restart":                   testReleaseHeld,
		"killed during the restart":                   testReleaseUnderWay,
		"cleaning up releases no other slot":          testReleaseOthers,
		"a missing unit":                              testNotFound,
		"a slot taken by hand":                        testByHand,
		"a slot of a machine with the same id":        testClone,
		"repeats a restart under another host name":   testRenamed,
		"a slot that an operator releases":            testSlotReleased,
		"two units of a group on one machine":         testSameMachine,
		"lost answers":                                testLostAnswers,
		"no answer of the store at the end":           testStoreGone,
		"no answer of the store at the beginning":     testStoreSilent,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, &fleet{t, coordtest.Start(t)}) })
		})
	}
}

func testOneAfterAnother(t *testing.T, f *fleet) {
	var mu sync.Mutex
	down, most := 0, 0
	systemd := func() *fake {
		return &fake{restart: func(context.Context) error {
			mu.Lock()
			down++
			most = max(most, down)
			mu.Unlock()
			time.Sleep(time.Minute)
			mu.Lock()
			down--
			mu.Unlock()
			return nil
		}}
	}
	begin := time.Now()
	var running sync.WaitGroup
	for i := range 5 {
		c := f.config(fmt.Sprint("m", i))
		running.Go(func() {
			if err := Run(t.Context(), c, systemd()); err != nil {
				t.Errorf("Run of %s returned %v", c.ID, err)
			}
		})
	}
	running.Wait()
	if took := time.Since(begin); most != 1 || took < 5*(time.Minute+10*time.Second) {
		t.Errorf("%d units restarted at once, want 1; all restarts took %v", most, took)
	}
	f.free(f.config("m0"))
}

// wait begins a restart, and returns when the restart waits for a slot.
func (f *fleet) wait(c Config, running *sync.WaitGroup, done func(error)) {
	f.t.Helper()
	waits := make(chan string, 100)
	c.Report = func(line string) { waits <- line }
	running.Go(func() { done(Run(f.t.Context(), c, &fake{})) })
	if line := <-waits; !strings.HasPrefix(line, "Still waiting: ") {
		f.t.Errorf("%s reported %q, want that it waits", c.ID, line)
	}
}

func testInTurn(t *testing.T, f *fleet) {
	holder := f.config("holder")
	slot := f.hold(holder)
	var mu sync.Mutex
	var order []string
	var running sync.WaitGroup
	want := []string{"c", "a", "d", "b"}
	for _, id := range want {
		f.wait(f.config(id), &running, func(err error) {
			mu.Lock()
			defer mu.Unlock()
			if order = append(order, id); err != nil {
				t.Errorf("Run of %s returned %v", id, err)
			}
		})
	}
	if err := slot.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	running.Wait()
	if !slices.Equal(order, want) {
		t.Errorf("the machines restarted in the order %q, want %q", order, want)
	}
}

// A machine loses its position in the queue soon after its process has ended.
func testNextCrashes(t *testing.T, f *fleet) {
	slot := f.hold(f.config("holder"))
	gone, client := f.config("gone"), f.server.NewClient(t)
	g, err := slots.NewGroup(client.Client, slots.DefaultPrefix, gone.Group.Name())
	if err != nil {
		t.Fatal(err)
	}
	gone.Group = g
	var running sync.WaitGroup
	f.wait(gone, &running, func(error) {})
	f.wait(f.config("next"), &running, func(err error) {
		if err != nil {
			t.Errorf("Run of the next machine returned %v", err)
		}
		client.Heal()
	})
	client.Partition()
	if err := slot.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	begin := time.Now()
	running.Wait()
	if took := time.Since(begin); took > 2*time.Minute {
		t.Errorf("the next machine waited for %v", took)
	}
}

func testFailureStops(t *testing.T, f *fleet) {
	bad, next := f.config("bad"), f.config("next")
	systemd := &fake{
		restart: func(context.Context) error {
			return errors.New("restart of web.service: failed; the unit is failed, exit-code, status 3")
		},
	}
	isKept(t, Run(t.Context(), bad, systemd), "restart of web.service: failed; the unit is failed, exit-code, status 3; host-bad keeps the restart lock")
	f.kept(bad, "exit-code, status 3")

	var said []string
	next.Report = func(line string) { said = append(said, line) }
	other := &fake{}
	err := Run(t.Context(), next, other)
	if !errors.Is(err, ErrNoSlot) || !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "host-bad holds the lock (restart of web.service: failed") {
		t.Errorf("Run returned %v, want ErrNoSlot that names the holder", err)
	}
	if len(said) != 1 || !strings.Contains(said[0], "host-bad holds the lock (restart of web.service: failed") {
		t.Errorf("the waiting machine reported %q, want one line about the holder", said)
	}
	if other.began != 0 {
		t.Error("the waiting machine restarted its unit")
	}
	f.kept(bad, "exit-code")
}

func testTakeOver(t *testing.T, f *fleet) {
	c := f.config("m")
	isKept(t, Run(t.Context(), c, &fake{restart: func(context.Context) error { return errors.New("bad") }}), "bad")
	fence := f.record(c).Fence
	again := &fake{restart: func(context.Context) error {
		if r := f.record(c); r.Fence != fence {
			t.Errorf("the machine has another slot than before: %+v", r)
		}
		return nil
	}}
	if err := Run(t.Context(), c, again); err != nil {
		t.Fatal(err)
	}
	f.free(c)
}

// testRenamed: the machine gets another name before it repeats the restart.
func testRenamed(t *testing.T, f *fleet) {
	for _, c := range []struct {
		hostname, boot string
		boots          []string
	}{{"new", "boot", nil}, {"host-m.example.com", "another", nil}, {"new", "another", []string{"boot"}}} {
		m := f.config("m")
		isKept(t, Run(t.Context(), m, &fake{restart: func(context.Context) error { return errors.New("bad") }}), "bad")
		m.Hostname, m.BootID, m.Boots = c.hostname, c.boot, c.boots
		if err := Run(t.Context(), m, &fake{}); err != nil {
			t.Errorf("Run of the renamed machine %+v returned %v", c, err)
		}
		f.free(m)
	}
}

func testClone(t *testing.T, f *fleet) {
	c, twin := f.config("m"), f.config("m")
	twin.Hostname, twin.BootID = "twin", "another"
	isKept(t, Run(t.Context(), c, &fake{restart: func(context.Context) error { return errors.New("bad") }}), "bad")
	systemd := &fake{}
	if err := Run(t.Context(), twin, systemd); !errors.Is(err, context.DeadlineExceeded) || systemd.began != 0 {
		t.Errorf("Run of the twin returned %v after %d restarts, want DeadlineExceeded and 0", err, systemd.began)
	}
	f.kept(c, "bad")
}

func testNotStable(t *testing.T, f *fleet) {
	c := f.config("m")
	again := well
	again.Invocation = "2"
	for words, after := range map[string][]systemd.Unit{
		"systemd started it again":               {well, well, again},
		"failed, signal, status 11":              {well, {Load: systemdtest.Loaded, Activity: systemdtest.Failed, Result: systemdtest.Signal, ExitStatus: 11}},
		"activating (auto-restart), exit-code":   {systemdtest.Service(systemdtest.AwaitingRestart, "")},
		"did not stay active: it is inactive (d": {systemdtest.Service(systemdtest.Inactive, "")},
	} {
		isKept(t, Run(t.Context(), c, &fake{after: after}), words)
		f.kept(c, words)
	}
	if err := Run(t.Context(), c, &fake{after: []systemd.Unit{{Load: systemdtest.Loaded, Activity: systemdtest.Inactive, Result: systemdtest.Success, OneShot: true}}}); err != nil {
		t.Errorf("Run returned %v for a oneshot unit that has finished", err)
	}
	f.free(c)
}

func testCheckPasses(t *testing.T, f *fleet) {
	c := f.config("m")
	done := c.LockDir + "/done"
	// The first call makes the file and fails, the second one finds it.
	c.Check = []string{"sh", "-c", "test -e " + done + " || { touch " + done + "; exit 1; }"}
	if err := Run(t.Context(), c, &fake{}); err != nil {
		t.Fatal(err)
	}
	f.free(c)
}

func testDiesDuringCheck(t *testing.T, f *fleet) {
	c, systemd := f.config("a"), &fake{}
	c.StableFor = 0
	c.Health = func(context.Context) (string, error) {
		systemd.after = append(systemd.after, systemdtest.Service(systemdtest.Running, "2"))
		return "", nil
	}
	isKept(t, Run(t.Context(), c, systemd), "systemd started it again")
}

func testCheckFails(t *testing.T, f *fleet) {
	c := f.config("m")
	c.Deadline, c.Check = 12*time.Second, []string{"sh", "-c", "echo no page; exit 7"}
	isKept(t, Run(t.Context(), c, &fake{}), `was not healthy within 12s: sh: exit code 7: no page`)
	f.kept(c, "no page")
}

func testInterruptedWaiting(t *testing.T, f *fleet) {
	holder, c := f.config("holder"), f.config("m")
	isKept(t, Run(t.Context(), holder, &fake{restart: func(context.Context) error { return errors.New("bad") }}), "bad")
	ctx, cancel := context.WithCancel(t.Context())
	c.Report = func(string) { cancel() }
	err := Run(ctx, c, &fake{})
	if !errors.Is(err, ErrNoSlot) || !errors.Is(err, context.Canceled) {
		t.Errorf("Run returned %v, want ErrNoSlot", err)
	}
	f.kept(holder, "bad")
}

// A retry that cannot begin does not release the slot that was kept after a failure.
func testInterruptedTakeOver(t *testing.T, f *fleet) {
	c := f.config("m")
	isKept(t, Run(t.Context(), c, &fake{restart: func(context.Context) error { return errors.New("bad") }}), "bad")
	ctx, cancel := context.WithCancel(t.Context())
	slot := f.hold(c)
	cancel()
	turn := c.newTurn()
	turn.Hold(slot)
	isKept(t, c.begin(ctx, turn, &fake{}), "before that: bad")
	f.kept(c, "bad")
}

// testKeptWithoutRoom: a unit that is active may be serving, whatever its own check says before the restart.
func testKeptWithoutRoom(t *testing.T, f *fleet) {
	c := f.config("m")
	isKept(t, Run(t.Context(), c, &fake{restart: func(context.Context) error { return errors.New("bad") }}), "bad")
	other, err := c.Group.FailWithoutSlot(t.Context(), slots.Record{Request: slots.Request{ID: "other"}}, "it has crashed", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	c.FailingFor = 2 * time.Second
	down := health.AsOutage(errors.New("connection refused"))
	for name, results := range map[string][]error{
		"checks that pass": {nil},
		"a silent agent":   {errors.New("no answer")},
		"one failed check": {down, nil},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		waits := c
		waits.Check = []string{"false"}
		waits.Health = checksReturn(results...)
		waits.Report = func(string) { cancel() } // the first line says that it waits, or that it restarts
		err := Run(ctx, waits, &fake{})
		if !errors.Is(err, ErrNoSlot) || !strings.Contains(err.Error(), "keeps the slot") {
			t.Errorf("with %s, the restart ends with %v, want that it has waited with its slot", name, err)
		}
		cancel()
	}
	c.Health = checksReturn(down)
	isKept(t, Run(t.Context(), c, &fake{restart: func(context.Context) error { return errors.New("worse") }}), "worse")
	if err := other.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	f.kept(c, "worse")
}

// checksReturn returns health checks with these results. The last result repeats.
func checksReturn(results ...error) func(context.Context) (string, error) {
	calls := 0
	return func(context.Context) (string, error) {
		calls++
		return "", results[min(calls, len(results))-1]
	}
}

func testInterrupted(t *testing.T, f *fleet) {
	c := f.config("m")
	ctx, cancel := context.WithCancel(t.Context())
	systemd := &fake{restart: func(ctx context.Context) error {
		cancel()
		<-ctx.Done()
		return ctx.Err()
	}}
	isKept(t, Run(ctx, c, systemd), "interrupted before web.service was healthy")
	f.kept(c, "interrupted")
}

// testSuperseded: the slot passes to the newer restart without a failure, and no other machine gets it in between.
func testSuperseded(t *testing.T, f *fleet) {
	c := f.config("m")
	c.IsSuperseded = func(context.Context) bool { return true }
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	time.AfterFunc(c.StableFor/2, cancel)
	if err := Run(ctx, c, &fake{}); !errors.Is(err, ErrSuperseded) {
		t.Errorf("Run returned %v, want ErrSuperseded", err)
	}
	if err := Release(t.Context(), c); err != nil {
		t.Errorf("Release returned %v", err)
	}
	if r := f.record(c); r.ID != c.ID || r.Failed != "" {
		t.Errorf("the record is %+v, want one of %s without a failure", r, c.ID)
	}

	newer := &fake{}
	if err := Run(t.Context(), c, newer); err != nil || newer.began != 1 {
		t.Errorf("the newer restart returned %v after %d restarts", err, newer.began)
	}
	f.free(c)
}

func testFailingCheckShows(t *testing.T, f *fleet) {
	c := f.config("m")
	var said []string
	c.Report = func(line string) { said = append(said, line) }
	var failures int
	var note string
	c.Health = func(context.Context) (string, error) {
		if failures == 1 {
			note = f.record(c).Note
		}
		if failures++; failures < 10 {
			return "", fmt.Errorf("answer %d is 404", failures)
		}
		return "", nil
	}
	if err := Run(t.Context(), c, &fake{}); err != nil {
		t.Fatal(err)
	}

	const checking = "Checking that web.service stays healthy"
	want := []string{
		"Restarting web.service", checking, "web.service is not healthy yet, because the check fails: answer 1 is 404", checking,
		"web.service is healthy",
	}
	if !slices.Equal(said, want) || !strings.Contains(note, "answer 1 is 404") {
		t.Errorf("the machine reported %q, and its slot had the note %q; want %q", said, note, want)
	}
	events, err := c.Group.History(t.Context(), 10)
	if err != nil || strings.Contains(fmt.Sprint(events), "404") {
		t.Errorf("the history of a restart that has succeeded is %v, %v", events, err)
	}
}

func testDeadline(t *testing.T, f *fleet) {
	c := f.config("m")
	isKept(t, Run(t.Context(), c, &fake{restart: func(ctx context.Context) error {
		<-ctx.Done()
		return fmt.Errorf("the job did not finish: %w", ctx.Err())
	}}), "the job did not finish")
	f.kept(c, "the job did not finish")
}

// hold takes a slot like Run and then stops, like a process that is killed.
func (f *fleet) hold(c Config) *slots.Slot {
	f.t.Helper()
	turn := c.newTurn()
	if err := c.awaitTurn(f.t.Context(), turn); err != nil {
		f.t.Fatal(err)
	}
	return turn.Slot()
}

func testPaused(t *testing.T, f *fleet) {
	c := f.config("m")
	if err := c.Group.Pause(t.Context(), slots.Pause{By: "ann", Reason: "a storm"}); err != nil {
		t.Fatal(err)
	}
	var said []string
	c.Report = func(line string) {
		said = append(said, line)
		if err := c.Group.Resume(t.Context(), "ann", time.Now()); err != nil {
			t.Error(err)
		}
	}
	f.hold(c)
	if len(said) != 1 || !strings.Contains(said[0], "paused by ann") || !strings.Contains(said[0], "a storm") {
		t.Errorf("the machine reported %q, want one line about the pause", said)
	}
}

func testReleaseHeld(t *testing.T, f *fleet) {
	c := f.config("m")
	f.hold(c)
	for range 2 {
		if err := Release(t.Context(), c); err != nil {
			t.Errorf("Release returned %v", err)
		}
		f.free(c)
	}
}

// Release removes a killed process from the queue.
func testReleaseWaiting(t *testing.T, f *fleet) {
	slot := f.hold(f.config("holder"))
	c := f.config("m")
	lease, err := f.server.NewClient(t).Grant(t.Context(), 3600)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Group.Enqueue(t.Context(), lease.ID, c.Want()); err != nil {
		t.Fatal(err)
	}
	if err := Release(t.Context(), c); err != nil {
		t.Errorf("Release returned %v", err)
	}
	if err := slot.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	begin := time.Now()
	f.hold(f.config("next"))
	if took := time.Since(begin); took > pollInterval {
		t.Errorf("the next machine waited for %v", took)
	}
}

func testReleaseUnderWay(t *testing.T, f *fleet) {
	c := f.config("m")
	if err := f.hold(c).SetPhase(t.Context(), slots.Rebooting, "boot", c.progressNote()); err != nil {
		t.Fatal(err)
	}
	isKept(t, Release(t.Context(), c), "the restart of web.service was killed before the unit was healthy")
	f.kept(c, "was killed before")
	if err := Release(t.Context(), c); err != nil {
		t.Errorf("a second Release returned %v", err)
	}
	f.kept(c, "was killed before")
}

func testReleaseOthers(t *testing.T, f *fleet) {
	c := f.config("m")
	slot, err := c.Group.Acquire(t.Context(), slots.Request{ID: "m", TakenBy: "locksmithctl"})
	if err != nil {
		t.Fatal(err)
	}
	if err := Release(t.Context(), c); err != nil {
		t.Errorf("Release returned %v", err)
	}
	if _, err := slot.Verify(t.Context()); err != nil {
		t.Errorf("Release ended a slot that an operator took: %v", err)
	}
	if err := slot.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	// Release does not touch the slot of a restart that still runs.
	lock, err := c.tryLockMachine()
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()
	slot = f.hold(c)
	if err := Release(t.Context(), c); err != nil {
		t.Errorf("Release returned %v", err)
	}
	if _, err := slot.Verify(t.Context()); err != nil {
		t.Errorf("Release ended the slot of a restart that still runs: %v", err)
	}
}

func testNotFound(t *testing.T, f *fleet) {
	c := f.config("m")
	err := Run(t.Context(), c, &systemdtest.Manager{})
	if err == nil || !strings.Contains(err.Error(), "systemd reports not-found") {
		t.Errorf("Run of a missing unit returned %v", err)
	}
	f.free(c)
}

func testByHand(t *testing.T, f *fleet) {
	c := f.config("m")
	c.Wait = time.Minute
	slot, err := c.Group.Acquire(t.Context(), slots.Request{ID: "m", TakenBy: "locksmithctl"})
	if err != nil {
		t.Fatal(err)
	}
	if err := Run(t.Context(), c, &fake{}); err == nil || !strings.Contains(err.Error(), "m holds the lock (taken by hand)") {
		t.Errorf("Run returned %v, want an error that names the operator's slot", err)
	}
	if _, err := slot.Verify(t.Context()); err != nil {
		t.Errorf("Run ended the operator's slot: %v", err)
	}
}

func testSlotReleased(t *testing.T, f *fleet) {
	c := f.config("m")
	var said []string
	c.Report = func(line string) { said = append(said, line) }
	unlock := func(context.Context) error {
		slot, err := c.Group.Find(t.Context(), "m")
		return errors.Join(err, slot.Release(t.Context()))
	}
	if err := Run(t.Context(), c, &fake{restart: unlock}); err != nil {
		t.Errorf("Run returned %v for a healthy unit", err)
	}
	if !slices.Contains(said, "Somebody had released the restart lock already") {
		t.Errorf("the reports %q do not mention the released slot", said)
	}
	systemd := &fake{restart: func(ctx context.Context) error { return errors.Join(unlock(ctx), errors.New("bad")) }}
	if err := Run(t.Context(), c, systemd); err == nil || !strings.Contains(err.Error(), "bad; somebody had released the restart lock") {
		t.Errorf("Run returned %v, want an error about the unit and the slot", err)
	}
	f.free(c)
}

func testSameMachine(t *testing.T, f *fleet) {
	one, other := f.config("m"), f.config("m")
	other.LockDir, other.Unit = one.LockDir, "other.service"
	lock, err := one.tryLockMachine()
	if err != nil {
		t.Fatal(err)
	}
	one.Wait = time.Minute
	var said []string
	one.Report = func(line string) { said = append(said, line) }
	const busy = "another restart of this group is running on this machine"
	if err := Run(t.Context(), one, &fake{}); err == nil || !strings.Contains(err.Error(), busy) {
		t.Errorf("Run returned %v, want an error about the other restart", err)
	}
	if !slices.Equal(said, []string{"Still waiting: " + busy}) {
		t.Errorf("the restart reported %q, want that it waits for the other one", said)
	}
	lock.Close()
	f.hold(other) // the process was killed; a restart of another unit must not use its slot
	if err := Run(t.Context(), one, &fake{}); err == nil || !strings.Contains(err.Error(), "restart of other.service") {
		t.Errorf("Run returned %v, want an error that names the other unit", err)
	}
	if r := f.record(one); !other.isOurs(r) {
		t.Errorf("the record is %+v, want that of the other unit", r)
	}
}

// Run does not repeat a transaction after a lost answer.
func testLostAnswers(t *testing.T, f *fleet) {
	c := f.config("m")
	client := f.server.NewClient(t)
	g, err := slots.NewGroup(client.Client, slots.DefaultPrefix, c.Group.Name())
	if err != nil {
		t.Fatal(err)
	}
	c.Group = g
	systemd := &fake{restart: func(context.Context) error { client.DropReplies(2, coordtest.BreakConnection); return nil }}
	client.DropReplies(3, coordtest.BreakConnection)
	if err := Run(t.Context(), c, systemd); err != nil {
		t.Fatal(err)
	}
	if systemd.began != 1 {
		t.Errorf("the unit was restarted %d times, want 1", systemd.began)
	}
	f.free(f.config("m"))
}

func testStoreGone(t *testing.T, f *fleet) {
	c := f.config("m")
	client := f.server.NewClient(t)
	g, err := slots.NewGroup(client.Client, slots.DefaultPrefix, c.Group.Name())
	if err != nil {
		t.Fatal(err)
	}
	c.Group = g
	isKept(t, Run(t.Context(), c, &fake{restart: func(context.Context) error { client.Partition(); return nil }}), "its slot was not released")
	if r := f.record(f.config("m")); r.Note != c.progressNote() {
		t.Errorf("the record is %+v, want a restart that is under way", r)
	}
}

func testStoreSilent(t *testing.T, f *fleet) {
	c := f.config("m")
	client := f.server.NewClient(t)
	client.Partition()
	g, err := slots.NewGroup(client.Client, slots.DefaultPrefix, c.Group.Name())
	if err != nil {
		t.Fatal(err)
	}
	c.Group = g
	systemd := &fake{}
	err = Run(t.Context(), c, systemd)
	if !errors.Is(err, ErrNoSlot) || !strings.Contains(err.Error(), "the store has not answered") || systemd.began != 0 {
		t.Errorf("Run returned %v after %d restarts, want ErrNoSlot and 0", err, systemd.began)
	}
}

// testBlocked: a restart waits without a slot while it is blocked, and asks again when it has got one.
func testBlocked(t *testing.T, f *fleet) {
	c, systemd := f.config("a"), &fake{}
	c.Admission.Quorum = func(context.Context) reason.List {
		if f.record(c).ID == "" {
			return nil
		}
		return reason.List{reason.New(reason.Quorum, "no quorum")}
	}
	c.Wait = time.Minute
	if err := Run(t.Context(), c, systemd); !errors.Is(err, ErrNoSlot) || !strings.Contains(err.Error(), "no quorum") || systemd.began > 0 {
		t.Fatalf("after %d restarts, the error is %v; want none, and ErrNoSlot with the reason", systemd.began, err)
	}
	f.free(c)

	failures := 5
	c.Admission.Quorum = func(context.Context) reason.List {
		if failures == 0 {
			return nil
		}
		failures--
		f.free(c)
		return reason.List{reason.New(reason.Quorum, "no answer")}
	}
	if err := Run(t.Context(), c, systemd); err != nil || failures > 0 || systemd.began != 1 {
		t.Fatalf("%d restarts with %d failures to come: %v; want one restart after the last", systemd.began, failures, err)
	}
}
