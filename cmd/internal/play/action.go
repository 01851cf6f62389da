package play

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"
)

// action is a user's action in the form that the page sends.
type action struct {
	Do     string `json:"do"`
	Member string `json:"member,omitempty"`
	To     string `json:"to,omitempty"`     // the other member of a link
	Fault  fault  `json:"fault,omitempty"`  // of a link
	Delay  int64  `json:"delay,omitempty"`  // of a disk flush, in milliseconds
	Tokens bool   `json:"tokens,omitempty"` // whether the ledger or the machines check tokens
}

const (
	actionTimeout      = 30 * time.Second // for membership changes
	unhealthyWait      = 10 * time.Second // how long a refused membership change is repeated
	maxDiskDelayMillis = 5000             // milliseconds
	stopGrace          = 5 * time.Second  // how long a member may take to end after SIGTERM
)

// do executes an action and records an event that explains it.
func (p *Playground) do(ctx context.Context, a action) error {
	if !p.actions.TryRLock() {
		return errors.New("the playground ends")
	}
	defer p.actions.RUnlock()
	ctx, cancel := context.WithTimeout(ctx, actionTimeout)
	defer cancel()
	switch a.Do {
	case "add":
		name, err := p.addVoter(ctx)
		if err == nil {
			p.record.addEvent(act, "You added %s. %s", name, p.currentView().size())
		}
		return err
	case "spare":
		return p.addSpare(ctx)
	case "heal":
		p.locked(func() { clear(p.faults) })
		p.record.addEvent(act, "You repaired all links.")
		return nil
	case "work":
		p.record.addEvent(act, "Three workers take turns on a ledger. A lock in the cluster says whose turn it is.")
		return p.startLedger(a.Tokens)
	case "rest":
		p.setLedger(nil)
		return nil
	case "pause-worker":
		return p.pauseWorker()
	case "reboot", "pause-machine":
		return p.startFleet(a.Tokens, a.Do == "pause-machine")
	}
	n, err := p.find(a.Member)
	if err != nil {
		return err
	}
	if !n.acting.TryLock() {
		return fmt.Errorf("%s is still busy with the last action", n.Name)
	}
	defer n.acting.Unlock()
	return p.doTo(ctx, n, a)
}

// doTo executes an action on one member.
func (p *Playground) doTo(ctx context.Context, n *node, a action) error {
	now := p.currentView()
	was := now.find(n.Name).Process
	if a.Do == "kill" && !was.exists() || a.Do == "freeze" && was != running {
		return fmt.Errorf("%s does not run", n.Name)
	}
	switch a.Do {
	case "kill":
		p.record.addEvent(act, "You killed %s. %s", n.Name, now.lost(n.Name))
		n.Kill()
	case "freeze":
		n.Signal(syscall.SIGSTOP)
		p.setProcess(n, frozen)
		p.record.addEvent(act, "You froze %s: its process exists and does nothing. %s%s", n.Name,
			now.ifOthers("The others cannot know whether it is dead or slow, so they wait for a second. ", ""), now.lost(n.Name))
	case "start":
		return p.resume(n, was, now)
	case "restart":
		p.record.addEvent(act, "You restart %s, as for an upgrade. %s", n.Name,
			now.ifOthers("A leader first hands over to another member.", "It is the only member, so writes wait until it is back."))
		return p.restart(n)
	case "wipe":
		return p.wipe(n, now)
	case "remove":
		if err := p.remove(ctx, n); err != nil {
			return err
		}
		p.record.addEvent(act, "You removed %s. %s", n.Name, p.currentView().size())
	case "disk":
		return p.slowDisk(n, a.Delay, now)
	case "link":
		return p.changeLink(n, a)
	default:
		return fmt.Errorf("there is no action %q", a.Do)
	}
	return nil
}

// wipe kills a member and deletes its data. It refuses if the cluster could then never write again.
func (p *Playground) wipe(n *node, now view) error {
	if !now.canRebuild(n.Name) {
		return fmt.Errorf("without the disk of %s, no majority would have data. A real cluster would then need a backup "+
			"or a forced start, which the playground does not show", n.Name)
	}

	p.record.addEvent(act, "You destroyed the disk of %s. %s", n.Name, now.lost(n.Name))
	n.Kill()
	if err := os.RemoveAll(n.DataDir); err != nil {
		return fmt.Errorf("playground: %w", err)
	}

	n.empty = true
	p.locked(func() { n.view.Process, n.view.Term, n.view.Index = wiped, 0, 0 })
	return nil
}

// resume starts a stopped member or continues a frozen one.
func (p *Playground) resume(n *node, was process, now view) (err error) {
	text := " starts. It reads its log" + now.ifOthers(", and the leader sends what it missed.", ", which has every acknowledged write.")
	switch was {
	case frozen:
		text = " continues where it was frozen. It does not know how much time has passed."
		n.Signal(syscall.SIGCONT)
		p.setProcess(n, running)
	case wiped:
		text = " starts with an empty disk. " + now.ifOthers(
			"It has forgotten for whom it voted, so it joins as a new machine. It gets all data if a majority runs.",
			"It had the only copy, so all data is lost: this is a new cluster.")
		err = p.start(n)
	case stopped:
		err = p.start(n)
	}
	if err == nil {
		p.record.addEvent(act, "%s%s", n.Name, text)
	}
	return err
}

// restart stops a member with SIGTERM and starts it again, like an upgrade.
func (p *Playground) restart(n *node) error {
	n.Signal(syscall.SIGCONT)
	n.Signal(syscall.SIGTERM)
	select {
	case <-n.Exited():
	case <-time.After(stopGrace):
	}
	n.Kill()
	return p.start(n)
}

// slowDisk delays each flush of a member to its disk.
func (p *Playground) slowDisk(n *node, delay int64, now view) error {
	if delay < 0 || delay > maxDiskDelayMillis {
		return fmt.Errorf("the delay of a disk is 0 to %d milliseconds", maxDiskDelayMillis)
	}
	if n.diskMillis.Load() == cannotSlowDisk {
		return errors.New("this system cannot slow down a disk: that needs Linux with seccomp")
	}
	n.diskMillis.Store(delay)
	if delay == 0 {
		p.record.addEvent(act, "The disk of %s is fast again.", n.Name)
		return nil
	}
	effect := "Clients do not notice while the disks of the leader and of a majority are fast."
	if now.leader().Name == n.Name {
		effect = "It is the leader, which confirms a write only when its own disk has it. So all writes take longer."
	}
	p.record.addEvent(act, "Each flush to the disk of %s takes %d ms longer. %s", n.Name, delay, effect)
	return nil
}
