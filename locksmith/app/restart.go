package app

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/action"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/restart"
	"github.com/coordd/coordd/locksmith/shell"
)

// ErrNoSlot says that a restart got no slot in time. Nothing was restarted.
var ErrNoSlot = restart.ErrNoSlot

// RestartRequest describes the restart of a systemd unit on this machine.
type RestartRequest struct {
	Unit          string
	Wait          time.Duration     // longest wait for a slot
	StableFor     time.Duration     // how long the unit must stay active
	Deadline      time.Duration     // for the restart, StableFor and Check together
	Check         []string          // program and arguments that must exit with 0; empty: no check
	Zone          string            // "": the agent's
	Member        string            // of the store, that the restart stops: a name, auto or none; "": the restart finds out
	IsPrefixGiven bool              // the client's prefix is from the user, and not from the agent
	Report        func(line string) // gets the progress; required

	alias string
}

// Resolve replaces Unit by the unit's own full name, and returns the usual group of its restarts. Call it first.
func (q *RestartRequest) Resolve(ctx context.Context) (group string) {
	var c restart.Config
	c.Unit = unitname.Full(q.Unit)
	c.Resolve(ctx, systemd.Manager{})
	q.Unit, q.alias = c.Unit, c.Alias
	return unitname.Group(q.Unit)
}

// IsUnitGroup reports whether a group is that of a unit's restarts.
func IsUnitGroup(name string) bool { return unitname.IsGroup(name) }

// RestartVariables returns what the files of lock-restart@ set for a unit, as NAME=value.
func RestartVariables(unit string) (variables, warnings []string, err error) {
	return config.RestartVariables("/", unit)
}

// ParseCheck splits the command of a check. For one that is stored in a file or a variable, mistakes that skip no part of
// the check are only a warning.
func ParseCheck(text string, isStored bool) (argv []string, warning string, err error) {
	if isStored {
		return config.ParseCheck(text)
	}
	argv, err = config.ParseCommand(text)
	return argv, "", err
}

// Restart restarts the unit when it is this machine's turn. Only a dry run has a result.
func (m *Machine) Restart(ctx context.Context, c *Client, q *RestartRequest) (*Result, error) {
	here, job := m.restartOf(c, q)
	if !c.DryRun {
		return nil, explainKept(job, here.Restart(ctx, job))
	}
	slot, err := here.TryRestart(ctx, job)
	if errors.Is(err, restart.ErrStandby) {
		why := restart.StandsBy(job.Unit)
		return say(why, "Would do nothing: %s.\n", why), nil
	}
	if err != nil {
		return nil, err
	}
	return c.sayLocked(slot), nil
}

// CleanUpRestart cleans up after a restart that was killed. It has no dry run.
func (m *Machine) CleanUpRestart(ctx context.Context, c *Client, q *RestartRequest) error {
	here, job := m.restartOf(c, q)
	return explainKept(job, here.CleanUpRestart(ctx, job))
}

func (m *Machine) restartOf(c *Client, q *RestartRequest) (*action.Machine, *restart.Config) {
	here := m.through(c)
	here.IsPrefixGiven = q.IsPrefixGiven
	job := &restart.Config{Wait: q.Wait, StableFor: q.StableFor, Deadline: q.Deadline, Check: q.Check, Report: q.Report, Alias: q.alias}
	job.Unit, job.Zone, job.Member = q.Unit, q.Zone, q.Member
	return here, job
}

// explainKept adds advice to the error of a restart that keeps its slot. It leaves other errors as they are.
func explainKept(c *restart.Config, err error) error {
	if !errors.Is(err, restart.ErrKept) {
		return err
	}
	hint := "Repair the unit, and repeat the restart here. To let the other machines continue instead, run: " +
		shell.Unlock(c.Group.Name(), c.Name())
	if c.Second != nil {
		var flags []string
		if c.SecondPrefix != "" {
			flags = append(flags, "--prefix "+c.SecondPrefix)
		}
		if c.Second.Name() != c.Group.Name() {
			flags = append(flags, "--group "+c.Second.Name())
		}
		hint += "\nThen run that again with " + strings.Join(flags, " ") + "."
	}
	return &Error{Text: err.Error(), Hint: hint, cause: err}
}
