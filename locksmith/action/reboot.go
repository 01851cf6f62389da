package action

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/host/blockers"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/host/triggers"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/pipeline"
	"github.com/coordd/coordd/locksmith/internal/pipeline/admission"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
)

// ErrNotVerified says that the machine has a slot which its agent may release at any moment.
var ErrNotVerified = errors.New("is not healthy yet")

// ErrClone says that another machine holds a slot under this machine's id.
var ErrClone = errors.New("has the same machine id and holds a slot")

// RebootError says why a machine with a slot has not gone down.
type RebootError struct {
	Err  error
	Kept error // why its slot was not released; nil: it was, the agent has it, or the machine had it before
}

func (e *RebootError) Error() string { return e.Err.Error() }
func (e *RebootError) Unwrap() error { return e.Err }

// Logind is what a reboot needs from logind, or from a simulation.
type Logind interface {
	Inhibitors(context.Context) reason.List
	Reboot(context.Context) error
}

type hostLogind struct{}

func (hostLogind) Inhibitors(ctx context.Context) reason.List {
	return blockers.Inhibitors(ctx, bus.RebootTimeout)
}

func (hostLogind) Reboot(ctx context.Context) error {
	return bus.Logind{}.Reboot(ctx, bus.RebootTimeout, false)
}

func (m *Machine) logind() Logind {
	if m.Logind == nil {
		return hostLogind{}
	}
	return m.Logind
}

// Reboot takes a slot, and has the agent drain and reboot the machine. Where the agent cannot, and the machine needs no drain,
// it asks logind itself. The agent of the next boot verifies the machine and releases the slot.
// After [bus.ErrUncertain], the machine keeps the slot. by and the note are for the history.
func (m *Machine) Reboot(ctx context.Context, by, note string) (*slots.Slot, error) {
	why := "locksmithctl reboot by " + by
	if m.Force {
		why += " with --force"
	}
	if note != "" {
		why += ": " + note
	}

	want := slots.Request{TakenBy: slots.TakenByAgent, Since: time.Now().UTC(), Reason: why, ByCommand: true}
	hadSlot, err := m.prepareReboot(ctx, &want)
	if err != nil {
		return nil, err
	}
	p := m.newPipeline(rules.Reboot, want)
	if err := m.addOwnRules(p); err != nil {
		return nil, err
	}
	p.Admission.NoDrain = m.whyNoDrain()
	m.addInhibitors(&p.Admission)
	if !m.Force {
		m.ignoreOwnLogins(&p.Admission)
	}

	if err := p.Enter(ctx, m.Timeout); err != nil {
		return nil, err
	}
	m.warnOf(p.Warnings(ctx))
	if m.DryRun {
		return p.Slot(), nil
	}

	slot := p.Slot()
	if m.usesAgent() {
		err = m.rebootThroughAgent(ctx, p, hadSlot)
	} else {
		err = m.rebootAlone(ctx, p, hadSlot)
	}
	if err != nil {
		return nil, err
	}
	return slot, nil
}

// rebootAlone reboots the machine with the slot of p, without the agent and its hooks.
func (m *Machine) rebootAlone(ctx context.Context, p *pipeline.Pipeline, hadSlot bool) error {
	defer p.Close()
	err := m.askLogind(ctx, p)
	if err == nil || errors.Is(err, bus.ErrUncertain) {
		return err
	}

	p.ResumeCandidacy(ctx)
	return &RebootError{Err: err, Kept: m.stayUp(ctx, p, hadSlot, err)}
}

// prepareReboot completes the record, and checks a slot that the machine has already.
func (m *Machine) prepareReboot(ctx context.Context, want *slots.Request) (hadSlot bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, m.Timeout)
	defer cancel()
	if err := m.identify(want); err != nil {
		return false, err
	}
	if err := copyAgentStatus(ctx, m.Group, want); err != nil {
		return false, err
	}
	slot, err := m.Group.Find(ctx, want.ID)
	if err != nil {
		return false, slots.UnlessEnded(err)
	}
	self := machine.Identity{ID: want.ID, Hostname: want.Hostname, BootID: want.BootID, Boots: journal.Boots(m.StateDir)}
	switch has := &slot.Record; {
	case !self.Is(has.Identity()):
		return true, fmt.Errorf("%s %w", line.Printable(has.Hostname), ErrClone)
	case has.Phase == slots.Draining:
		busy := reason.New(reason.Busy, "locksmithd is draining this machine, and reboots it afterwards")
		return true, &pipeline.RefusedError{Why: reason.List{busy}}
	case has.Phase == slots.Updating:
		busy := reason.New(reason.Busy, "locksmithd is updating this machine, and reboots it afterwards if it needs that")
		return true, &pipeline.RefusedError{Why: reason.List{busy}}
	case plan.HasFailedUpdate(has):
		failed := reason.New(reason.Busy, "the update of this machine has failed, so it keeps its slot until a retry or an unlock: "+
			"see locksmithctl rollout status")
		return true, &pipeline.RefusedError{Why: reason.List{failed}}
	case has.StayedUp && !has.Updated && m.usesAgent(): // the agent can drain it again with this slot
	case has.StayedUp:
		return true, fmt.Errorf("this machine has undone its drain and %w", ErrNotVerified)
	case has.Updated && has.Phase == slots.Verifying:
		return true, fmt.Errorf("this machine has run an update and %w", ErrNotVerified)
	case has.IsReturning():
		return true, fmt.Errorf("this machine has rebooted and %w", ErrNotVerified)
	}
	return true, nil
}

// addInhibitors asks logind whatever the settings say, as systemctl reboot does, and without the help of an agent.
func (m *Machine) addInhibitors(c *admission.Controller) {
	others := c.Blocks
	c.Blocks = func(ctx context.Context, asked []rules.Rule) (why reason.List) {
		if i := slices.Index(asked, rules.Inhibitors); i >= 0 {
			why, asked = m.logind().Inhibitors(ctx), slices.Concat(asked[:i], asked[i+1:])
		}
		if others != nil && (slices.Contains(asked, rules.Blockers) || slices.Contains(asked, rules.Uptime)) {
			why = append(why, others(ctx, asked)...)
		}
		return why
	}
}

// lastCheck hands over and confirms the request. Both may take long, and a candidate may restart meanwhile, so it hands over twice.
func lastCheck(ctx context.Context, p *pipeline.Pipeline) reason.List {
	if why := p.HandOver(ctx).Refusals; len(why) > 0 {
		return why
	}
	if why := p.Confirm(ctx); len(why) > 0 {
		return why
	}
	return p.HandOver(ctx).Refusals
}

func (m *Machine) askLogind(ctx context.Context, p *pipeline.Pipeline) error {
	saveDaemons := m.recordDaemons(ctx, p)
	if why := lastCheck(ctx, p); len(why) > 0 {
		return &pipeline.RefusedError{Why: why}
	}
	saveDaemons()

	short, cancel := context.WithTimeout(ctx, m.Timeout)
	defer cancel()
	if err := p.Record(short, slots.Rebooting, p.Request.Reason); err != nil {
		return err
	}
	if err := journal.RememberBoot(m.StateDir, p.Request.BootID); err != nil && !errors.Is(err, fs.ErrPermission) { // the host name usually suffices
		m.Warn("after a change of its name, the machine will not recognize its slot: " + err.Error())
	}
	return m.logind().Reboot(ctx)
}

// stayUp releases the slot that was taken for a reboot that did not happen, even if the
// command was interrupted. A slot that the machine had before is kept.
func (m *Machine) stayUp(ctx context.Context, p *pipeline.Pipeline, hadSlot bool, why error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), m.Timeout)
	defer cancel()
	if _, isRefused := errors.AsType[*pipeline.RefusedError](why); isRefused && hadSlot { // its record is unchanged
		return nil
	}
	err := p.Record(ctx, slots.Held, "no reboot: "+why.Error())
	if (err == nil || coordv1.LacksSpace(err)) && !hadSlot {
		err = p.Yield(ctx)
	}
	if errors.Is(err, slots.ErrPhase) {
		return nil
	}
	return slots.UnlessEnded(err)
}

// SendNeedReboot sends update_engine's signal that an update needs a reboot, which the agent takes as a request.
func SendNeedReboot(ctx context.Context) error { return triggers.SendNeedReboot(ctx) }
