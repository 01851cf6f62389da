package play

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/retry"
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

// Fleet is six machines that reboot in turn, with locksmith's slots. A slot has no lease, because it must survive the
// reboot. So only an operator who frees a slot can give it to another machine too early. Playground.mu guards it.
type Fleet struct {
	Fences   bool       `json:"fences"` // whether machines check their slot's fence before they reboot
	Needs    int        `json:"needs"`
	Running  bool       `json:"running"` // some machines still want to reboot
	Outages  int        `json:"outages"` // how often too few machines were up
	Machines []*Machine `json:"machines"`
	Verdict  *Event     `json:"verdict,omitempty"` // what happened to the paused machine

	pause bool // pause the next machine that gets a slot
}

// Machine is one machine of a fleet.
type Machine struct {
	Name  string `json:"name"`
	State string `json:"state"`

	p     *Playground
	fleet *Fleet
}

// startFleet makes all machines want to reboot. If pause is set, the first machine that gets a slot is paused.
func (p *Playground) startFleet(fences, pause bool) error {
	group, err := slots.NewGroup(p.client, slots.DefaultPrefix, "playground")
	if err != nil {
		return fmt.Errorf("playground: %w", err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.now.Fleet != nil && p.now.Fleet.Running {
		return errors.New("the machines are still rebooting")
	}
	f := &Fleet{Fences: fences, Needs: fleetNeeds, Running: true, pause: pause}
	for i := range machineCount {
		m := &Machine{fmt.Sprintf("m%d", i+1), wantsSlot, p, f}
		f.Machines = append(f.Machines, m)
		p.spawn(func() { m.reboot(group) })
	}
	p.now.Fleet = f
	p.record.addEvent(act, "Six machines want to reboot for a new kernel. One at a time may: the store has one slot.")
	return nil
}

// reboot performs one reboot. With fences, the machine checks that it still has the slot.
func (m *Machine) reboot(group *slots.Group) {
	ctx, boot, nextBoot := m.p.ctx, rand.Text(), rand.Text()
	for ctx.Err() == nil {
		slot, err := m.acquire(group, boot)
		if err != nil {
			retry.Sleep(ctx, time.Second) // ctx has ended, or the store did not respond
			continue
		}
		m.set(hasSlot)
		retry.Sleep(ctx, drainTime)
		m.pauseIfAsked(slot)
		if m.fleet.Fences && errors.Is(slot.SetPhase(ctx, slots.Rebooting, boot, ""), slots.ErrNotHeld) {
			m.addEvent(good, "%s compares the fence of its slot before it reboots. Another machine has the slot now, so it stays up and waits for the next one.")
			m.set(wantsSlot)
			continue
		}
		m.set(rebooting)
		retry.Sleep(ctx, rebootTime)
		m.await(paused, false) // so that the paused machine meets this one, however late it wakes up
		m.set(hasSlot)
		// These calls fail only if the slot was freed.
		_ = slot.SetPhase(ctx, slots.Rebooting, boot, "")
		_ = slot.SetPhase(ctx, slots.Back, nextBoot, "")
		_ = slot.SetPhase(ctx, slots.Verifying, nextBoot, "")
		_ = slot.ReleaseReturned(ctx, time.Now())
		m.set(up)
		return
	}
}

// acquire waits for a slot.
func (m *Machine) acquire(group *slots.Group, boot string) (slot *slots.Slot, err error) {
	want := slots.Request{ID: m.Name, TakenBy: "playground", Reason: "a new kernel", BootID: boot, Since: time.Now()}
	ctx, cancel := context.WithCancel(m.p.ctx)
	defer cancel()
	for err = range group.Watch(ctx) {
		if err == nil {
			slot, err = group.Acquire(m.p.ctx, want)
		}
		if !errors.Is(err, slots.ErrRefused) {
			return slot, err
		}
	}
	return nil, errors.Join(err, m.p.ctx.Err())
}

// pauseIfAsked pauses a machine that has a slot, until an operator has freed the slot and another machine reboots.
func (m *Machine) pauseIfAsked(slot *slots.Slot) {
	var asked bool
	m.p.locked(func() { asked, m.fleet.pause = m.fleet.pause, false })
	if !asked {
		return
	}
	m.set(paused)
	m.addEvent(act, "%s has the slot, and its reboot agent freezes just before the reboot. The machine itself keeps running.")
	retry.Sleep(m.p.ctx, pauseBefore)
	if err := slot.Unlock(m.p.ctx, "playground", m.Name+" does not answer", time.Now()); err != nil {
		return // the playground ends
	}
	m.addEvent(info, "An operator gives up on %s and frees its slot. The next machine gets it.")
	m.await(rebooting, true)
	m.addEvent(info, "The agent of %s wakes up while another machine is down. It still believes that it may reboot.")
}

// await waits until some machine has a state, or until none has it.
func (m *Machine) await(state string, some bool) {
	for reached := false; !reached && m.p.ctx.Err() == nil; retry.Sleep(m.p.ctx, rebootTime/30) {
		m.p.locked(func() { reached = (m.fleet.count(state) > 0) == some })
	}
}

// addEvent records an event about the paused machine. The %s in the text is its name.
func (m *Machine) addEvent(kind, text string) {
	m.p.locked(func() { m.fleet.Verdict = m.p.record.addEvent(kind, text, m.Name) })
}

// set changes the state of the machine and counts outages of the service.
func (m *Machine) set(state string) {
	m.p.mu.Lock()
	defer m.p.mu.Unlock()
	f := m.fleet
	m.State = state
	if serving := machineCount - f.count(rebooting); state == rebooting && serving == fleetNeeds-1 {
		f.Outages++
		f.Verdict = m.p.record.addEvent(bad, "%s does not compare the fence and reboots too. Now %d of %d machines are up, and the service needs %d: it is down.", m.Name, serving, machineCount, fleetNeeds)
	}
	f.Running = f.count(up) < machineCount
	if !f.Running {
		m.p.record.addEvent(good, "All six machines have rebooted.")
	}
}

// count returns how many machines have a state.
func (f *Fleet) count(state string) (n int) {
	for _, m := range f.Machines {
		if m.State == state {
			n++
		}
	}
	return n
}
