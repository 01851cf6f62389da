package recipes

import (
	"context"
	"fmt"
	"time"

	"github.com/coordd/coordd/recipes/fence"
)

// BeginRun is the part of Hold.RunOnce before the job, for the token's holder. It reports whether the job is due. The
// error is a *LostError if the hold has ended.
func (c *Claim) BeginRun(ctx context.Context, scheduled time.Time) (due bool, err error) {
	e, err := c.lockEntry(ctx)
	if err != nil {
		return false, err
	}
	return e.beginIfDue(ctx, scheduled, 0)
}

// FinishRun records the run that BeginRun has begun, unless this or a later one is recorded. The error is a *LostError
// if the hold has ended, and ErrWrongToken if no run has begun for that time.
func (c *Claim) FinishRun(ctx context.Context, scheduled time.Time) error {
	e, err := c.lockEntry(ctx)
	if err != nil {
		return err
	}
	record, err := e.readJobRecord(ctx, e.read)
	if err != nil || !scheduled.After(record.last) {
		return err
	}
	if string(record.begun.GetValue()) != timeText(scheduled) {
		return fmt.Errorf("%w: no run of %s has begun for %s", ErrWrongToken, e.path, timeText(scheduled))
	}
	if err := e.recordRun(ctx, scheduled); err != nil {
		return fmt.Errorf("recipes: store the last run of %s: %w", e.path, err)
	}
	return nil
}

// lockEntry returns the entry of the exclusive lock that the token holds.
func (c *Claim) lockEntry(ctx context.Context) (*entry, error) {
	if c.queue == "" || c.token.Mode != fence.Exclusive {
		return nil, fmt.Errorf("%w: a run needs an exclusive lock", ErrWrongToken)
	}
	standing, held, err := c.check(ctx)
	if err != nil {
		return nil, err
	}
	l := &object{session: AttachSession(ctx, c.client, held.Lease), what: lockKind, path: c.path}
	if standing != Current {
		return nil, l.keyDeleted()
	}
	e := l.newEntry(c.key, "")
	e.revision = held.Revision
	return e, nil
}
