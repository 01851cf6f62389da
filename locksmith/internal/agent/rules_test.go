package agent

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/agent/presence"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/window"
	"github.com/coordd/coordd/locksmith/slots"
)

var inhibited = reason.List{{Code: reason.Inhibitor, Detail: "apt (pid 4) blocks shutdown"}}

// promises are what an operator relies on, by name.
var promises = map[string]func(*world){
	"reboots, and releases the slot when it is back":                    reboots,
	"waits for its turn in the queue":                                   waitsForItsTurn,
	"does not reboot without its slot":                                  lostSlot,
	"checks the request again right before the reboot":                  requestEndsLate,
	"checks the window again right before the reboot":                   windowClosesLate,
	"checks the blockers again right before the reboot":                 blockerComesLate,
	"verifies the slot right before the reboot":                         slotLostLate,
	"leaves the queue when the window closes":                           windowClosesInQueue,
	"leaves the queue when something blocks":                            blockedInQueue,
	"leaves the queue when the triggers fail":                           triggersFailInQueue,
	"releases the slot when an inhibitor appears":                       inhibitorWhileHolding,
	"releases the slot when logind refuses":                             logindRefuses,
	"releases the slot when a program before the reboot fails":          beforeFails,
	"keeps the slot while it may still go down":                         uncertain,
	"keeps the slot while the programs after the reboot fail":           undrainFails,
	"runs the programs after the reboot when its shutdown is cancelled": shutdownCancelled,
	"warns logged-in users and gives them time":                         warns,
	"ignores logged-in users if they do not block":                      usersDoNotBlock,
	"waits for logged-in users without a limit":                         usersWithoutLimit,
	"continues from holding after a restart":                            restartWhileHolding,
	"continues from draining after a restart":                           restartWhileDraining,
	"continues from rebooting after a restart":                          restartWhileRebooting,
	"continues from failed after a restart":                             restartWhileFailed,
	"treats every new boot id as a return":                              crashWhileHolding,
	"checks its health again after another boot":                        bootsAgain,
	"releases the slot only when it is healthy":                         sickThenWell,
	"runs the programs after the reboot before it releases the slot":    afterFails,
	"keeps the slot when its return fails":                              returnFails,
	"notices that an operator released its slot":                        unlockedWhileVerifying,
	"does not release an operator's slot":                               operatorsSlot,
	"finishes a reboot that an operator began":                          operatorsReboot,
	"does not use the slot of a machine with the same id":               clonedID,
	"returns to the queue after it lost its lease":                      lostLease,
	"releases a slot if the answer to the request was lost":             unansweredGrant,
	"releases a slot if the answer was lost and its lease has ended":    unansweredGrantLate,
	"releases a slot if the answer was lost and the agent ends":         unansweredGrantAtEnd,
	"reports what it waits for":                                         reportsStatus,
	"records that it runs a member of the store":                        namesMember,
	"reboots without a slot if there is no group":                       withoutGroup,
	"waits after a failure":                                             backsOff,
	"does not reboot again for a request that remains":                  requestOutlives,
}

func TestRules(t *testing.T) {
	for name, test := range promises {
		t.Run(name, func(t *testing.T) { inWorld(t, test) })
	}
}

func reboots(w *world) {
	w.steps(Idle, Queued, Holding)
	r := w.phases(slots.Held).Holders[0]
	if r.ID != "m1" || r.Hostname != "one" || r.Zone != "rack-1" || r.BootID != "boot-0" || r.Reason != "a new kernel" ||
		r.TakenBy != "locksmithd" || !r.Since.Equal(noon) {
		w.Errorf("the record is %+v", r)
	}
	w.steps(Draining)
	w.phases(slots.Draining)
	w.steps(Rebooting, Rebooting)
	w.phases(slots.Rebooting)
	w.neverRebooted() // first the record must say that the machine reboots
	w.steps(Gone)
	w.phases(slots.Rebooting)

	w.boot()
	w.steps(Verifying)
	if r := w.phases(slots.Back).Holders[0]; r.BootID != "boot-1" {
		w.Errorf("the record is %+v, want the new boot id", r)
	}
	fence := fmt.Sprint(w.agent.slot().Fence())
	w.steps(Idle)
	w.phases()
	w.history(slots.Returned, "")
	if want := (map[string]string{
		"GROUP": "web", "MACHINE_ID": "m1", "HOSTNAME": "one", "ZONE": "rack-1", "REASON": "", "BOOT_ID": "boot-1", "FENCE": fence, "REBOOTED": "true",
	}); !maps.Equal(w.machine.variables, want) {
		w.Errorf("the hooks got %v, want %v", w.machine.variables, want)
	}
	if want := []string{"before", "reboot", "after rebooted=true"}; !slices.Equal(w.machine.calls, want) {
		w.Errorf("the calls were %q, want %q", w.machine.calls, want)
	}
}

func waitsForItsTurn(w *world) {
	other := w.take("m0", "locksmithd")
	w.steps(Idle, Queued, Queued, Queued)
	w.waiting(1)
	w.why("every slot is taken")
	w.release(other)
	w.steps(Holding)
	w.waiting(0)
}

func lostSlot(w *world) {
	w.steps(Idle, Queued, Holding)
	w.release(w.agent.slot())
	w.steps(GivingUp, BackingOff)

	w.now = w.now.Add(time.Minute)
	w.steps(Idle, Queued, Holding, Draining)
	w.release(w.agent.slot())
	w.take("m1", "locksmithd") // the same machine, another fence
	w.steps(GivingUp, BackingOff)
	w.phases(slots.Held)
	w.neverRebooted()
}

// toLastMoment leads to the state in which the record says that the machine reboots.
func (w *world) toLastMoment() {
	w.Helper()
	w.steps(Idle, Queued, Holding, Draining, Rebooting)
}

// staysUp checks that the machine gives up and cleans up completely.
func (w *world) staysUp(next State, reason string) {
	w.Helper()
	w.steps(GivingUp, next)
	w.why(reason)
	w.phases()
	w.history(slots.Released, reason)
	w.neverRebooted()
	if last := w.machine.calls[len(w.machine.calls)-1]; last != "after rebooted=false" {
		w.Errorf("the programs after the reboot did not run: %q", w.machine.calls)
	}
}

func requestEndsLate(w *world) {
	w.toLastMoment()
	w.machine.wanted = nil
	w.staysUp(Idle, "no longer requested")
}

func windowClosesLate(w *world) {
	w.windows.Windows = []window.Window{{Start: "12:00", Length: time.Hour, Zone: "UTC"}}
	w.restart()
	w.toLastMoment()
	w.steps(Rebooting) // the check of the machine takes time
	w.now = noon.Add(time.Hour)
	w.staysUp(Idle, "window is closed")
	w.steps(Closed)
}

func blockerComesLate(w *world) {
	w.toLastMoment()
	w.machine.blocks = inhibited
	w.staysUp(BackingOff, "apt (pid 4)")
}

func slotLostLate(w *world) {
	w.toLastMoment()
	w.steps(Rebooting)
	w.release(w.agent.slot())
	w.take("m1", "locksmithd")
	w.steps(GivingUp, BackingOff)
	w.phases(slots.Held) // the slot with the other fence
	w.neverRebooted()
}

func windowClosesInQueue(w *world) {
	w.windows.Windows = []window.Window{{Start: "12:00", Length: time.Hour, Zone: "UTC"}}
	w.restart()
	other := w.take("m0", "locksmithd")
	w.steps(Idle, Queued, Queued)
	w.waiting(1)
	w.now = noon.Add(time.Hour)
	w.steps(Closed)
	w.waiting(0)
	w.release(other)
	if idle, err := w.agent.Step(w.Context(), noon.Add(24*time.Hour-time.Millisecond)); err != nil || idle != time.Millisecond {
		w.Errorf("Step returned %v, %v, want 1ms until the window opens", idle, err)
	}
	w.now = noon.Add(24 * time.Hour)
	w.steps(Queued, Holding)
}

func blockedInQueue(w *world) {
	w.take("m0", "locksmithd")
	w.steps(Idle, Queued, Queued)
	w.machine.blocks = inhibited
	w.steps(Blocked)
	w.why("apt (pid 4)")
	w.waiting(0)
	w.machine.blocks, w.machine.wanted = nil, nil
	w.steps(Idle)
}

func triggersFailInQueue(w *world) {
	w.take("m0", "locksmithd")
	w.steps(Idle, Queued, Queued)
	w.machine.wanted, w.machine.wantErr = nil, errors.New("needrestart has crashed")
	w.steps(Blocked)
	w.why("needrestart has crashed")
	w.waiting(0)
}

func inhibitorWhileHolding(w *world) {
	w.steps(Idle, Queued, Holding)
	w.machine.blocks = inhibited
	w.steps(GivingUp)
	w.phases(slots.Held)
	w.steps(BackingOff)
	w.phases()
	w.history(slots.Released, "apt (pid 4)")
	w.neverRebooted()
}

func logindRefuses(w *world) {
	w.machine.refuse = errRefused
	w.toLastMoment()
	w.steps(Rebooting, GivingUp)
	w.phases(slots.Rebooting)
	w.steps(BackingOff)
	w.phases()
	w.history(slots.Released, "logind says no")
	w.steps(BackingOff)
	if w.machine.reboots != 1 {
		w.Errorf("%d reboots were requested, want 1", w.machine.reboots)
	}
}

func beforeFails(w *world) {
	w.machine.before = errors.New("pods are left")
	w.steps(Idle, Queued, Holding, Draining)
	w.staysUp(BackingOff, "pods are left")
}

func uncertain(w *world) {
	w.machine.refuse = fmt.Errorf("the bus is gone: %w", bus.ErrUncertain)
	w.toLastMoment()
	w.steps(Rebooting, Asked, Asked)
	w.phases(slots.Rebooting)
	w.machine.down, w.now = true, w.now.Add(time.Hour)
	w.steps(Asked) // a shutdown that takes an hour
	w.phases(slots.Rebooting)
	w.machine.down = false
	w.steps(GivingUp, BackingOff)
	w.phases()
	w.history(slots.Released, "the bus is gone")
}

func undrainFails(w *world) {
	w.machine.before, w.machine.after = errors.New("pods are left"), errors.New("uncordon failed")
	w.steps(Idle, Queued, Holding, Draining, GivingUp)
	for range 3 {
		if _, err := w.agent.Step(w.Context(), w.now); !errors.Is(err, w.machine.after) || w.agent.State() != GivingUp {
			w.Fatalf("a step led to %s, %v, want giving up and the hook's error", w.agent.State(), err)
		}
	}
	w.phases(slots.Verifying)
	w.machine.after = nil
	w.steps(BackingOff)
	w.phases()
}

// shutdownCancelled cancels a shutdown without a signal, like systemd 257 and later.
func shutdownCancelled(w *world) {
	w.toLastMoment()
	w.steps(Rebooting, Gone)
	w.machine.down = true
	w.steps(Gone, Gone)
	w.phases(slots.Rebooting)
	w.machine.down = false
	w.steps(GivingUp, BackingOff)
	w.phases()
	w.history(slots.Released, "logind cancelled the reboot")
	if last := w.machine.calls[len(w.machine.calls)-1]; last != "after rebooted=false" {
		w.Errorf("the machine is still drained: %q", w.machine.calls)
	}
}

func alice(id string) bus.Session {
	return bus.Session{ID: id, User: "alice", Class: "user", State: "active"}
}

func warns(w *world) {
	w.users = config.Users{Block: true, Grace: time.Minute}
	w.machine.sessions = []bus.Session{alice("1")}
	w.restart()
	w.steps(Idle, Queued, Holding)
	if len(w.machine.calls) != 0 {
		w.Errorf("the agent called %q in the queue, want no calls", w.machine.calls)
	}
	w.steps(Holding, Holding)
	w.why("alice")
	if want := []string{"warn 12:01:00 This machine reboots: a new kernel"}; !slices.Equal(w.machine.calls, want) {
		w.Errorf("the calls were %q, want %q", w.machine.calls, want)
	}
	w.machine.wanted = nil
	w.steps(GivingUp, Idle)
	if last := w.machine.calls[1]; last != "unwarn" {
		w.Errorf("users were not told that the reboot is cancelled: %q", w.machine.calls)
	}
	w.machine.wanted = []string{"a newer kernel"}
	w.steps(Queued, Holding, Holding)
	w.now = w.now.Add(time.Minute)
	w.steps(Draining)
}

func usersDoNotBlock(w *world) {
	w.users, w.machine.sessions = config.Users{Grace: time.Minute}, []bus.Session{alice("1")}
	w.restart()
	w.goesDown()
}

func usersWithoutLimit(w *world) {
	w.users = config.Users{Block: true}
	w.restart()
	w.toLastMoment()
	w.machine.sessions = []bus.Session{alice("1")}
	w.staysUp(BackingOff, "alice")
}

func restartWhileHolding(w *world) {
	w.steps(Idle, Queued, Holding)
	fence := w.agent.slot().Fence()
	w.restart()
	w.steps(Holding, Draining, Rebooting, Rebooting, Gone)
	if w.agent.slot().Fence() != fence || w.machine.reboots != 1 {
		w.Errorf("fence %d before the restart and %d after it; %d reboots, want 1", fence, w.agent.slot().Fence(), w.machine.reboots)
	}
}

func restartWhileDraining(w *world) {
	w.steps(Idle, Queued, Holding, Draining)
	w.restart()
	w.steps(Draining)
	w.machine.before = errors.New("pods are left")
	w.staysUp(BackingOff, "pods are left")
}

func restartWhileRebooting(w *world) {
	w.toLastMoment()
	w.restart()
	w.steps(Rebooting, Rebooting)
	w.machine.wanted = nil
	w.agent.revokeClearance(w.now)
	w.staysUp(Idle, "no longer requested")
}

func restartWhileFailed(w *world) {
	returnFails(w)
	w.restart()
	w.steps(Failed, Failed)
	w.machine.sick = ""
	w.steps(Idle)
	w.phases()
}

func crashWhileHolding(w *world) {
	w.steps(Idle, Queued, Holding)
	w.boot()
	w.steps(Verifying, Idle)
	w.phases()
	w.neverRebooted()
}

func bootsAgain(w *world) {
	w.toLastMoment()
	w.steps(Rebooting, Gone)
	w.boot()
	w.machine.sick = "no network"
	w.steps(Verifying, Verifying)
	w.phases(slots.Verifying)
	w.boot()
	w.machine.sick = ""
	w.steps(Verifying)
	w.phases(slots.Back)
	w.steps(Idle)
	w.phases()
}

func sickThenWell(w *world) {
	w.health.StableFor, w.health.Deadline = 10*time.Second, time.Minute
	w.toLastMoment()
	w.steps(Rebooting, Gone)
	w.machine.sick = "nginx is not running"
	w.boot()
	w.steps(Verifying, Verifying)
	w.why("nginx is not running")
	w.phases(slots.Verifying)
	w.machine.sick = ""
	w.steps(Verifying)
	w.now = w.now.Add(9 * time.Second)
	w.steps(Verifying)
	w.phases(slots.Verifying)
	w.now = w.now.Add(time.Second)
	w.steps(Idle)
	w.phases()
}

func afterFails(w *world) {
	w.health.Deadline = time.Minute
	w.toLastMoment()
	w.steps(Rebooting, Gone)
	w.machine.after = errors.New("uncordon failed")
	w.boot()
	w.steps(Verifying, Verifying)
	w.why("uncordon failed")
	w.phases(slots.Verifying)
	w.now = w.now.Add(time.Hour)
	w.steps(Failed)
	w.machine.after = nil
	w.steps(Idle)
	w.phases()
}

// returnFails leads to a machine whose return has failed.
func returnFails(w *world) {
	one := 1
	if _, _, err := w.group.ChangePolicy(w.Context(), func(p *slots.Policy) { p.Breaker = &one }); err != nil {
		w.Fatal(err)
	}
	w.health.Deadline = time.Minute
	w.toLastMoment()
	w.steps(Rebooting, Gone)
	w.machine.sick = "nginx is not running"
	w.boot()
	w.steps(Verifying, Verifying)
	w.now = w.now.Add(time.Minute)
	w.steps(Failed, Failed)
	s := w.phases(slots.Verifying)
	if failed := s.Holders[0].Failed; failed != "not healthy 1m after the boot: check: nginx is not running" {
		w.Errorf("the record says that the return failed because of %q", failed)
	}
	if s.Pause == nil {
		w.Error("the circuit breaker did not pause the group")
	}
}

func unlockedWhileVerifying(w *world) {
	w.toLastMoment()
	w.steps(Rebooting, Gone)
	w.machine.sick = "no network"
	w.boot()
	w.steps(Verifying, Verifying)
	w.release(w.agent.slot())
	w.steps(Verifying)
	w.machine.sick = ""
	w.steps(Idle)
	if last := w.machine.calls[len(w.machine.calls)-1]; last != "after rebooted=true" {
		w.Errorf("the machine is still drained: %q", w.machine.calls)
	}
	w.history(slots.Returned, "")
}

func operatorsSlot(w *world) {
	w.machine.wanted = nil
	slot := w.take("m1", slots.TakenByOperator)
	w.steps(Idle)
	w.machine.boot++
	w.restart()
	w.steps(Idle, Idle)
	w.phases(slots.Held)

	w.machine.wanted = []string{"a new kernel"}
	w.steps(Queued, Queued, Queued)
	w.why("locksmithctl holds the slot of this machine: on purpose")
	w.waiting(0)
	w.phases(slots.Held)
	w.neverRebooted()
	w.release(slot)
	other := w.take("m0", "locksmithd")
	w.steps(Queued)
	w.waiting(1)
	w.release(other)
	w.take("m1", "fleetlock") // while the agent is in the queue
	w.steps(Queued)
	w.why("fleetlock holds the slot")
	w.waiting(0)
	w.neverRebooted()
}

func operatorsReboot(w *world) {
	slot := w.take("m1", slots.TakenByOperator)
	if err := slot.SetPhase(w.Context(), slots.Rebooting, "boot-0", ""); err != nil {
		w.Fatal(err)
	}
	w.steps(Idle) // the reboot is in progress
	w.phases(slots.Rebooting)
	w.boot()
	w.steps(Verifying, Idle)
	w.phases()
}

func clonedID(w *world) {
	w.steps(Idle, Queued)
	w.take("m1", "locksmithd")
	w.machine.boot = 7 // the record is of boot-0
	w.restart()
	w.agent.BootID, w.agent.state = "boot-7", Queued
	w.steps(Queued)
	w.why("has the same machine id")
	w.phases(slots.Held)
	w.neverRebooted()
}

func lostLease(w *world) {
	w.take("m0", "locksmithd")
	w.steps(Idle, Queued, Queued)
	if _, err := w.client.Revoke(w.Context(), w.agent.presence.Waiter.Session.Lease()); err != nil {
		w.Fatal(err)
	}
	w.waiting(0)
	w.now = w.now.Add(time.Second)
	for range 4 { // the agent notices the loss, begins a session, and enters the queue again
		_, _ = w.agent.Step(w.Context(), w.now) // the first steps fail
	}
	w.waiting(1)
	if w.agent.State() != Queued {
		w.Errorf("the agent is %s, want queued", w.agent.State())
	}
}

// toUnansweredGrant leads to a slot that the store has granted, but the answer was lost.
func (w *world) toUnansweredGrant() {
	w.Helper()
	other := w.take("m0", "locksmithd")
	w.steps(Idle, Queued, Queued)
	w.release(other)
	alive := w.client.KV
	w.client.KV = &crashing{KV: alive, at: 1, end: func() {}}
	if _, err := w.agent.Step(w.Context(), w.now); !errors.Is(err, errCrashed) || w.agent.State() != Queued {
		w.Fatalf("the agent is %s after %v, want queued after a lost answer", w.agent.State(), err)
	}
	w.client.KV = alive
	w.phases(slots.Held)
}

func unansweredGrant(w *world) {
	w.toUnansweredGrant()
	w.machine.wanted = nil
	w.steps(Idle)
	w.phases()
	w.waiting(0)
}

func unansweredGrantLate(w *world) {
	w.toUnansweredGrant()
	w.agent.presence.Waiter.Detach() // its lease has ended
	w.machine.blocks = inhibited
	w.steps(Blocked)
	w.phases()
}

func unansweredGrantAtEnd(w *world) {
	w.toUnansweredGrant()
	w.agent.end()
	w.phases()
}

func reportsStatus(w *world) {
	status := func() slots.Status {
		if err := w.agent.report(w.Context(), w.now); err != nil {
			w.Fatal(err)
		}
		fleet, err := slots.NewFleet(w.client, "test/"+w.Name()).Snapshot(w.Context())
		if err != nil || len(fleet.Groups["web"].Agents) != 1 {
			w.Fatalf("the snapshot is %+v, %v, want one agent", fleet, err)
		}
		return fleet.Groups["web"].Agents[0]
	}
	w.windows.Windows = []window.Window{{Start: "13:00", Length: time.Hour, Zone: "UTC"}}
	w.restart()
	if s := status(); s.State != "starting" || s.ID != "m1" || s.Zone != "rack-1" || s.Member != "store-1" {
		w.Errorf("the first status is %+v", s)
	}
	w.steps(Idle, Closed)
	if s := status(); s.State != "closed" || s.Wanted != "a new kernel" || !s.Opens.Equal(noon.Add(time.Hour)) || s.BootID != "boot-0" {
		w.Errorf("the status outside the window is %+v", s)
	}
	w.now = noon.Add(time.Hour)
	w.machine.blocks = inhibited
	w.steps(Blocked)
	if s := status(); s.State != "blocked" || len(s.Blocked) != 1 || s.Blocked[0] != "inhibitor: apt (pid 4) blocks shutdown" || !s.Since.Equal(w.now) {
		w.Errorf("the status with a blocker is %+v", s)
	}
	revision := func() int64 { // not that of the store, which also rises when the lease of another test expires
		last, err := w.client.Get(w.Context(), "test/"+w.Name(), clientv3.WithLastRev()...)
		if err != nil || len(last.Kvs) == 0 {
			w.Fatalf("cannot read the group's last write: %v", err)
		}
		return last.Kvs[0].ModRevision
	}
	was := revision()
	w.steps(Blocked)
	status()
	if revision() != was {
		w.Error("the agent wrote a status that had not changed")
	}
	w.machine.member, w.now = "", w.now.Add(presence.MemberPoll)
	if s := status(); s.Member != "" {
		w.Errorf("the status names a member, but none runs: %+v", s)
	}
	corrected, settings := w.agent.Config, *w.agent.Settings
	corrected.Settings, settings.Machine.StoreMember, w.machine.member = &settings, "store-2", "store-2"
	w.agent.Latest = func(*slots.Group) *Config { return &corrected }
	w.agent.reload(w.Context(), w.now)
	if s := status(); s.Member != "store-2" {
		w.Errorf("after a reload the status names member %q, want store-2", s.Member)
	}
}

func namesMember(w *world) {
	w.steps(Idle, Queued, Holding)
	if r := w.phases(slots.Held).Holders[0]; r.Member != "store-1" {
		w.Errorf("the record is %+v, want the member's name", r)
	}
}

func withoutGroup(w *world) {
	group := w.group
	w.group = nil
	w.machine.sick = "still starting"
	w.restart()
	w.steps(Verifying, Verifying)
	w.machine.sick = ""
	w.steps(Idle)
	w.machine.blocks = inhibited
	w.steps(Blocked)
	w.machine.blocks = nil
	w.steps(Holding, Draining, Rebooting, Rebooting, Gone)
	w.group = group
	w.phases()
	if w.machine.reboots != 1 {
		w.Errorf("%d reboots were requested, want 1", w.machine.reboots)
	}
}

func backsOff(w *world) {
	w.machine.refuse = errRefused
	w.toLastMoment()
	w.steps(Rebooting, GivingUp, BackingOff)
	w.now = noon.Add(59 * time.Second)
	if idle, err := w.agent.Step(w.Context(), w.now); err != nil || idle != time.Second {
		w.Errorf("Step returned %v, %v, want 1s", idle, err)
	}
	w.now = noon.Add(time.Minute)
	w.steps(Idle)
}

func requestOutlives(w *world) {
	w.steps(Idle, Queued, Holding, Draining, Rebooting, Rebooting, Gone)
	w.boot()
	w.machine.wanted = []string{"a new kernel"}
	w.steps(Verifying, Idle, Blocked, Blocked)
	w.why("has already rebooted for this")
	w.phases()
	w.machine.wanted = []string{"a newer kernel"}
	w.steps(Queued)
	w.machine.wanted = nil
	w.steps(Idle)
	w.machine.wanted = []string{"a new kernel"}
	w.steps(Queued)
}
