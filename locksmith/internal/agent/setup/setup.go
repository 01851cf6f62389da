// Package setup has what all parts of an agent share: the settings, the machine and the store. Each part embeds a pointer to the same
// [Setup]. A reload replaces its fields in place, so the parts must keep no copies.
//
// Every request to the store goes through [Setup.InStore], which bounds its time and notes whether the store has answered.
package setup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/pipeline/admission"
	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/window"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/storeerr"
)

// Limits of the agent's steps.
const (
	StoreTimeout = 10 * time.Second // of one exchange with the store; then the agent retries the step
	CheckTimeout = 5 * time.Minute  // of one check of the machine: all triggers in sequence, or blockers, sessions or health checks
	MaxBackoff   = 10 * time.Second // between two attempts of a step
)

// Setup is the environment of one agent. Only the agent's goroutine may use it.
type Setup struct {
	Settings *config.Config
	Group    *slots.Group   // nil: the machine reboots without a slot
	Rollouts *rollout.Store // of the group's store; nil: the agent knows of none
	Machine  Machine
	Schedule *window.Schedule
	StateDir statedir.Dir
	Log      *slog.Logger
	Self     slots.Request // the machine: ID, Hostname, Zone, Stage and Priority

	Candidates handover.Candidates // of the services under lock-leader@

	// The agent sets the following when it starts.

	BootID   string
	Running  machine.Release
	OnAnswer func() // of the store
	// MustReport, if not nil, reports whether the machine's status has ended, and nothing is more urgent than a new one.
	MustReport func() bool

	unanswered error             // of the last exchange, if the store was away or busy
	warned     map[string]string // the last error by the message of its warning
}

// Warn logs an error after which the agent continues. It does not repeat the same error for the same message, until a call with nil
// says that the problem has ended.
func (s *Setup) Warn(message string, err error) {
	if err != nil && err.Error() != s.warned[message] {
		s.Log.Warn(message, "error", err)
	}
	if s.warned == nil {
		s.warned = map[string]string{}
	}
	s.warned[message] = fmt.Sprint(err)
}

// WarnUnlessEnded is Warn for the error of a call that fails too when the agent stops.
func (s *Setup) WarnUnlessEnded(ctx context.Context, message string, err error) {
	if ctx.Err() == nil {
		s.Warn(message, err)
	}
}

// Postponed returns why exchanges with the store wait for the next report, or nil. After an outage, thousands of machines
// come back at once. Each must report before it counts as missing, and the rest of what it has to read takes ten times as long.
func (s *Setup) Postponed() error {
	if s.MustReport == nil || !s.MustReport() {
		return nil
	}
	return s.unanswered
}

// BeginReport lets the next exchange ask the store in any case.
func (s *Setup) BeginReport() { s.unanswered = nil }

// InStore runs one exchange with the store, unless that is postponed. Without a group it does nothing.
func (s *Setup) InStore(ctx context.Context, exchange func(ctx context.Context) error) error {
	if s.Group == nil {
		return nil
	}
	if err := s.Postponed(); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, StoreTimeout)
	defer cancel()
	err := exchange(ctx)

	// Remember an outage, for Postponed.
	s.unanswered = nil
	if storeerr.IsTransient(err) {
		s.unanswered = err
	}

	// A refusal shows that the store works, just as a success does.
	isRefusal := errors.Is(err, slots.ErrNotHeld) || errors.Is(err, slots.ErrRefused) || errors.Is(err, slots.ErrNotQueued)
	if err == nil || isRefusal {
		s.OnAnswer()
	}
	return err
}

// Read is [Setup.InStore] for an exchange that has a result.
func Read[T any](ctx context.Context, s *Setup, read func(context.Context) (T, error)) (result T, err error) {
	err = s.InStore(ctx, func(ctx context.Context) error {
		result, err = read(ctx)
		return err
	})
	return result, err
}

// CheckHealth runs the health checks once. instances changes when a checked unit restarts.
func (s *Setup) CheckHealth(ctx context.Context) (instances string, failed error) {
	ctx, cancel := context.WithTimeout(ctx, CheckTimeout)
	defer cancel()
	return s.Machine.Health(ctx)
}

// Admission returns what the rules need to know about the machine.
func (s *Setup) Admission(terms *admission.Terms) admission.Controller {
	c := admission.Controller{
		Group: s.Group, Home: s.Group, Schedule: s.Schedule, Blocks: s.Machine.Blocks, Quorum: s.Machine.Quorum, Terms: terms,
		Candidates: s.Candidates,
	}
	if s.Rollouts != nil {
		c.Binding = s.Rollouts.Binding
	}
	return c
}

// ClockFrom returns a clock for a long step that began at now. It adds the whole seconds that have really passed, so it also works
// with the simulated time of tests.
func ClockFrom(now time.Time) func() time.Time {
	began := time.Now()
	return func() time.Time { return now.Add(time.Since(began).Truncate(time.Second)) }
}
