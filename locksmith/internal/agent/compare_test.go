package agent

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// combination is one state of the store and of the machine.
type combination struct {
	state   State       // of the agent
	drained bool        // the machine
	slot    bool        // the store has one with the machine's id; the rest describes it
	program string      // that took it
	phase   slots.Phase // of it
	boot    string      // of it: this, earlier (the machine remembers it) or unknown
	claim   string      // of it: none, own or other
	name    string      // of its host: same or other
}

func (c combination) isBack() bool {
	return c.phase == slots.Back || c.phase == slots.Verifying || c.phase == slots.Rebooting && c.boot != "this"
}

// isOwn reports whether the slot is that of this machine, and not of a clone.
func (c combination) isOwn() bool {
	switch {
	case c.boot == "this":
		return true
	case c.claim != "none":
		return c.claim == "own"
	case c.boot == "earlier":
		return true
	}
	return c.state == Starting && c.name == "same"
}

func (c combination) byAgent() bool { return c.program == slots.TakenByAgent }

// answers is the table of all combinations, as the comment of compare has it: the first row that
// matches applies.
var answers = []struct {
	store   string
	does    string
	matches func(c combination) bool
	want    action // for a machine that is not drained; a drained one is never left alone
}{
	{"no slot of the machine", "nothing; if the machine is drained, it runs the health checks and the `after` hooks",
		func(c combination) bool { return !c.slot }, noAction},
	{"a slot that an operator or another program took for the machine", "leaves it, and names the program and the command that releases it",
		func(c combination) bool { return !c.byAgent() && !c.isBack() }, leaveAlone},
	{"a slot of another machine with the same machine ID", "the same",
		func(c combination) bool { return !c.isOwn() }, leaveAlone},
	{"its slot, from before the last boot", "releases it; if it has just booted or is drained, after the health checks and the `after` hooks",
		func(c combination) bool { return c.isBack() || c.boot != "this" }, verifyAndRelease},
	{"its slot, which `locksmithctl reboot` has just taken", "leaves it, and names the command",
		func(c combination) bool { return c.claim == "none" && c.state == Idle }, leaveAlone},
	{"its slot, from this boot", "continues the reboot, or cancels it and releases the slot",
		func(c combination) bool { return true }, resume},
}

func combinations() (all []combination) {
	for _, state := range []State{Starting, Idle, Queued} {
		for _, drained := range []bool{false, true} {
			all = append(all, combination{state: state, drained: drained})
			for _, program := range []string{slots.TakenByAgent, slots.TakenByOperator, "fleetlock"} {
				for _, phase := range []slots.Phase{slots.Held, slots.Draining, slots.Rebooting, slots.Back, slots.Verifying} {
					for _, boot := range []string{"this", "earlier", "unknown"} {
						for _, claim := range []string{"none", "own", "other"} {
							for _, name := range []string{"same", "other"} {
								all = append(all, combination{state, drained, true, program, phase, boot, claim, name})
							}
						}
					}
				}
			}
		}
	}
	return all
}

func TestCompare(t *testing.T) {
	used := map[int]bool{}
	for _, c := range combinations() {
		a := &Agent{state: c.state}
		a.BootID, a.Self.ID, a.Self.Hostname = "this", "m1", "web-3"
		a.journal.State = journal.State{Boots: []string{"earlier", "this"}, Claims: []string{"own"}}
		if c.drained {
			a.journal.Drained = "earlier"
		}
		var r *slots.Record
		if c.slot {
			r = &slots.Record{Request: slots.Request{ID: "m1", Group: "web", TakenBy: c.program, BootID: c.boot, Claim: c.claim, Hostname: "web-3.example.com", Reason: "a new kernel"}, Phase: c.phase}
			if c.claim == "none" {
				r.Claim = ""
			}
			if c.name == "other" {
				r.Hostname = "web-4"
			}
		}
		row := 0
		for !answers[row].matches(c) {
			row++
		}
		used[row] = true
		want := answers[row].want
		if c.drained && (want == noAction || want == leaveAlone) {
			want = undrain
		}
		got, why := a.compare(r)
		if got != want {
			t.Errorf("%+v: the answer is %d, want %d: %s", c, got, want, answers[row].store)
		}
		if answers[row].want == leaveAlone && !strings.HasSuffix(why, "locksmithctl --group web unlock "+r.Hostname) {
			t.Errorf("%+v: %q does not name the command that helps", c, why)
		}
	}
	if len(used) != len(answers) {
		t.Errorf("only the rows %v of the table are used", used)
	}
}

// TestDocsHaveTheAnswers compares the list in the comment of compare with the table that TestCompare checks.
func TestDocsHaveTheAnswers(t *testing.T) {
	docs, err := os.ReadFile("compare.go")
	if err != nil {
		t.Fatal(err)
	}
	want := "//\n"
	for _, row := range answers {
		want += fmt.Sprintf("//   - %s: %s\n", row.store, row.does)
	}
	if !strings.Contains(string(docs), want+"//\n") {
		t.Errorf("compare.go must have this list:\n\n%s", want)
	}
}

// withState gives the machine a state directory, as the unit does.
func withState(t *testing.T, test func(w *world)) {
	inWorld(t, func(w *world) {
		w.state = t.TempDir()
		w.restart()
		test(w)
	})
}

// restore puts a slot back into the store, as a restored backup does.
func (w *world) restore(r slots.Record) {
	w.Helper()
	if _, err := w.group.Acquire(w.Context(), r.Request); err != nil {
		w.Fatal(err)
	}
	slot, err := w.group.Find(w.Context(), r.ID)
	if err == nil && r.Phase != slots.Held {
		err = slot.SetPhase(w.Context(), r.Phase, r.BootID, r.Note)
	}
	if err != nil {
		w.Fatal(err)
	}
}

// TestRestoredSlot: a running agent releases each slot that its machine ever had.
func TestRestoredSlot(t *testing.T) {
	for _, phase := range []slots.Phase{slots.Held, slots.Draining, slots.Rebooting} {
		for boots := range 3 { // since the backup
			t.Run(fmt.Sprintf("%s, %d boots ago", phase, boots), func(t *testing.T) {
				withState(t, func(w *world) {
					w.steps(Idle, Queued, Holding)
					backup := w.agent.slot().Record
					backup.Phase = phase
					w.machine.wanted = nil
					w.steps(GivingUp, Idle)
					for range boots {
						w.machine.wanted = []string{"a new kernel"}
						w.steps(Queued, Holding, Draining, Rebooting, Rebooting, Gone)
						w.boot()
						w.steps(Verifying, Idle)
					}
					w.machine.calls = nil
					w.restore(backup)
					w.now = w.now.Add(comparePoll)
					if boots == 0 {
						w.steps(Holding, GivingUp, Idle)
					} else {
						w.steps(Idle)
						w.history(slots.Released, "the store was restored")
					}
					w.phases()
					if len(w.machine.calls) > 0 {
						t.Errorf("the agent called %q on a machine that was not drained", w.machine.calls)
					}
				})
			})
		}
	}
}

// TestRestoredSlotWhileBackingOff: the agent releases it, and still waits.
func TestRestoredSlotWhileBackingOff(t *testing.T) {
	withState(t, func(w *world) {
		w.steps(Idle, Queued, Holding)
		backup := w.agent.slot().Record
		w.machine.blocks = reason.List{{Code: reason.Inhibitor, Detail: "a backup runs"}}
		w.steps(GivingUp, BackingOff)
		w.restore(backup)
		w.now = w.now.Add(comparePoll)
		w.steps(BackingOff)
		w.phases()
	})
}

// TestReturnsAfterUnlock: the operator releases the slot of a machine that is down. When the
// machine is back, it must work again. Where missing machines do not count, it takes no slot for that.
func TestReturnsAfterUnlock(t *testing.T) {
	withState(t, func(w *world) {
		w.setPolicy(func(p *slots.Policy) { p.IgnoreMissing = true })
		w.goesDown()
		slot, err := w.group.Find(t.Context(), "m1")
		if err != nil {
			t.Fatal(err)
		}
		if err := slot.Unlock(t.Context(), "ann", "power supply", w.now); err != nil {
			t.Fatal(err)
		}
		w.take("m0", slots.TakenByAgent) // the others continue
		w.machine.sick = "still starting"
		w.boot()
		w.steps(Verifying, Verifying)
		w.restart()
		w.steps(Verifying)
		w.machine.sick = ""
		w.steps(Idle)
		if want := []string{"before", "reboot", "after rebooted=true"}; !slices.Equal(w.machine.calls, want) {
			t.Errorf("the calls were %q, want %q", w.machine.calls, want)
		}
		w.phases(slots.Held)
		w.history(slots.Returned, "released before")
		w.restart()
		w.steps(Idle)
		if len(w.machine.calls) != 3 {
			t.Errorf("a restart of the agent caused the calls %q", w.machine.calls[3:])
		}
	})
}

// TestRenamedMachine: the machine gets another name while it is down for a reboot by
// locksmithctl, whose record has no claim.
func TestRenamedMachine(t *testing.T) {
	for _, name := range []string{"one.example.com", "db-9"} {
		withState(t, func(w *world) {
			w.machine.wanted = nil
			w.steps(Idle)
			slot, err := w.group.Acquire(t.Context(), slots.Request{ID: "m1", Hostname: "one", BootID: "boot-0", TakenBy: slots.TakenByAgent, Reason: "locksmithctl reboot"})
			if err != nil {
				t.Fatal(err)
			}
			w.now = w.now.Add(comparePoll)
			w.steps(Idle) // the reboot is in progress
			if notes := w.agent.status().Notes; len(notes) != 1 || !strings.Contains(notes[0], "locksmithctl reboot") {
				t.Errorf("the notes are %q, want who has the slot", notes)
			}
			if err := slot.SetPhase(t.Context(), slots.Rebooting, "boot-0", ""); err != nil {
				t.Fatal(err)
			}
			w.hostname = name
			w.boot()
			w.steps(Verifying, Idle)
			w.phases()
		})
	}
}

// TestHooksWithoutASlot: a restart of the agent is no reboot.
func TestHooksWithoutASlot(t *testing.T) {
	withState(t, func(w *world) {
		w.group = nil
		w.restart()
		w.machine.wanted = nil
		w.steps(Verifying, Idle)
		w.restart()
		w.steps(Verifying, Idle)
		w.machine.wanted = []string{"a new kernel"}
		w.steps(Holding, Draining, Rebooting)
		w.restart() // the machine is drained
		w.machine.wanted = nil
		w.steps(Verifying, Idle, Idle)
		if want := []string{"before", "after rebooted=false"}; !slices.Equal(w.machine.calls, want) {
			t.Errorf("the calls were %q, want %q", w.machine.calls, want)
		}
	})
}

// TestDamagedMemory: the machine may be drained.
func TestDamagedMemory(t *testing.T) {
	withState(t, func(w *world) {
		if err := os.WriteFile(w.state+"/"+"machine", []byte("{"), 0o600); err != nil {
			t.Fatal(err)
		}
		w.steps(Verifying, Idle)
		if want := []string{"after rebooted=true"}; !slices.Equal(w.machine.calls, want) {
			t.Errorf("the calls were %q, want %q", w.machine.calls, want)
		}
	})
}

// TestReasonForPeople: the setting reboot.reason does not change when the machine reboots.
func TestReasonForPeople(t *testing.T) {
	for _, state := range []string{"", t.TempDir()} {
		inWorld(t, func(w *world) {
			w.state, w.reason = state, "monthly updates"
			w.restart()
			w.goesDown()
			if r := w.phases(slots.Rebooting).Holders[0]; r.Reason != "monthly updates" {
				t.Errorf("the record has the reason %q", r.Reason)
			}
			w.boot()
			w.machine.wanted = []string{"a new kernel"} // the old kernel has started again
			w.steps(Verifying, Idle, Blocked)
			w.why("has already rebooted for this request: a new kernel")
			w.machine.wanted = []string{"a newer kernel"}
			w.steps(Queued)
		})
	}
}

// TestClockWasAhead: the request was made while the clock of this machine was years ahead.
func TestClockWasAhead(t *testing.T) {
	inWorld(t, func(w *world) {
		if _, _, err := w.group.ChangePolicy(t.Context(), func(p *slots.Policy) { p.SoakSeconds = 60 }); err != nil {
			t.Fatal(err)
		}
		w.agent.Self.Stage = 1
		w.now = noon.AddDate(10, 0, 0)
		w.steps(Idle, Queued, Queued)
		w.now = noon
		w.steps(Queued)
		w.now = noon.Add(time.Minute)
		w.steps(Holding)
	})
}

// TestScheduledShutdown: another program has scheduled one, which needs no slot.
func TestScheduledShutdown(t *testing.T) {
	inWorld(t, func(w *world) {
		w.machine.wanted, w.machine.scheduled = nil, "a shutdown at one"
		w.steps(Idle)
		if notes := w.agent.status().Notes; len(notes) != 1 || !strings.Contains(notes[0], "a shutdown at one") {
			t.Errorf("the notes are %q, want the scheduled reboot", notes)
		}
		w.machine.scheduled, w.now = "", w.now.Add(comparePoll)
		w.steps(Idle)
		if notes := w.agent.status().Notes; len(notes) != 0 {
			t.Errorf("after the cancellation, the notes are %q", notes)
		}
	})
}
