package agent

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing/synctest"
	"time"

	commands "github.com/coordd/coordd/locksmith/action"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/fleetlock"
	"github.com/coordd/coordd/locksmith/internal/control"
	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/pipeline/admission"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/restart"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/coordtest"
)

// fleetInput is an event, with how often it is chosen. apply returns false if the event cannot happen now.
type fleetInput struct {
	name   string
	weight int
	apply  func(f *fleet, n *node) bool
}

// fleetRequests has an event for each way.
var fleetRequests = map[rules.Way]func(*fleet, *node) bool{
	rules.Trigger:        func(f *fleet, n *node) bool { return n.group != nil && f.update(n) },
	rules.WithoutSlot:    func(f *fleet, n *node) bool { return n.group == nil && f.update(n) },
	rules.RolloutReboot:  func(f *fleet, _ *node) bool { return f.beginRollout(rollout.Request{}) },
	rules.RolloutUpdate:  func(f *fleet, _ *node) bool { return f.beginRollout(rollout.Request{Update: true}) },
	rules.RolloutRestart: func(f *fleet, _ *node) bool { return f.beginRollout(rollout.Request{Unit: web}) },
	rules.Restart:        (*fleet).restartCommand,
	rules.Reboot:         (*fleet).rebootCommand,
	rules.Lock:           (*fleet).lock,
	rules.FleetLock:      func(f *fleet, _ *node) bool { return f.preReboot(f.zincati) },
}

const (
	runs  = "steps until it waits"
	boots = "boots"
)

func fleetInputs() []fleetInput {
	all := []fleetInput{
		{"step", 40, (*fleet).step},
		{runs, 60, (*fleet).run},
		{"step without answers of the store", 4, (*fleet).stepWithoutAnswers},
		{boots, 40, (*fleet).powerOn},
		{"the service has started", 60, (*fleet).finishStart},
		{"the caller releases", 40, (*fleet).unlock},
		{"crashes", 1, (*fleet).crash},
		{"the agent is killed", 3, (*fleet).restartAgent},
		{"a blocker begins", 1, func(_ *fleet, n *node) bool { n.machine.blocks = inhibited; return n.runsAgent() }},
		{"the window closes", 1, (*fleet).closeWindow},
		{"it is repaired", 10, (*fleet).repair},
		{"pause", 1, func(f *fleet, _ *node) bool { f.pause(&f.group.Scope); f.paused = true; return true }},
		{"resume", 20, (*fleet).resume},
		{"rollouts are paused", 1, func(f *fleet, _ *node) bool { return f.decide(f.pauseRollout) }},
		{"rollouts are canceled", 2, func(f *fleet, _ *node) bool { return f.decide(f.rollouts.Cancel) }},
	}
	for _, way := range rules.Ways() {
		all = append(all, fleetInput{string(way), 2, fleetRequests[way]})
	}
	for _, d := range defects {
		all = append(all, fleetInput{"on each machine, next time " + string(d), 1, func(f *fleet, _ *node) bool { f.spread(d); return true }})
	}
	return slices.Concat(all, updateInputs(), healthInputs(), quorumInputs(), operatorInputs())
}

// spread gives all machines a defect, as a bad release does.
func (f *fleet) spread(d defect) {
	for _, n := range f.nodes {
		n.setDefect(d, true)
	}
}

func (n *node) runsAgent() bool { return n.agent != nil && !n.is().off }

// takesCommands is false during an operator's maintenance.
func (n *node) takesCommands() bool { return n.runsAgent() && n.group != nil && !n.isLocked }

// tryStep is one round of Run.
func (f *fleet) tryStep(n *node) error {
	was, wasUnhealthy := n.agent.State(), n.agent.journal.IsUnhealthy()
	_, err := n.agent.Step(f.Context(), time.Now())
	synctest.Wait()
	err = errors.Join(err, n.agent.report(f.Context(), time.Now()))
	switch is := n.agent.State(); {
	case was == Queued && is == Holding:
		f.checkGrant(n, wasUnhealthy)
	case was == Holding && is == Draining:
		f.checkTakeDown(n)
	case is == Gone:
		f.powerOff(n)
	case is == Idle && n.pending && n.machine.running == newKernel:
		n.pending = false
		if n.stage == 0 {
			f.soakedAt = time.Now().Add(fleetSoak)
		}
	}
	if t := n.is(); t.crashed && t.serves() && f.hasPassedChecks(n) {
		n.change(func(t *truth) { t.crashed = false })
	}
	if err == nil && n.is().serves() && f.hasPassedChecks(n) && n.agent.State().isWithoutSlot() {
		n.isOverridden = false
	}
	f.checkServing()
	f.checkPreparation(n)
	return err
}

// hasPassedChecks reports whether the outage after a crash is over. Until then a restart is a repair, which no limit stops.
func (f *fleet) hasPassedChecks(n *node) bool {
	_, err := f.unit.Find(f.Context(), n.id)
	isChecking := slices.Contains([]State{Starting, Verifying, Failed}, n.agent.State()) || n.agent.journal.IsUnhealthy()
	return errors.Is(err, slots.ErrNotHeld) && !isChecking
}

func (f *fleet) step(n *node) bool {
	if !n.runsAgent() {
		return false
	}
	if err := f.tryStep(n); !errors.Is(err, staysDrained) {
		f.check(err)
	}
	return true
}

func (f *fleet) run(n *node) bool {
	if !n.runsAgent() {
		return false
	}
	for range publishedStates() {
		if was := n.agent.State(); !f.step(n) || n.agent.State() == was && was != Updating && was != Rebooting {
			break
		}
	}
	return true
}

// stepWithoutAnswers fails whatever the step asks of the store, such as a grant or a release.
func (f *fleet) stepWithoutAnswers(n *node) bool {
	if !n.runsAgent() {
		return false
	}
	n.line.DropReplies(-1, coordtest.StaySilent)
	defer n.line.Heal()
	_ = f.tryStep(n) // the next step repeats it
	return true
}

// killAgent ends the lease at once. Until its end nobody can know of a crash.
func (f *fleet) killAgent(n *node) bool {
	if !n.runsAgent() {
		return false
	}
	n.agent.participant.End(shutdownTimeout)
	if session := n.agent.presence.Waiter.Session; session != nil {
		_, err := f.client.Revoke(f.Context(), session.Lease())
		f.check(err)
	}
	n.kill()
	return true
}

func (f *fleet) restartAgent(n *node) bool { return f.killAgent(n) && f.startAgent(n, n.restart) }

func (f *fleet) startAgent(n *node, start func()) bool {
	start()
	n.agent.Machine, n.agent.participant.Units = n.host(""), n.host(rules.RolloutRestart)
	n.agent.Settings.Reboot.BackOff = fleetSoak
	n.agent.Settings.Hooks.Before = [][]string{{"drain"}}
	return f.step(n)
}

func (f *fleet) powerOff(n *node) {
	n.endCommand()
	f.killAgent(n)
	n.change(func(t *truth) { t.off, t.updating, t.updateFailed = true, false, t.updateFailed || t.updating })
}

// crash spares the FleetLock client, whose absence nobody could notice.
func (f *fleet) crash(n *node) bool {
	if !n.runsAgent() {
		return false
	}
	served := n.is().serves()
	f.powerOff(n)
	n.change(func(t *truth) { t.crashed = t.crashed || served })
	return true
}

func (f *fleet) powerOn(n *node) bool {
	if !n.is().off {
		return false
	}
	if !f.badKernel {
		n.machine.running = newKernel
	}
	isBroken := n.suffer(startFails) != nil
	n.change(func(t *truth) { t.off, t.stopped, t.starting = false, isBroken, false })
	return n == f.zincati || f.startAgent(n, n.boot)
}

func (*fleet) finishStart(n *node) (was bool) {
	n.change(func(t *truth) { was, t.starting = t.starting, false })
	return was
}

func (*fleet) closeWindow(n *node) bool {
	if n.runsAgent() {
		n.blackout()
	}
	return n.runsAgent()
}

// repair is an operator who removes the obstacles, starts the service, and then releases the slot of a failed restart.
func (f *fleet) repair(n *node) bool {
	if n.is().off {
		return false
	}
	n.machine.blocks = nil
	if n.agent != nil {
		n.agent.Schedule = f.agent.Schedule
	}
	n.change(func(t *truth) { t.stopped, t.starting = false, false })
	slot, err := f.unit.Find(f.Context(), n.id)
	if err == nil && slot.Record.Failed != "" && !n.isRestarting() {
		err = slot.Unlock(f.Context(), "ann", "repaired", time.Now())
	}
	f.check(slots.UnlessEnded(err))
	return true
}

func (f *fleet) resume(*node) bool {
	if !f.paused {
		return false
	}
	f.check(f.group.Resume(f.Context(), "ann", time.Now()))
	f.paused = false
	return true
}

func (*fleet) update(n *node) bool {
	if !n.runsAgent() || len(n.machine.wanted) > 0 {
		return false
	}
	n.machine.wanted, n.machine.made, n.machine.target = []string{"a new libc"}, time.Now(), machine.Release{}
	return true
}

func (f *fleet) beginRollout(q rollout.Request) bool {
	q.Group = f.group.Name()
	all, err := f.group.Snapshot(f.Context())
	f.check(err)
	_, err = f.rollouts.Start(f.Context(), q, all, time.Now())
	if errors.Is(err, rollout.ErrConflict) {
		return false
	}
	f.check(err)
	f.notifyFollowers()
	return true
}

// activeRollouts returns those that are not over.
func (f *fleet) activeRollouts() []*rollout.Rollout {
	all, err := f.rollouts.List(f.Context(), f.group.Name())
	f.check(err)
	return slices.DeleteFunc(all, func(r *rollout.Rollout) bool { return !r.IsActive(time.Now()) })
}

func (f *fleet) decide(change func(context.Context, string, rollout.Decision) (*rollout.Rollout, error)) bool {
	active := f.activeRollouts()
	for _, r := range active {
		_, err := change(f.Context(), r.ID, rollout.Decision{At: time.Now()})
		f.check(err)
	}
	f.notifyFollowers()
	return len(active) > 0
}

func (f *fleet) pauseRollout(ctx context.Context, id string, d rollout.Decision) (*rollout.Rollout, error) {
	return f.rollouts.Pause(ctx, id, d)
}

// notifyFollowers stands in for the watch of Run.
func (f *fleet) notifyFollowers() {
	for _, n := range f.nodes {
		if n.runsAgent() {
			n.agent.participant.Expire()
		}
	}
}

func (n *node) runsCommand() bool  { return n.command != nil && n.command.Err() == nil }
func (n *node) isRestarting() bool { return n.runsCommand() || n.agent.participant.IsRestarting() }

// restartCommand leaves the command running beside later events.
func (f *fleet) restartCommand(n *node) bool {
	if !n.takesCommands() || n.runsCommand() {
		return false
	}
	h := n.host(rules.Restart)
	c := restart.Config{
		Request: admission.Request{SlotRequest: n.agent.Self, Way: rules.Restart},
		Wait:    fleetSoak, Deadline: fleetSoak, Health: h.Health, Report: func(string) {},
	}
	c.Unit, c.Home, c.BootID = web, f.group.Name(), n.machine.bootID()
	f.check(h.Prepare(f.Context(), &c))
	ctx, cancel := context.WithCancel(f.Context())
	var running sync.WaitGroup
	running.Go(func() {
		defer cancel()
		_ = restart.Run(ctx, c, h) // only its effects count
	})
	n.command, n.endCommand = ctx, func() { cancel(); running.Wait() }
	return true
}

// commandsOf returns what locksmithctl runs on a machine.
func (f *fleet) commandsOf(n *node) *commands.Machine {
	own := config.Machine{ID: n.id, Hostname: n.hostname, Stage: n.stage, BootIDFile: filepath.Join(n.state, "kernel-boot-id")}
	f.check(os.WriteFile(own.BootIDFile, []byte(n.machine.bootID()), 0o600))
	return &commands.Machine{
		Store: n.client, Prefix: slots.DefaultPrefix, Group: n.group, Timeout: time.Minute, StateDir: statedir.Dir(n.state),
		Agent: control.Settings{Machine: own, Rules: &control.Rules{}}, Logind: n.host(rules.Reboot), Warn: func(string) {},
	}
}

func (f *fleet) rebootCommand(n *node) bool {
	if !n.takesCommands() || n.isVoter() { // here the command has no settings, and so does not know its member
		return false
	}
	if _, err := f.commandsOf(n).Reboot(f.Context(), "ann", "by hand"); err == nil {
		f.checkTakeDown(n)
		f.powerOff(n)
	}
	return true
}

// lock is an operator who stops the service if the command succeeds, unless it says that the slot will not last.
func (f *fleet) lock(n *node) bool {
	if !n.takesCommands() {
		return false
	}
	m, isWarned := f.commandsOf(n), false
	m.Warn = func(text string) { isWarned = isWarned || strings.Contains(text, "may release it at any moment") }
	if _, err := m.Lock(f.Context(), n.id, "ann"); err == nil && !isWarned {
		f.seen.Store(rules.Lock, true)
		n.isLocked = true
		n.change(func(t *truth) { t.stopped = true })
	}
	return true
}

func (f *fleet) preReboot(n *node) bool {
	if n.isLocked {
		return false
	}
	if n.isLocked = f.askFleetLock(n, "pre-reboot"); n.isLocked {
		f.seen.Store(rules.FleetLock, true)
		f.checkQuorum(n)
		f.checkTakeDown(n)
		f.powerOff(n)
	}
	return true
}

// unlock is a caller of lock or FleetLock who sees that the machine serves again.
func (f *fleet) unlock(n *node) bool {
	if !n.isLocked || !n.is().serves() {
		return false
	}
	n.isLocked = false
	if n == f.zincati {
		n.isOverridden = false
		return f.askFleetLock(n, "steady-state")
	}
	slot, err := f.group.Find(f.Context(), n.id)
	if err == nil {
		err = slot.Unlock(f.Context(), "ann", "", time.Now())
	}
	f.check(slots.UnlessEnded(err))
	return true
}

func (f *fleet) askFleetLock(n *node, route string) bool {
	server, err := fleetlock.New(fleetlock.Config{Client: f.client, Groups: []string{f.group.Name()}})
	f.check(err)
	body := fmt.Sprintf(`{"client_params": {"id": %q, "group": %q}}`, n.id, f.group.Name())
	request, answer := httptest.NewRequestWithContext(f.Context(), http.MethodPost, "/v1/"+route, strings.NewReader(body)), httptest.NewRecorder()
	request.Header.Set("fleet-lock-protocol", "true")
	server.ServeHTTP(answer, request)
	return answer.Code == http.StatusOK
}
