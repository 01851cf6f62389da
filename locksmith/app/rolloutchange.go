package app

import (
	"context"
	"fmt"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/operator/render"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/shell"
)

// Pause lets no further machine begin.
func (r *Rollout) Pause(ctx context.Context, reason string) (*Result, error) {
	change, err := r.client.actions().PauseRollout(ctx, r.record.ID, reason)
	if err != nil {
		return nil, err
	}
	return r.stopped(change, "Would pause", "Paused")
}

// Resume ends the pause of the rollout.
func (r *Rollout) Resume(ctx context.Context) (*Result, error) {
	if was := r.record; was.Paused == nil {
		return say(was, "Rollout %s of group %s is not paused. A pause of the group ends with: locksmithctl resume --group %[2]s\n", was.ID, shell.Word(was.Group)), nil
	}
	resumed, err := r.client.actions().ResumeRollout(ctx, r.record.ID)
	return r.client.did(err, resumed, "Would resume"+ofRollout(r.record), "Resumed"+ofRollout(r.record))
}

// Cancel ends the rollout. It cannot be resumed.
func (r *Rollout) Cancel(ctx context.Context, reason string) (*Result, error) {
	change, err := r.client.actions().CancelRollout(ctx, r.record.ID, reason)
	if err != nil {
		return nil, err
	}
	return r.stopped(change, "Would cancel", "Canceled")
}

// Retry lets these machines act once more; without names, all that have failed.
func (r *Rollout) Retry(ctx context.Context, names []string) (*Result, error) {
	change, err := r.client.actions().Retry(ctx, r.record, names)
	if err != nil {
		return nil, err
	}
	return r.changed(change, "Would retry", "Retrying"), nil
}

// Skip takes machines out of the rollout.
func (r *Rollout) Skip(ctx context.Context, names []string, reason string) (*Result, error) {
	change, err := r.client.actions().Skip(ctx, r.record, names, reason)
	if err != nil {
		return nil, err
	}
	return r.changed(change, "Would skip", "Skipped"), nil
}

// stopped tells of a pause or a cancellation, and warns of what that does not stop.
func (r *Rollout) stopped(change *operator.Stopped, would, done string) (*Result, error) {
	r.client.warnOfEach(change.Warnings)
	return r.client.did(nil, change, would+ofRollout(r.record), done+ofRollout(r.record))
}

// changed tells of a change to some machines.
func (r *Rollout) changed(change *operator.Change, would, done string) *Result {
	r.client.remark(change.Remarks)
	if r.client.DryRun {
		done = would
	}
	return say(change, "%s %s in%s", done, render.Few(change.Machines), ofRollout(r.record))
}

// ofRollout returns the end of the line that tells of a change.
func ofRollout(r *rollout.Rollout) string {
	return line.Printable(fmt.Sprintf(" rollout %s of group %s.", r.ID, r.Group)) + "\n"
}
