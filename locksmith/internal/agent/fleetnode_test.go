package agent

import (
	"context"
	"errors"
	"strconv"
	"sync"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
	"github.com/coordd/coordd/locksmith/restart"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/coordtest"
)

// defect makes a step fail the next time that a machine takes it. Until then the machine serves.
type defect string

func (d defect) Error() string { return string(d) }

const (
	drainFails   defect = "the drain fails halfway"
	staysDrained defect = "the undrain fails"
	rebootFails  defect = "logind refuses"
	restartFails defect = "the restart fails"
	startFails   defect = "the service does not come up"
)

var defects = []defect{drainFails, staysDrained, rebootFails, restartFails, startFails}

// truth is the state of a machine, whatever its agent and the store say.
type truth struct {
	off      bool
	drained  bool // the load balancer sends it nothing
	stopped  bool // its service; only a boot, a restart or a person starts it
	starting bool // its service, after a restart
	restarts int  // of its service
	crashed  bool // it has gone down by itself, and has not passed its checks since

	updating     bool // its package manager runs
	updateFailed bool // its last update has failed, or was cut off
	writtenOff   bool // an operator has released the slot of its update, and it has not served since
}

func (t truth) serves() bool { return !t.off && !t.drained && !t.stopped && !t.starting }

// node is a machine of a fleet. A FleetLock client has no agent, and a machine with strategy: reboot has no group.
type node struct {
	*world
	fleet *fleet
	line  *coordtest.Client

	pending          bool     // its agent has seen the new kernel, and the machine has not come back healthy with it
	isLocked         bool     // an operator or a FleetLock client has yet to release the slot
	isUpdateUnlocked bool     // an operator has released the slot of its last update
	isOverridden     bool     // an operator has unlocked or forgotten it, and it has not passed its checks since
	skippedIn        []string // IDs of rollouts
	command          context.Context
	endCommand       func() // interrupts locksmithctl restart, and waits for it

	mu      sync.Mutex // restarts run beside the test
	truth   truth
	defects map[defect]bool
}

func (n *node) is() truth {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.truth
}

func (n *node) change(do func(*truth)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	do(&n.truth)
	n.truth.writtenOff = n.truth.writtenOff && !n.truth.serves()
}

func (n *node) setDefect(d defect, is bool) (was bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	was, n.defects[d] = n.defects[d], is
	return was
}

// suffer returns an error if the machine has a defect.
func (n *node) suffer(d defect) error {
	if !n.setDefect(d, false) {
		return nil
	}
	n.fleet.seen.Store(d, true)
	return d
}

// nodeHost is what an agent or a command sees of a node.
type nodeHost struct {
	*simulated
	node *node
	way  rules.Way // of the command; "": it is the agent's
}

func (n *node) host(way rules.Way) nodeHost { return nodeHost{n.machine, n, way} }

// Hooks stop the service before a reboot, and leave it to the boot to start it.
func (h nodeHost) Hooks(_ context.Context, side string, _ map[string]string, proceed func() error) error {
	if side == "after" {
		h.node.fleet.checkNoUpdate(h.node, "was undrained")
		err := h.node.suffer(staysDrained)
		h.node.change(func(t *truth) { t.drained = t.drained && err != nil })
		return err
	}
	if err := proceed(); err != nil {
		return err
	}
	h.node.change(func(t *truth) { t.drained, t.stopped = true, true })
	return h.node.suffer(drainFails)
}

func (h nodeHost) Health(context.Context) (string, error) {
	if t := h.node.is(); t.off || t.stopped || t.starting {
		return "", health.AsOutage(errors.New("the service does not answer"))
	}
	if h.node.fleet.isDatabaseDead.Load() {
		return "", health.AsOutage(errors.New("the database does not answer"))
	}
	return "", nil
}

// Inhibitors includes the lock of locksmith-update@.service. Only commands ask, so it hides no fault of the agent.
func (h nodeHost) Inhibitors(context.Context) reason.List {
	if h.node.is().updating {
		return inhibited
	}
	return h.blocks
}

func (h nodeHost) Reboot(context.Context) error {
	h.node.fleet.checkNoUpdate(h.node, "rebooted")
	way := h.way
	if way == "" {
		way = h.node.agent.pipeline.Request.Way
		h.node.fleet.checkReboot(h.node)
	}
	h.node.fleet.seen.Store(way, true)
	return h.node.suffer(rebootFails)
}

func (h nodeHost) Prepare(_ context.Context, c *restart.Config) (err error) {
	c.LockDir = h.node.state
	c.Group, err = slots.NewGroup(h.node.client, slots.DefaultPrefix, unitname.Group(web))
	return err
}

func (h nodeHost) Unit(context.Context, string) (systemd.Unit, error) {
	return systemdtest.Service(systemdtest.Running, strconv.Itoa(h.node.is().restarts)), nil // only the health check knows better
}

func (h nodeHost) Restart(context.Context, string) error {
	h.node.fleet.seen.Store(h.way, true)
	err := h.node.suffer(restartFails)
	isBroken := err != nil || h.node.suffer(startFails) != nil
	h.node.change(func(t *truth) {
		t.stopped, t.starting = isBroken, !isBroken
		t.restarts++
	})
	return err
}
