package play

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

const (
	machineCount = 6
	// fleetNeeds is how many machines must be up for the service that they provide together.
	fleetNeeds  = 5
	drainTime   = 600 * time.Millisecond  // between the grant of a slot and the reboot
	rebootTime  = 1500 * time.Millisecond // how long a machine is down
	pauseBefore = 1500 * time.Millisecond // until an operator gives up on a paused machine
)

// The states of a machine, besides paused.
const (
	up        = "up"
	wantsSlot = "wants" // waits for a slot to reboot
	hasSlot   = "slot"
	rebooting = "down"
)

// fleet is six machines that reboot in turn, with locksmith's slots. A slot has no lease, because it must survive the
// reboot. So only an operator who frees a slot can give it to another machine too early.
type fleet struct {
	*Playground
	group *slots.Group

	mu     sync.Mutex
	rounds int
	pause  bool // pause the next machine that gets a slot
	view   FleetView
}

// FleetView is what the page shows about the machines.
type FleetView struct {
	Fences   bool          `json:"fences"` // whether machines check their slot's fence before they reboot
	Needs    int           `json:"needs"`
	Running  bool          `json:"running"` // some machines still want to reboot
	Outages  int           `json:"outages"` // how often too few machines were up
	Machines []MachineView `json:"machines"`
	Verdict  *Event        `json:"verdict,omitempty"` // what happened to the paused machine
}

// MachineView is one machine.
type MachineView struct {
	Name  string `json:"name"`
	State string `json:"state"`
}

func newFleet(p *Playground) (*fleet, error) {
	group, err := slots.NewGroup(p.client, slots.DefaultPrefix, "playground")
	if err != nil {
		return nil, fmt.Errorf("playground: %w", err)
	}
	return &fleet{Playground: p, group: group}, nil
}

// start makes all machines want to reboot. If pause is set, the first machine that gets a slot is paused.
func (f *fleet) start(fences, pause bool) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.view.Running {
		return errors.New("the machines are still rebooting")
	}
	f.rounds++
	f.pause = pause
	f.view = FleetView{Fences: fences, Needs: fleetNeeds, Running: true}
	for i := range machineCount {
		m := machine{f, fmt.Sprintf("m%d", i+1), fmt.Sprintf("boot-%d", f.rounds), fmt.Sprintf("boot-%d", f.rounds+1)}
		f.view.Machines = append(f.view.Machines, MachineView{Name: m.name, State: wantsSlot})
		f.spawn(func() { m.reboot(fences) })
	}
	f.record.tell(act, "Six machines want to reboot for a new kernel. One at a time may: the store has one slot.")
	return nil
}

// machine is one machine during a round.
type machine struct {
	*fleet
	name, boot, nextBoot string // with the boot IDs before and after the reboot
}

// reboot performs one reboot. With fences, the machine checks that it still has the slot.
func (m machine) reboot(fences bool) {
	for m.ctx.Err() == nil {
		slot, err := m.acquire()
		if err != nil {
			sleep(m.ctx, time.Second) // ctx has ended, or the store did not respond
			continue
		}
		m.set(hasSlot)
		sleep(m.ctx, drainTime)
		m.pauseIfAsked(slot)
		if fences && errors.Is(slot.SetPhase(m.ctx, slots.Rebooting, m.boot, ""), slots.ErrNotHeld) {
			m.tell(good, m.name+" compares the fence of its slot before it reboots. Another machine has the slot now, so it stays up and waits for the next one.")
			m.set(wantsSlot)
			continue
		}
		m.set(rebooting)
		sleep(m.ctx, rebootTime)
		for m.ctx.Err() == nil && m.look().has(paused) { // so that the paused machine meets this one, however late it wakes up
			sleep(m.ctx, rebootTime/10)
		}
		m.set(hasSlot)
		// These calls fail only if the slot was freed.
		slot.SetPhase(m.ctx, slots.Rebooting, m.boot, "")
		slot.SetPhase(m.ctx, slots.Back, m.nextBoot, "")
		slot.SetPhase(m.ctx, slots.Verifying, m.nextBoot, "")
		slot.ReleaseReturned(m.ctx, time.Now())
		m.set(up)
		return
	}
}

// acquire waits for a slot.
func (m machine) acquire() (slot *slots.Slot, err error) {
	want := slots.Record{ID: m.name, TakenBy: "playground", Reason: "a new kernel", BootID: m.boot, Since: time.Now(), PhaseSince: time.Now()}
	for _, err = range m.group.Watch(m.ctx) {
		if err == nil {
			slot, err = m.group.Acquire(m.ctx, want)
		}
		if !errors.Is(err, slots.ErrRefused) {
			return slot, err
		}
	}
	return nil, errors.Join(err, m.ctx.Err())
}

// pauseIfAsked pauses a machine that has a slot, until an operator has freed the slot and another machine reboots.
func (m machine) pauseIfAsked(slot *slots.Slot) {
	m.mu.Lock()
	asked := m.pause
	m.pause = false
	m.mu.Unlock()
	if !asked {
		return
	}
	m.set(paused)
	m.tell(act, m.name+" has the slot, and its reboot agent freezes just before the reboot. The machine itself goes on.")
	sleep(m.ctx, pauseBefore)
	if err := slot.Unlock(m.ctx, "playground", m.name+" does not answer", time.Now()); err != nil {
		return // the playground ends
	}
	m.tell(info, "An operator gives up on "+m.name+" and frees its slot. The next machine gets it.")
	for m.ctx.Err() == nil && !m.look().has(rebooting) {
		sleep(m.ctx, rebootTime/10)
	}
	m.tell(info, "The agent of "+m.name+" wakes up while another machine is down. It still believes that it may reboot.")
}

// tell records an event about the paused machine.
func (f *fleet) tell(kind, text string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.view.Verdict = f.record.verdict(kind, text)
}

// set changes the state of the machine and counts outages of the service.
func (m machine) set(state string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	before := m.view.up()
	m.view.Machines = slices.Clone(m.view.Machines) // a recorded moment may contain the old slice
	m.view.Running = false
	for i := range m.view.Machines {
		one := &m.view.Machines[i]
		if one.Name == m.name {
			one.State = state
		}
		m.view.Running = m.view.Running || one.State != up
	}
	if now := m.view.up(); now < fleetNeeds && before >= fleetNeeds {
		m.view.Outages++
		m.view.Verdict = m.record.verdict(bad, fmt.Sprintf("%s does not compare the fence and reboots too. Now %d of %d machines are up, and the service needs %d: it is down.", m.name, now, machineCount, fleetNeeds))
	}
	if !m.view.Running {
		m.record.tell(good, "All six machines have rebooted.")
	}
}

// has reports whether a machine has this state.
func (v *FleetView) has(state string) bool {
	return slices.ContainsFunc(v.Machines, func(m MachineView) bool { return m.State == state })
}

// up returns how many machines are up.
func (v *FleetView) up() (n int) {
	for _, m := range v.Machines {
		if m.State != rebooting {
			n++
		}
	}
	return n
}

// look returns the current view, or nil before the first round.
func (f *fleet) look() *FleetView {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.rounds == 0 {
		return nil
	}
	view := f.view
	return &view
}
