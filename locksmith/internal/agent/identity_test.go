package agent

import (
	"errors"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/slots"
)

// goesDown reboots the machine, which holds a slot while it is down.
func (w *world) goesDown() {
	w.Helper()
	w.toLastMoment()
	w.steps(Rebooting, Gone)
}

// clone is another machine of the same group with the same machine id.
func (w *world) clone(hostname, stateDir string) *world {
	w.Helper()
	other := &world{T: w.T, client: w.client, group: w.group, now: w.now, machine: &simulated{boot: 100}, hostname: hostname, state: stateDir}
	w.Cleanup(func() { other.kill() })
	other.restart()
	return other
}

// TestCloneLeavesTheSlot: two machines with one machine id must not be down at the same time.
// The names of the cases say how the clone notices that the slot is not its own.
func TestCloneLeavesTheSlot(t *testing.T) {
	for name, test := range map[string]struct {
		state, cloneState bool // has a state directory
		cloneName         string
	}{
		"by the claim":                    {true, true, "one"},
		"by a missing claim":              {true, false, "one"},
		"by the host name":                {false, false, "two"},
		"by the host name, with a claim":  {false, true, "two"},
		"by the claim, and the host name": {true, true, "two"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				var cloneState string
				if test.state {
					w.state = t.TempDir()
				}
				if test.cloneState {
					cloneState = t.TempDir()
				}
				w.restart()
				w.goesDown()
				twin := w.clone(test.cloneName, cloneState)
				twin.steps(Idle)
				twin.phases(slots.Rebooting)
				twin.machine.wanted = []string{"a new kernel"}
				twin.steps(Queued, Queued)
				twin.why("one has the same machine id")
				twin.neverRebooted()
				w.boot()
				w.steps(Verifying, Idle)
				w.phases()
				twin.steps(Holding)
			})
		})
	}
}

// TestClaimOfACopiedDisk: a machine was copied while it ran. The copy has the claim of a
// slot that was released later.
func TestClaimOfACopiedDisk(t *testing.T) {
	inWorld(t, func(w *world) {
		w.state = t.TempDir()
		w.restart()
		w.steps(Idle, Queued, Holding)
		copied := t.TempDir()
		claim := w.phases(slots.Held).Holders[0].Claim
		if err := statedir.Dir(copied).Write("slot", claim); err != nil || claim == "" {
			t.Fatalf("claim %q: %v", claim, err)
		}
		w.machine.wanted = nil
		w.steps(GivingUp, Idle)
		w.machine.wanted = []string{"a new kernel"}
		w.steps(Queued, Holding, Draining, Rebooting, Rebooting, Gone)
		w.clone("one", copied).steps(Idle)
		w.phases(slots.Rebooting)
	})
}

// TestRecordOfAnEarlierRelease: an earlier release of the agent wrote a record without a
// claim. This reboot started the new release.
func TestRecordOfAnEarlierRelease(t *testing.T) {
	inWorld(t, func(w *world) {
		w.goesDown()
		w.state = t.TempDir()
		w.boot()
		w.steps(Verifying, Idle)
		w.phases()
	})
}

// TestClaimOfALateGrant: the slot was granted to an attempt that the agent had abandoned.
func TestClaimOfALateGrant(t *testing.T) {
	inWorld(t, func(w *world) {
		w.state = t.TempDir()
		w.restart()
		w.steps(Idle, Queued)
		if _, err := w.group.Acquire(t.Context(), slots.Request{ID: "m1", Hostname: "one", BootID: "boot-0", TakenBy: slots.TakenByAgent, Claim: "late"}); err != nil {
			t.Fatal(err)
		}
		w.steps(Holding, Draining, Rebooting, Rebooting, Gone)
		w.boot()
		w.steps(Verifying, Idle)
		w.phases()
	})
}

// TestStateDirectoryFails: the machine takes its slot even if it cannot save a claim.
func TestStateDirectoryFails(t *testing.T) {
	inWorld(t, func(w *world) {
		w.state = t.TempDir() + "/none"
		w.restart()
		w.goesDown()
		if r := w.phases(slots.Rebooting).Holders[0]; r.Claim != "" {
			t.Errorf("the store has the claim %q, which the machine could not save", r.Claim)
		}
		w.boot()
		w.steps(Verifying, Idle)
		w.phases()
	})
}

// TestComesBackInAnotherGroup: after the reboot the machine has another group. Its agent
// must release the slot of the old group.
func TestComesBackInAnotherGroup(t *testing.T) {
	for _, state := range []string{"", t.TempDir()} {
		inWorld(t, func(w *world) {
			web := w.group
			db, err := slots.NewGroup(w.client, "test/"+w.Name(), "db")
			if err != nil {
				t.Fatal(err)
			}
			w.state = state
			w.restart()
			w.goesDown()
			w.group = db
			w.clone("two", t.TempDir()).steps(Idle) // a clone in the other group
			w.machine.sick = "no network"
			w.boot()
			w.steps(Verifying, Verifying)
			w.group = web
			w.phases(slots.Verifying)
			w.machine.sick = ""
			w.steps(Idle)
			w.phases()
			w.history(slots.Returned, "")
		})
	}
}

// TestChangesItsGroupBeforeTheReboot: with a slot of its old group, a machine must not
// reboot.
func TestChangesItsGroupBeforeTheReboot(t *testing.T) {
	inWorld(t, func(w *world) {
		w.steps(Idle, Queued, Holding, Draining)
		web := w.group
		db, err := slots.NewGroup(w.client, "test/"+w.Name(), "db")
		if err != nil {
			t.Fatal(err)
		}
		w.group = db
		w.restart()
		w.steps(Draining, Rebooting, GivingUp, Idle)
		w.group = web
		w.phases()
		w.neverRebooted()
		if last := w.machine.calls[len(w.machine.calls)-1]; last != "after rebooted=false" {
			t.Errorf("the machine is still drained: %q", w.machine.calls)
		}
	})
}

// TestRequestAfterTheBoot: the request has the same text as the one that the reboot
// completed.
func TestRequestAfterTheBoot(t *testing.T) {
	for name, test := range map[string]struct {
		made   time.Duration // when the request was made, from the boot on
		uptime error
		want   State
	}{
		"made before the boot":     {-time.Second, nil, Blocked},
		"made after the boot":      {time.Second, nil, Queued},
		"made in the future":       {time.Hour, nil, Blocked},
		"made after the shutdown":  {time.Second, errors.New("no service manager"), Queued},
		"made before the shutdown": {-time.Hour, errors.New("no service manager"), Blocked},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.machine.made = noon
				w.goesDown()
				booted := time.Now() // the record has the time of this machine
				w.boot()
				w.machine.wanted, w.machine.made = []string{"a new kernel"}, booted.Add(test.made)
				w.machine.uptime, w.machine.uptimeErr = time.Minute, test.uptime
				w.now = booted.Add(time.Minute)
				w.steps(Verifying, Idle, test.want)
			})
		})
	}
}

// TestRequestDuringTheVerification: the trigger gives no time, but it requested nothing
// right after the boot. So the request is new.
func TestRequestDuringTheVerification(t *testing.T) {
	inWorld(t, func(w *world) {
		w.goesDown()
		w.machine.sick = "still starting"
		w.boot()
		w.steps(Verifying, Verifying)
		w.machine.wanted, w.machine.sick = []string{"a new kernel"}, ""
		w.steps(Idle, Queued)
	})
}
