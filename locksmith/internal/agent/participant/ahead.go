package participant

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/update"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/rollout"
)

// A machine is ahead if it has recorded a newer version of a package than its canaries have run. It then waits without a slot,
// and asks them to update again. repeat.go has their side. The machine also records again now and then, and compares each new plan.

// comparison compares the plan of a later stage with the versions of its canaries. The zero value has nothing to compare.
type comparison struct {
	plan []string

	at    time.Time // of the last read; zero: the result is unknown
	stamp int64     // see [rollout.Versions]
	newer []string  // the versions of the plan by which the machine is ahead
	stage int       // the earliest that has one of their packages
}

func (t *task) isAhead() bool { return len(t.comparison.newer) > 0 }

// followsCanaries reports whether the plan of a task needs a comparison. A repair does not: the canaries could not update again
// while this machine keeps the slot of a failed update, or holds the rollout back.
func (p *Participant) followsCanaries(t *task) bool {
	isRepair := p.Journal.Update.NeedsRepair || t.hasRelapsed()
	return len(t.comparison.plan) > 0 && !isRepair
}

// CompareWithCanaries brings [Participant.WhyAhead] up to date. It compares once when the machine's turn comes, and again
// and again while the machine is ahead.
func (p *Participant) CompareWithCanaries(ctx context.Context, now time.Time) {
	t := p.nextUpdate(now)
	if t == nil {
		return
	}

	c := &t.comparison
	if !p.followsCanaries(t) || !p.isDue(t, now) {
		*c = comparison{plan: c.plan}
		return
	}
	needsNews := t.isAhead() && now.Sub(c.at).Abs() >= p.stageInterval(t)
	if c.at.IsZero() || needsNews {
		err := p.InStore(ctx, func(ctx context.Context) error { return p.compare(ctx, t, now) })
		p.WarnUnlessEnded(ctx, "cannot compare the recorded versions with those of the canaries", err)
	}
}

// compare finds the planned versions that are newer than those of the earlier stages, and asks these stages for them.
func (p *Participant) compare(ctx context.Context, t *task, now time.Time) error {
	c, inbox, platform := &t.comparison, p.openInbox(), p.Running.Platform

	// The lists of versions are long, so a machine that waits first asks whether they have changed.
	if t.isAhead() {
		c.at = now
		stamp, err := inbox.VersionsStamp(ctx, &t.Assignment, t.Target.Stage, platform)
		if err != nil || stamp == c.stamp {
			return err
		}
	}

	versions, err := inbox.Versions(ctx, &t.Assignment, t.Target.Stage, platform)
	if err != nil {
		return err
	}
	result := comparison{plan: c.plan, at: now, stamp: versions.Stamp, newer: update.Newer(c.plan, slices.Concat(versions.ByStage...))}

	// Each version is asked of the earliest stage that has its package.
	unasked := result.newer
	for stage, tried := range versions.ByStage {
		wanted := update.Newer(unasked, tried)
		if len(wanted) == 0 {
			continue
		}
		if err := inbox.Want(ctx, &t.Assignment, stage, platform, wanted); err != nil {
			return err
		}
		if len(unasked) == len(result.newer) { // this is the first stage that is asked
			result.stage = stage
		}
		unasked = without(unasked, wanted)
	}

	*c = result
	t.Progress.Preparation.Untried, t.planToCompare = rollout.Packages{}, c.plan // the canaries may have run more since the last report
	return nil
}

// WhyAhead returns a reason unless the next update is known to install nothing newer than its canaries have run.
func (p *Participant) WhyAhead(now time.Time) reason.List {
	t := p.nextUpdate(now)
	switch {
	case t == nil || !p.followsCanaries(t):
		return nil
	case t.comparison.at.IsZero():
		return reason.List{{Code: reason.VersionUntried, Subject: t.Rollout.ID, Detail: "it has yet to compare its versions with those of the canaries"}}
	case !t.isAhead():
		return nil
	}

	const maxNames = 3
	why := fmt.Sprintf("no canary has run %s yet; stage %d updates again as soon as it can install that. "+
		"If this lasts, check the agents, mirrors, holds and pins of that stage", line.Few(t.comparison.newer, ", ", maxNames), t.comparison.stage)
	return reason.List{{Code: reason.VersionUntried, Subject: t.Rollout.ID, Detail: line.Of(why, maxWhy)}}
}

// without returns the versions of all that are not in some.
func without(all, some []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(version string) bool { return slices.Contains(some, version) })
}
