package app

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/coordd/coordd/locksmith/internal/operator/render"
	"github.com/coordd/coordd/locksmith/internal/operator/report"
	"github.com/coordd/coordd/locksmith/internal/rollout"
	"github.com/coordd/coordd/locksmith/line"
)

// Pause lets no further machine begin.
func (r *Rollout) Pause(ctx context.Context, reason string) (*Result, error) {
	change, err := r.client.reports().Pause(ctx, r.record.ID, r.decision(reason))
	if err != nil {
		return nil, err
	}
	return r.stopped(change, "Would pause", "Paused")
}

// Resume ends the pause of the rollout.
func (r *Rollout) Resume(ctx context.Context) (*Result, error) {
	if was := r.record; was.Paused == nil {
		return say(was, "Rollout %s of group %s is not paused. A pause of the group ends with: locksmithctl resume --group '%[2]s'\n", was.ID, line.Printable(was.Group)), nil
	}
	resumed, err := r.client.reports().Store().Resume(ctx, r.record.ID, time.Now())
	return r.client.did(err, resumed, "Would resume"+ofRollout(r.record), "Resumed"+ofRollout(r.record))
}

// Cancel ends the rollout. It cannot be resumed.
func (r *Rollout) Cancel(ctx context.Context, reason string) (*Result, error) {
	change, err := r.client.reports().Cancel(ctx, r.record.ID, r.decision(reason))
	if err != nil {
		return nil, err
	}
	return r.stopped(change, "Would cancel", "Canceled")
}

// Retry lets these machines act once more; without names, all that have failed.
func (r *Rollout) Retry(ctx context.Context, names []string) (*Result, error) {
	change, err := r.client.reports().Retry(ctx, r.record, names)
	if err != nil {
		return nil, err
	}
	return r.changed(change, "Would retry", "Retrying"), nil
}

// Skip takes machines out of the rollout.
func (r *Rollout) Skip(ctx context.Context, names []string, reason string) (*Result, error) {
	change, err := r.client.reports().Skip(ctx, r.record, names, r.decision(reason))
	if err != nil {
		return nil, err
	}
	return r.changed(change, "Would skip", "Skipped"), nil
}

func (r *Rollout) decision(reason string) rollout.Decision {
	return rollout.Decision{By: r.client.By, Reason: reason, At: time.Now().UTC()}
}

// stopped tells of a pause or a cancellation, and warns of what that does not stop.
func (r *Rollout) stopped(change *report.Stopped, would, done string) (*Result, error) {
	r.client.warnOfEach(change.Warnings)
	r.client.warnOfSlots(change.Slots)
	return r.client.did(nil, change, would+ofRollout(r.record), done+ofRollout(r.record))
}

// changed tells of a change to some machines.
func (r *Rollout) changed(change *report.Change, would, done string) *Result {
	r.client.warnOfSlots(change.Slots)
	r.client.warnOfEach(change.Warnings)
	if r.client.DryRun {
		done = would
	}
	return show(change, func(w io.Writer) { render.Change(w, done, change) })
}

// ofRollout returns the end of the line that tells of a change.
func ofRollout(r *rollout.Rollout) string {
	return line.Printable(fmt.Sprintf(" rollout %s of group %s.", r.ID, r.Group)) + "\n"
}

func (c *Client) warnOfSlots(all []report.KeptSlot) {
	for _, kept := range all {
		c.warn("%s", line.Printable(kept.Machine+" keeps its slot, so others may wait. To free it, and let the next machine risk the same, run: "+kept.Command))
	}
}
