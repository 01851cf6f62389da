package agent

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/window"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/coordtest"
)

// explored is the length of the input sequences. TestExplore tries all of them from every
// situation of every journey. If two sequences lead to the same situation, it continues
// only once.
var explored = flag.Int("explore", 2, "how many inputs from each situation of a journey TestExplore tries")

// journeys are typical runs. Each letter is the first letter of an input's name: s step,
// c health checks, l logind's answer, b boot, p programs.
var journeys = []string{
	"ssssssbssss",       // a reboot and a good return
	"ssssssbcssssscsss", // a return that fails, and a repair
	"lsssssssss",        // logind refuses
	"llssssssss",        // logind does not answer, and reboots
	"psssssssss",        // a program before the reboot fails
}

const (
	inputStep = iota
	inputRequest
	inputBlocker
	inputWindow
	inputChecks
	inputLogind
	inputPrograms
	inputRestart
	inputBoot
	inputOther
)

var letters = map[rune]int{'s': inputStep, 'c': inputChecks, 'l': inputLogind, 'p': inputPrograms, 'b': inputBoot}

// roots returns all prefixes of all journeys.
func roots() (sequences [][]int) {
	for _, journey := range journeys {
		var sequence []int
		for _, letter := range journey {
			sequences = append(sequences, slices.Clone(sequence))
			sequence = append(sequence, letters[letter])
		}
		sequences = append(sequences, sequence)
	}
	return sequences
}

// explorer runs the machine m1 through a sequence of inputs, in a group with one slot
// that other machines want too.
type explorer struct {
	*world
	open, shut *window.Schedule
	closed     bool
	paused     bool
	cancelled  bool        // shutdown -c has stopped the current attempt
	taken      *slots.Slot // by another machine
	going      bool        // logind has accepted a reboot
	drained    bool        // programs before a reboot have run, and those after it have not
	violations []string    // of the rules
}

// inputs are all events that can happen to the machine. apply returns false if the event
// cannot happen now.
var inputs = [...]struct {
	name  string
	apply func(e *explorer) bool
}{
	inputStep: {"step", (*explorer).step},
	inputRequest: {"the request begins or ends", func(e *explorer) bool {
		if e.machine.wanted != nil {
			e.machine.wanted = nil
		} else {
			e.machine.wanted = []string{"a new kernel"}
		}
		return true
	}},
	inputBlocker: {"a blocker begins or ends", func(e *explorer) bool {
		if e.machine.blocks != nil {
			e.machine.blocks = nil
		} else {
			e.machine.blocks = reason.List{{Code: reason.Inhibitor, Detail: "apt"}}
		}
		return true
	}},
	inputWindow: {"the window opens or closes", func(e *explorer) bool { e.closed = !e.closed; e.schedule(); return true }},
	inputChecks: {"the health checks fail or pass again", func(e *explorer) bool {
		if e.machine.sick == "" {
			e.machine.sick = "nginx is not active"
		} else {
			e.machine.sick = ""
		}
		return true
	}},
	inputLogind: {"logind accepts, refuses, or does not answer", func(e *explorer) bool {
		switch {
		case e.machine.refuse == nil:
			e.machine.refuse = errRefused
		case errors.Is(e.machine.refuse, errRefused):
			e.machine.refuse = bus.ErrUncertain
		default:
			e.machine.refuse = nil
		}
		return true
	}},
	inputPrograms: {"the programs before the reboot succeed or fail", func(e *explorer) bool {
		if e.machine.before == nil {
			e.machine.before = errors.New("exit status 1")
		} else {
			e.machine.before = nil
		}
		return true
	}},
	inputRestart: {"the agent is restarted", func(e *explorer) bool { e.restart(); e.schedule(); return e.agent.State() == Starting }},
	inputBoot: {"the machine is booted", func(e *explorer) bool {
		e.boot()
		e.schedule()
		e.going, e.machine.down, e.cancelled = false, false, false
		return true
	}},
	inputOther: {"another machine takes or releases the slot", func(e *explorer) bool {
		if e.taken != nil {
			s := e.taken
			e.taken = nil
			return s.Release(e.Context()) == nil
		}
		var err error
		e.taken, err = e.group.Acquire(e.Context(), slots.Request{ID: "m0", TakenBy: slots.TakenByOperator})
		return err == nil
	}},
	{"shutdown -c", func(e *explorer) bool {
		was := e.machine.down || e.machine.placeholder
		e.cancelled = e.cancelled || e.machine.placeholder
		e.going, e.machine.down, e.machine.placeholder = false, false, false
		return was
	}},
	{"the group is paused", func(e *explorer) bool {
		was := e.paused
		e.pause(&e.group.Scope)
		e.paused = true
		return !was
	}},
	{"an operator releases the machine's slot", func(e *explorer) bool {
		s, err := e.group.Find(e.Context(), "m1")
		if err != nil {
			return false
		}
		return s.Unlock(e.Context(), "ann", "", e.now) == nil
	}},
}

// step executes one step of the agent and checks it against the rules.
func (e *explorer) step() bool {
	if e.agent.over {
		return false
	}
	before, had := e.record()
	owned := e.agent.slot() != nil
	_, err := e.agent.Step(e.Context(), e.now)
	for err == nil && e.agent.state.isCleared() { // the reboot follows its last check at once
		_, err = e.agent.Step(e.Context(), e.now)
	}
	e.now = e.now.Add(time.Second)
	if err != nil && !(e.machine.down && errors.Is(err, errGoingDown)) {
		e.addViolation("a step failed: %v", err)
	}
	e.cancelled = e.cancelled && slices.Contains([]State{Holding, Draining, Rebooting}, e.agent.State())
	after, has := e.record()
	if had && has {
		e.checkRecord(before, after)
	}
	had = had && owned // without a slot, the agent has none to release
	if had && (!has || after.Fence != before.Fence) {
		e.checkRelease(before)
	}
	if e.agent.State() == Idle && e.drained && !had {
		e.addViolation("the agent is idle, but the machine is still drained")
	}
	return true
}

// checkRecord checks what a step changed in the slot's record.
func (e *explorer) checkRecord(before, after slots.Record) {
	if before.Phase == slots.Rebooting && (after.Phase == slots.Back || after.Phase == slots.Verifying && !after.StayedUp) && before.BootID == e.machine.bootID() {
		e.addViolation("the record says that the machine is back, but it was not booted")
	}
}

// checkRelease checks that the agent was allowed to release the slot. r is its last record.
func (e *explorer) checkRelease(r slots.Record) {
	switch r.Phase {
	case slots.Back, slots.Verifying:
		if e.machine.sick != "" {
			e.addViolation("the slot was released although the checks do not pass")
		}
		if r.BootID != e.machine.bootID() {
			e.addViolation("the slot was released under boot id %s, but the machine runs under %s", r.BootID, e.machine.bootID())
		}
	}
	if e.going {
		e.addViolation("the slot was released while the machine goes down")
	}
	if e.drained {
		e.addViolation("the slot of a drained machine was released")
	}
}

// checkAction checks an action that the agent requested from the machine.
func (e *explorer) checkAction(call string) {
	switch {
	case call == "before":
		e.drained = true
	case strings.HasPrefix(call, "after"):
		e.drained = e.drained && e.machine.after != nil
	case call == "reboot" && e.going: // logind ignores a second request
	case call == "reboot":
		r, held := e.record()
		switch {
		case !held || r.TakenBy != slots.TakenByAgent || r.Fence != e.agent.slot().Fence():
			e.addViolation("the agent asked logind for a reboot without the slot")
		case r.Phase != slots.Rebooting || r.BootID != e.machine.bootID():
			e.addViolation("the agent asked logind for a reboot that is not in the record: %+v", r)
		case e.machine.wanted == nil:
			e.addViolation("the agent asked logind for a reboot without a request")
		case e.closed:
			e.addViolation("the agent asked logind for a reboot outside the window")
		case e.machine.blocks != nil:
			e.addViolation("the agent asked logind for a reboot that a blocker forbids")
		case e.paused:
			e.addViolation("the agent asked logind for a reboot during a pause")
		case e.cancelled:
			e.addViolation("the agent asked logind for a reboot after shutdown -c")
		}
		e.going = e.machine.refuse == nil || errors.Is(e.machine.refuse, bus.ErrUncertain)
		e.machine.down = e.going
	}
}

func (e *explorer) addViolation(format string, args ...any) {
	e.violations = append(e.violations, fmt.Sprintf(format, args...))
}

func (e *explorer) record() (r slots.Record, held bool) {
	s, err := e.group.Find(e.Context(), "m1")
	if err != nil {
		return slots.Record{}, false
	}
	return s.Record, true
}

func (e *explorer) schedule() {
	e.agent.Schedule = e.open
	if e.closed {
		e.agent.Schedule = e.shut
	}
}

// situation returns all state on which the next steps depend.
func (e *explorer) situation() string {
	a, m := e.agent, e.machine
	r, held := e.record()
	state, err := e.group.State(e.Context())
	if err != nil || len(state.Holders) > 1 {
		e.Fatalf("%d machines hold the only slot: %v", len(state.Holders), err)
	}
	return fmt.Sprint(
		a.state, a.requests.Wanted != "", a.slot() != nil, a.slot() != nil && held && a.slot().Fence() == r.Fence,
		a.journal.Drained == "", a.journal.Drained == a.BootID, a.over, a.aborted.why != nil, a.aborted.next, a.aborted.retryAt.After(e.now),
		min(e.now.Sub(a.since), 4*time.Second), a.BootID == m.bootID(),
		m.wanted != nil, m.blocks != nil, m.sick, m.refuse, m.before != nil, m.down, e.closed, e.paused, e.cancelled, e.going, e.drained,
		held, r.Phase, r.Failed != "", r.BootID == m.bootID(), e.taken != nil, state.Waiting,
	)
}

// inMemory is inWorld on a store without a disk, and with a state directory in memory.
func inMemory(t *testing.T, test func(w *world)) {
	inWorld(t, func(w *world) {
		var err error
		if w.state, err = os.MkdirTemp("/dev/shm", "agent-test-"); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { os.RemoveAll(w.state) })
		w.client = coordtest.Start(t).NewClient(t).Client
		test(w)
	})
}

// play runs a sequence on a new machine and group. ok is false if one of the inputs could
// not happen.
func play(base *world, open, shut *window.Schedule, run int, sequence []int) (e *explorer, ok bool) {
	group, err := slots.NewGroup(base.client, fmt.Sprintf("test/%s/%d", base.Name(), run), "web")
	if err != nil {
		base.Fatal(err)
	}
	e = &explorer{open: open, shut: shut, world: &world{
		T: base.T, client: base.client, group: group, now: noon, machine: &simulated{wanted: []string{"a new kernel"}},
		health: config.Health{Deadline: 2 * time.Second}, state: filepath.Join(base.state, fmt.Sprint(run)),
	}}
	if err := os.Mkdir(e.state, 0o700); err != nil {
		base.Fatal(err)
	}
	e.machine.did = e.checkAction
	e.restart()
	e.schedule()
	for _, i := range sequence {
		if !inputs[i].apply(e) {
			return e, false
		}
	}
	return e, true
}

// TestExplore tries every sequence of up to explored inputs from every situation of the
// journeys, and checks each step of the agent against the rules.
func TestExplore(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	inMemory(t, func(w *world) {
		open, err := window.New(window.Config{}, "m1", time.UTC)
		if err != nil {
			t.Fatal(err)
		}
		shut, err := window.New(window.Config{Blackouts: []window.Blackout{{From: "2000-01-01", To: "2100-01-01"}}}, "m1", time.UTC)
		if err != nil {
			t.Fatal(err)
		}
		x := exploration{world: w, open: open, shut: shut, seen: map[string]bool{}}
		for _, sequence := range roots() {
			if !x.try(sequence) {
				t.Fatalf("an input of the journey cannot happen: %s", describe(sequence))
			}
		}
		t.Logf("the journeys lead to %d situations", len(x.found))
		deepest := testenv.Rounds(1, *explored)
		for depth := 1; depth <= deepest; depth++ {
			frontier := x.found
			x.found = nil
			for _, sequence := range frontier {
				for i := range inputs {
					if depth < deepest || i == inputStep || i == inputOther { // other inputs only prepare a violation
						x.try(append(sequence[:len(sequence):len(sequence)], i))
					}
				}
			}
			t.Logf("%d more inputs: %d new situations, %d runs in total", depth, len(x.found), x.runs)
		}
	})
}

// exploration records what was tried.
type exploration struct {
	*world
	open, shut *window.Schedule
	seen       map[string]bool // situations
	found      [][]int         // sequences that led to new ones
	runs       int
}

// try plays a sequence, and reports whether all of its inputs could happen.
func (x *exploration) try(sequence []int) (ok bool) {
	x.runs++
	e, ok := play(x.world, x.open, x.shut, x.runs, sequence)
	defer e.kill()
	if len(e.violations) > 0 {
		x.Fatalf("%s; inputs: %s", strings.Join(e.violations, "; "), describe(sequence))
	}
	if situation := e.situation(); ok && !x.seen[situation] {
		x.seen[situation] = true
		x.found = append(x.found, sequence)
	}
	return ok
}

func describe(sequence []int) string {
	var names []string
	for _, i := range sequence {
		names = append(names, inputs[i].name)
	}
	return strings.Join(names, ", ")
}

// TestExplorerReportsViolations violates each rule: the explorer must report it.
func TestExplorerReportsViolations(t *testing.T) {
	steps := func(n int) []int { return make([]int, n) }
	inMemory(t, func(w *world) {
		schedule, err := window.New(window.Config{}, "m1", time.UTC)
		if err != nil {
			t.Fatal(err)
		}
		for i, test := range []struct {
			sequence []int
			do       func(e *explorer)
			want     string
		}{
			{steps(2), func(e *explorer) { e.checkAction("reboot") }, "without the slot"},
			{steps(4), func(e *explorer) { e.checkAction("reboot") }, "not in the record"},
			{steps(5), func(e *explorer) { e.machine.wanted = nil; e.checkAction("reboot") }, "without a request"},
			{steps(5), func(e *explorer) { e.closed = true; e.checkAction("reboot") }, "outside the window"},
			{steps(5), func(e *explorer) { e.machine.blocks = reason.List{{}}; e.checkAction("reboot") }, "a blocker forbids"},
			{steps(5), func(e *explorer) { e.paused = true; e.checkAction("reboot") }, "during a pause"},
			{steps(5), func(e *explorer) { e.cancelled = true; e.checkAction("reboot") }, "after shutdown -c"},
			{steps(6), func(e *explorer) {
				e.going = true
				e.release(e.agent.slot())
				e.checkRelease(slots.Record{Phase: slots.Rebooting})
			}, "while the machine goes down"},
			{steps(6), func(e *explorer) { e.checkRelease(slots.Record{Phase: slots.Held}) }, "of a drained machine"},
			{nil, func(e *explorer) {
				e.machine.sick = "x"
				e.checkRelease(slots.Record{Request: slots.Request{BootID: "boot-0"}, Phase: slots.Verifying})
			}, "checks do not pass"},
			{nil, func(e *explorer) {
				e.checkRelease(slots.Record{Request: slots.Request{BootID: "boot-9"}, Phase: slots.Verifying})
			}, "under boot id boot-9"},
			{nil, func(e *explorer) {
				e.checkRecord(slots.Record{Request: slots.Request{BootID: e.machine.bootID()}, Phase: slots.Rebooting}, slots.Record{Phase: slots.Back})
			}, "was not booted"},
		} {
			e, _ := play(w, schedule, schedule, i, test.sequence)
			if len(e.violations) > 0 {
				t.Fatalf("case %d: the explorer reported %q before the violation", i, e.violations)
			}
			test.do(e)
			if got := strings.Join(e.violations, "; "); !strings.Contains(got, test.want) {
				t.Errorf("case %d: the explorer reported %q, want %q (the agent is %s)", i, got, test.want, e.agent.State())
			}
			e.kill()
		}
	})
}
