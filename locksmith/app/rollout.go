package app

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/render"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/recipes/human"
)

// The defaults of a [RolloutRequest].
const (
	DefaultLifetime   = rollout.DefaultLifetime
	DefaultStuckAfter = rollout.DefaultStuckAfter
)

// The errors of rollouts, for [errors.Is].
var (
	ErrInvalid    = rollout.ErrInvalid       // the request is wrong, whatever the store says
	ErrNotFound   = rollout.ErrNotFound      // there is no such rollout
	ErrNoMachines = rollout.ErrNoMachines    // the request selects none
	ErrConflict   = rollout.ErrConflict      // with another rollout, or with the state of this one or of a machine
	ErrNoOutcome  = errors.New("no outcome") // a wait has ended, and the rollout goes on
)

// RolloutRequest says which machines shall reboot, update or restart a unit, and when.
type RolloutRequest struct {
	Group  string
	Zones  []string // empty: all
	Names  []string // host names, with or without the domain, or machine ids; empty: all
	Kernel string   // machines that run it are left out, and the others must run it afterwards; "": any
	Unit   string   // to restart, with or without ".service"; "": the machines reboot
	Update bool     // the machines run their update, and reboot if they then need to
	Needed bool     // machines that need no reboot are left out

	Reason, By string
	NotBefore  time.Time     // zero: now
	Expires    time.Time     // zero: after DefaultLifetime
	StuckAfter time.Duration // 0: DefaultStuckAfter

	// UnlessFailed refuses an update while a machine of the group has failed in its last one, and no operator has answered that.
	UnlessFailed bool
}

// Check returns what is wrong with the request, as an [ErrInvalid], or nil. It does not need the store.
func (q *RolloutRequest) Check(now time.Time) error { return (*rollout.Request)(q).Check(now) }

// Rollout is a rollout in the store of a [Client], as it was found or started. It serves one command.
type Rollout struct {
	client  *Client
	record  *rollout.Rollout
	started *report.Report // nil: it was found
}

// StartRollout starts a rollout. That is nil in a dry run, and if there is nothing to do.
func (c *Client) StartRollout(ctx context.Context, q RolloutRequest) (*Rollout, *Result, error) {
	r, err := c.actions().StartRollout(ctx, rollout.Request(q))
	if err != nil {
		return nil, nil, err
	}
	if r.State == report.Done {
		return nil, say(r, "Nothing to do: %s.\n", line.Printable(r.Summary)), nil
	}
	result := show(r, func(w io.Writer) { render.Start(w, r, c.DryRun) })
	if c.DryRun {
		return nil, result, nil
	}
	return &Rollout{client: c, record: &r.Rollout, started: r}, result, nil
}

// FindRollout looks in a group or, with "", in all. Without an id, it finds the rollout that is not over, or else the newest.
func (c *Client) FindRollout(ctx context.Context, group, id string) (*Rollout, error) {
	r, err := c.reports().Store().Choose(ctx, group, id)
	if err != nil {
		return nil, err
	}
	return &Rollout{client: c, record: r}, nil
}

// Rollouts lists the rollouts of a group or, with "", of all.
func (c *Client) Rollouts(ctx context.Context, group string) (*Result, error) {
	all, err := c.reports().List(ctx, group)
	if err != nil {
		return nil, err
	}
	return show(all, func(w io.Writer) { render.Rollouts(w, group, all) }), nil
}

// Status shows how far the rollout is. With all, its text lists every machine and every problem.
func (r *Rollout) Status(ctx context.Context, all bool) (*Result, error) {
	now, err := r.client.reports().Read(ctx, r.record)
	if err != nil {
		return nil, err
	}
	if !now.State.IsOver() {
		r.client.warnIfFull(ctx)
	}
	return r.client.status(now, all), nil
}

func (c *Client) status(r *report.Report, all bool) *Result {
	result := show(r, func(w io.Writer) { render.Report(w, r, all, c.IsTerminal) })
	switch r.State {
	case report.Done:
		result.Outcome = Done
	case report.Failed:
		result.Outcome = Failed
	case report.Stuck:
		result.Outcome = Stuck
	case report.Canceled, report.Expired:
		result.Outcome = Ended
	default:
		result.Outcome = GoesOn
	}
	return result
}

// Wait writes the progress to the client's Notes, and returns the status when the rollout ends or needs a person. size is nil
// unless Notes is a terminal. A timeout of 0 is none.
//
// After the timeout or the end of ctx, the error is an [*Error] and an [ErrNoOutcome]. The last status may come with it.
func (r *Rollout) Wait(ctx context.Context, timeout time.Duration, size func() (width, height int)) (*Result, error) {
	c, waiting := r.client, ctx
	if r.started != nil {
		render.Beginning(c.Notes, r.started, "Started rollout "+r.record.ID)
	}
	if timeout > 0 {
		var cancel context.CancelFunc
		waiting, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	shown := render.NewProgress(c.Notes, size)
	live := c.reports().Live()
	defer live.Stop()
	var last *report.Report
	isAnswering := false // the store, at the last read
	read := func() (*report.Report, error) {
		readCtx, cancel := context.WithTimeout(ctx, c.Timeout) // even the shortest wait looks once
		defer cancel()
		now, err := live.Read(readCtx, r.record)
		isAnswering = err == nil
		switch {
		case err == nil:
			last = now
			shown.Show(now)
		case readCtx.Err() == nil:
			return nil, err
		case waiting.Err() == nil:
			shown.Say("Warning: the store does not answer; still trying.")
		}
		return now, nil
	}
	outcome, err := report.Wait(waiting, read)
	if err != nil && ctx.Err() == nil && waiting.Err() != nil && isAnswering { // the copy may lack an outcome
		live.Expire()
		_, _ = read() // otherwise the last report stands
	}
	shown.Erase()
	goesOn := fmt.Sprintf("Rollout %s goes on. To stop it, run: locksmithctl rollout cancel %[1]s", r.record.ID)
	timedOut := &Error{Text: fmt.Sprintf("No outcome within %s.", human.Duration(timeout)), Hint: goesOn, cause: ErrNoOutcome}
	switch {
	case err == nil:
		return c.status(outcome, false), nil
	case ctx.Err() != nil:
		return nil, &Error{Text: "The wait was interrupted.", Hint: goesOn, cause: ErrNoOutcome}
	case waiting.Err() == nil:
		return nil, err
	case last == nil:
		return nil, timedOut
	case last.State.IsOutcome():
		return c.status(last, false), nil
	}
	return c.status(last, false), timedOut
}
