package participant

import (
	"context"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/update"
	"github.com/coordd/coordd/locksmith/rollout"
)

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

// search is a canary's search for the versions that later stages want.
type search struct {
	asked   []string      // all that they had asked for at the last look
	endedAt time.Time     // of the last search, or of a look that needed none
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
	missing := update.RolledBack(wanted, slices.Concat(installed, plan))
	found := without(wanted, missing)
	if len(found) == 0 {
		p.Log.Warn("later stages wait for versions that the machine cannot install", "rollout", t.Rollout.ID, "versions", missing)
		return false
	}

	rest, err := p.readRest(ctx, t, now) // a pending machine would revive a rollout that is done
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
