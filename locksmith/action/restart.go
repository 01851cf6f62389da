package action

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/control"
	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/pipeline/admission"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/restart"
	"github.com/coordd/coordd/locksmith/slots"
)

// ResolveUnit sets the unit of c to the full name of the unit that name stands for, which may be an alias. It returns the
// usual group of that unit's restarts.
func ResolveUnit(ctx context.Context, c *restart.Config, name string) (group string) {
	c.Unit = unitname.Full(name)
	c.Resolve(ctx, systemd.Manager{})
	return unitname.Group(c.Unit)
}

// Restart restarts the unit of c when it is this machine's turn. The errors are those of [restart.Run], but a standby succeeds.
// A superseded restart succeeds too, because systemd gives its caller the result of the newer restart.
func (m *Machine) Restart(ctx context.Context, c *restart.Config) error {
	if err := m.prepareRestart(c); err != nil {
		return err
	}

	switch err := m.runRestart(ctx, c); {
	case errors.Is(err, restart.ErrStandby):
		c.Report(restart.StandsBy(c.Unit).String())
	case errors.Is(err, restart.ErrSuperseded), err != nil && c.WasSuperseded(ctx):
		c.Report(restart.ErrSuperseded.Error())
	default:
		return err
	}
	return nil
}

func (m *Machine) runRestart(ctx context.Context, c *restart.Config) error {
	if err := m.addRules(ctx, c); err != nil {
		return err
	}
	if err := m.awaitGroups(ctx, c); err != nil {
		return err
	}
	m.warnIfUnhealthy(ctx, c)
	return restart.Run(ctx, *c, systemd.Manager{})
}

// isSuperseded reports whether this process belongs to lock-restart@, and systemd stops that unit in order to start it again.
func isSuperseded(ctx context.Context) bool {
	const timeout = 10 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	unit, isRestart, err := systemd.Manager{}.OwnJob(ctx)
	return err == nil && restart.TemplateOf(unit) == "lock-restart@.service" && isRestart
}

// CleanUpRestart is [restart.Release].
func (m *Machine) CleanUpRestart(ctx context.Context, c *restart.Config) error {
	ctx, cancel := context.WithTimeout(ctx, m.Timeout)
	defer cancel()
	if err := m.prepareRestart(c); err != nil {
		return err
	}
	if err := m.findGroups(ctx, c); err != nil {
		return err
	}
	return restart.Release(ctx, *c)
}

// TryRestart returns the slot that a restart would get now, and warns of what else would stop it. It is for a dry run.
// On a standby, it returns [restart.ErrStandby].
func (m *Machine) TryRestart(ctx context.Context, c *restart.Config) (*slots.Slot, error) {
	short, cancel := context.WithTimeout(ctx, m.Timeout)
	defer cancel()
	if err := m.prepareRestart(c); err != nil {
		return nil, err
	}
	if err := c.CheckLeadership(ctx); err != nil {
		return nil, err
	}
	if err := m.findGroups(short, c); err != nil {
		return nil, err
	}
	if err := m.addRules(ctx, c); err != nil {
		return nil, err
	}
	p := m.newPipeline(rules.Restart, c.Want())
	err := p.Take(short)
	if refused, ok := errors.AsType[*slots.RefusedError](err); ok {
		return nil, refused.Reason()
	}
	if err != nil {
		return nil, err
	}
	if err := c.CheckUnit(short, systemd.Manager{}); errors.Is(err, restart.ErrNoUnit) { // a dry run also works without systemd
		m.Warn("the restart would fail: " + err.Error())
	}
	if why := c.WhyBlocked(ctx); len(why) > 0 {
		m.Warn("the restart would wait: " + line.Printable(why.String()))
	}
	c.Warn(ctx)
	m.warnIfUnhealthy(ctx, c)
	return p.Slot(), nil
}

// prepareRestart adds what the machine knows without the store.
func (m *Machine) prepareRestart(c *restart.Config) error {
	c.LockDir = cmp.Or(os.Getenv("RUNTIME_DIRECTORY"), control.DefaultDir) // systemd sets it
	c.Group, c.Boots, c.OnWarning = m.Group, journal.Boots(m.StateDir), m.warnOf
	if err := m.identify(&c.SlotRequest); err != nil {
		return err
	}
	p := m.newPipeline(rules.Restart, c.SlotRequest)
	if err := m.addOwnRules(p); err != nil {
		return err
	}
	c.Request, c.Admission = p.Request, p.Admission
	c.Since, c.IsSuperseded = time.Now().UTC(), isSuperseded
	if m.HasSettings() {
		c.Health = control.Checks{Input: m.Input}.Health
		c.FailingFor = m.Agent.Rules.StableFor
	}
	return nil
}

// warnIfUnhealthy tells early of a check that will keep the slot, unless the restart repairs it.
func (m *Machine) warnIfUnhealthy(ctx context.Context, c *restart.Config) {
	if c.Health == nil || c.CheckLeadership(ctx) != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, admission.WarningTimeout)
	defer cancel()
	if _, err := c.Health(ctx); err != nil && ctx.Err() == nil {
		m.Warn("the machine's health checks fail now, and must pass after the restart: " + line.Printable(err.Error()))
	}
}

func (m *Machine) site() *restart.Site {
	return &restart.Site{
		Store: m.Store, Prefix: m.Prefix, Timeout: m.Timeout,
		StoreMember: m.Agent.Machine.StoreMember, Quorum: m.Agent.Quorum && m.HasSettings(),
	}
}

func (m *Machine) addRules(ctx context.Context, c *restart.Config) error {
	switch err := m.site().AddRules(ctx, c); {
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("the store does not answer (%w); check --endpoint, and that most of its members run", err)
	case err != nil:
		return fmt.Errorf("cannot find the member of the store on this machine; set --member: %w", err)
	}
	return nil
}

// awaitGroups is findGroups as a part of the wait for a slot. It says which groups it has found.
func (m *Machine) awaitGroups(ctx context.Context, c *restart.Config) error {
	c.WaitBegan = time.Now()
	ctx, cancel := c.WithinWait(ctx)
	defer cancel()

	switch err := m.findGroups(ctx, c); {
	case err != nil && ctx.Err() != nil:
		return c.NoSlot(ctx, "the store has not answered: "+err.Error())
	case err != nil:
		return err
	case c.Home != "":
		c.Report(fmt.Sprintf("Waiting for %s, and for the limits of the machine's group %s", c.LockName(), c.Home))
	default:
		c.Report("Waiting for " + c.LockName())
	}
	return nil
}

// findGroups sets the groups that limit a restart, beside its own.
func (m *Machine) findGroups(ctx context.Context, c *restart.Config) error {
	if err := m.site().AddTemplate(c); err != nil {
		return err
	}
	if err := m.site().AddSecond(ctx, c, m.IsPrefixGiven); err != nil {
		return err
	}
	isAtHome := m.Agent.Source == control.FromAgent
	if m.Agent.Source == control.FromFiles { // the package may be there only for its restarts
		home, err := slots.NewGroup(m.Store, m.Prefix, m.Agent.Machine.Group)
		if err != nil {
			return err
		}
		if isAtHome, err = home.HasMachines(ctx); err != nil {
			return err
		}
	}
	if isAtHome {
		c.Home = m.Agent.Machine.Group
	}
	return nil
}
