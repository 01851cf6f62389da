package restart

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/command"
	"github.com/coordd/coordd/locksmith/internal/pipeline"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/retry"
)

const healthInterval = 500 * time.Millisecond

// awaitHealthy returns nil when the machine's checks have passed for StableFor, and then the unit's. The unit must stay
// active all the time, without another start.
func (c *Config) awaitHealthy(ctx context.Context, t *turn, systemd Systemd) error {
	t.BeginVerifying("the restart", time.Now(), false)
	unit := unitWatch{systemd: systemd, name: c.Unit}
	checks := pipeline.Checks{Periods: health.Periods{StableFor: c.StableFor}, Machine: c.Health, Unit: c.check}
	why, hasFailed := fmt.Errorf("it was not stable for %v", human.Duration(c.StableFor)), false
	progress := checkProgress{config: c, turn: t}
	defer progress.clearNote(ctx)
	for {
		if err := unit.look(ctx); err != nil && ctx.Err() == nil {
			return err
		}
		if unit.hasFinished {
			checks.StableFor = 0
		}
		result, interrupted := t.Verify(ctx, checks, time.Now())
		if interrupted == nil && result.State == health.Healthy {
			return unit.look(ctx) // it may have died during the checks
		}
		if result.Why.Code == reason.Unhealthy && (interrupted == nil || !hasFailed) { // an interrupted check says less than the one before it
			why, hasFailed = result.Why, true
		}
		if interrupted == nil {
			progress.show(ctx, result.Why)
		}
		if !retry.Sleep(ctx, healthInterval) {
			break
		}
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return why
	}
	return fmt.Errorf("%s was not healthy within %v: %w", c.Unit, human.Duration(c.Deadline), why)
}

func (c *Config) reportChecking() { c.Report("Checking that " + c.Unit + " stays healthy") }

func (c *Config) check(ctx context.Context) error {
	if len(c.Check) == 0 {
		return nil
	}
	return command.Check(ctx, c.Check, command.Options{})
}

const (
	// progressInterval is the least time between two reports of a failing check, whose output may differ each time.
	progressInterval = 10 * time.Second
	// noteTimeout limits how long a write that only informs may delay a restart.
	noteTimeout = 5 * time.Second
)

// checkProgress shows a failing check long before the deadline: in the output, and in the note of the slot for other machines.
type checkProgress struct {
	config *Config
	turn   *turn

	shown   string // the failure in the note, or ""
	shownAt time.Time
}

// show takes the reason for which a round of checks has not found the unit healthy.
func (p *checkProgress) show(ctx context.Context, why reason.Reason) {
	if why.Code != reason.Unhealthy {
		if p.shown != "" {
			p.config.reportChecking()
		}
		p.clearNote(ctx)
		return
	}
	failure := "the check fails: " + line.Of(why.String(), maxFailureBytes)
	if failure == p.shown || time.Since(p.shownAt) < progressInterval {
		return
	}

	p.shown, p.shownAt = failure, time.Now()
	p.config.Report(p.config.Unit + " is not healthy yet, because " + failure)
	p.setNote(ctx, p.config.progressNote()+": "+failure)
}

// maxFailureBytes bounds the output of a check in a note.
const maxFailureBytes = 500

// clearNote takes the failure out of the note, which becomes the reason in the history.
func (p *checkProgress) clearNote(ctx context.Context) {
	if p.shown != "" {
		p.shown = ""
		p.setNote(ctx, p.config.progressNote())
	}
}

func (p *checkProgress) setNote(ctx context.Context, note string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), noteTimeout)
	defer cancel()
	_ = p.turn.Record(ctx, slots.Rebooting, note) // the phase stays, and the checks go on without the store
}

// unitWatch follows a unit after its restart.
type unitWatch struct {
	systemd Systemd
	name    string

	invocation  string // at the first look
	hasFinished bool   // it is a oneshot that has succeeded
}

// look returns an error if the unit has not stayed active.
func (w *unitWatch) look(ctx context.Context) error {
	u, err := w.systemd.Unit(ctx, w.name)
	if err != nil {
		return fmt.Errorf("status of %s: %w", w.name, err)
	}
	w.invocation = cmp.Or(w.invocation, u.Invocation)
	w.hasFinished = u.OneShot && u.IsInactive() && u.Result.IsSuccess()
	switch {
	case w.hasFinished:
	case !u.IsActive():
		return fmt.Errorf("%s did not stay active: it is %s", w.name, &u)
	case w.invocation != u.Invocation:
		return fmt.Errorf("%s did not stay active: systemd started it again", w.name)
	}
	return nil
}
