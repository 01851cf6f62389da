package participant

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/update"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/rollout"
)

// A machine is ahead if it has recorded a newer version of a package than its canaries have run. It then waits without a slot,
// and asks them to update again. The machine also records again now and then, and compares each new plan.
// This file has the side of that machine first, and then the side of the canaries.

// comparison compares the plan of a later stage with the versions of its canaries. The zero value has nothing to compare.
type comparison struct {
	plan []string

	at    time.Time // of the last read; zero: the result is unknown
	stamp int64     // changes when the versions of the earlier stages do: see [rollout.Versions]
	newer []string  // the versions of the plan by which the machine is ahead
	stage int       // the earliest stage that has run an older version of one of these packages
}

func (t *task) isAhead() bool { return len(t.comparison.newer) > 0 }

// followsCanaries reports whether the plan of a task needs a comparison. A repair does not: the canaries could not update again
// while this machine keeps the slot of a failed update, or holds the rollout back.
func (p *Participant) followsCanaries(t *task) bool {
	isRepair := p.Journal.Update.NeedsRepair || t.hasRelapsed()
	return len(t.comparison.plan) > 0 && !isRepair
}

// CompareWithCanaries brings [Participant.WhyAhead] up to date. It compares once when the machine's turn comes, and then at
// intervals while the machine is ahead.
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
	// Make the next report list the untried versions anew, because the canaries may have run more since the last one.
	t.Progress.Preparation.Untried, t.planToCompare = rollout.Packages{}, c.plan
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

// A canary repeats its update for a later machine that is ahead. It first searches: it records its versions again, and stays done
// meanwhile. So a canary with a hold or a lagging mirror is not drained in vain, and holds back no other machine.
//
//	done ──► done, and searching ──► waiting: the record has a wanted version
//	  ▲              │
//	  └──────────────┘ it has none
//
// The attempt stays the same, because only operators write that. Each wanted version leads to at most one repetition.

// The time between two searches for the same versions doubles within these limits.
const (
	minSearchDelay = 10 * time.Second
	maxSearchDelay = 5 * time.Minute
)

// search is a canary's search for the versions that later stages want. To search is to record a new plan, and to look for them in
// it.
type search struct {
	asked   []string      // the versions that later stages had asked for at the last look
	endedAt time.Time     // when the last search ended, or a look found that none was needed
	delay   time.Duration // from then until the next search, unless they ask for more
	wanted  []string      // what the running search is for; empty: none runs
}

// nextSearch returns the task whose search the package manager should work on, or nil. No search may lead to an update while
// that of another rollout is unfinished or has failed: only an operator tries that again.
func (p *Participant) nextSearch(now time.Time) *task {
	if p.lastUpdate().Progress.State != rollout.Done {
		return nil
	}
	for _, t := range p.trials(now) {
		if len(t.search.wanted) > 0 {
			return t
		}
	}
	return nil
}

// beginSearch begins a search if later stages have asked for versions that no canary has run.
func (p *Participant) beginSearch(ctx context.Context, t *task, asked []string, now time.Time) error {
	s := &t.search
	if !slices.Equal(asked, s.asked) {
		s.delay = 0
	}
	wanted := without(asked, t.RepeatedFor)
	mustWait := len(s.wanted) > 0 || now.Sub(s.endedAt).Abs() < s.delay // a search is running, or has just ended
	if len(wanted) == 0 || mustWait {
		return nil
	}

	// Another canary may have installed these versions since.
	versions, err := setup.Read(ctx, p.Setup, func(ctx context.Context) (rollout.Versions, error) {
		return p.openInbox().Versions(ctx, &t.Assignment, t.Target.Stage+1, p.Running.Platform)
	})
	if err != nil {
		return err
	}

	s.asked, s.endedAt = asked, now
	s.delay = min(max(2*s.delay, minSearchDelay), maxSearchDelay)
	s.wanted = update.Newer(wanted, slices.Concat(versions.ByStage...))
	if len(s.wanted) > 0 {
		t.Searches++
	}
	return nil
}

// EndSearch takes the plan that a search has recorded. It reports whether the machine updates again, with that record.
// A version that somebody has installed by hand or in another rollout counts too: the update then has only to check it.
func (p *Participant) EndSearch(ctx context.Context, rolloutID string, plan []string, now time.Time) (repeats bool) {
	t := p.find(rolloutID)
	wanted := t.search.wanted
	t.search.wanted, t.search.endedAt = nil, now

	installed, err := p.Machine.Packages(ctx)
	if err != nil {
		p.Warn("cannot tell whether the machine can get the versions that later stages wait for", err)
		return false
	}
	// RolledBack compares two lists of versions. Here it yields the wanted versions that are newer than what the machine can get.
	missing := update.RolledBack(wanted, slices.Concat(installed, plan))
	found := without(wanted, missing)
	if len(found) == 0 {
		p.Log.Warn("later stages wait for versions that the machine cannot install", "rollout", t.Rollout.ID, "versions", missing)
		return false
	}

	// Update again only if the rollout is still active. Otherwise this machine would become pending, and revive a finished rollout.
	rest, err := p.readRest(ctx, t, now)
	p.Warn("cannot read the rollout of an update that is done", err)
	if !rest.IsActive {
		return false
	}

	p.Log.Info("updating again, because later stages wait for newer versions", "rollout", t.Rollout.ID, "versions", found)
	t.RepeatedFor = append(t.RepeatedFor, found...)
	t.awaitAttempt(t.Progress.Attempt, p.BootID, now)
	p.saveTasks()
	p.Expire()
	return true
}
