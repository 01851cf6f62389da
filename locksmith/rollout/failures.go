package rollout

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/input"
)

// The failure of a machine in an update is open until an operator retries or skips the machine or cancels the rollout, or until
// the machine has an outcome in a later update. The end of the rollout does not close it, and neither does an update of other
// machines. While a group has an open failure, [Request.UnlessFailed] refuses to start an update.

// openFailure names the machines of one update whose failures are open.
type openFailure struct {
	rollout  *Rollout
	machines []string
}

// hasFailed reports whether the machine has failed, and was neither retried nor skipped.
func (m *Machine) hasFailed() bool { return m.Progress.State == Failed && m.Skipped == nil }

// hasOutcome reports whether the rollout supersedes what has become of the machine in earlier ones.
func (m *Machine) hasOutcome() bool {
	return m.Progress.State == Done || m.Progress.State == Failed || m.Attempt > 1 || m.Skipped != nil
}

// mayHaveOpenFailure is what the record alone tells. It needs Pending.
func (r *Rollout) mayHaveOpenFailure() bool { return r.Update && r.Canceled == nil && r.Pending > 0 }

// closesFailures reports whether all these machines have failed in an update that is not canceled. An operator can retry or
// skip those even after its end.
func (r *Rollout) closesFailures(machines []Machine) bool {
	return r.mayHaveOpenFailure() && !slices.ContainsFunc(machines, func(m Machine) bool { return m.Progress.State != Failed })
}

// HasFailed reports whether the machine has failed, and the rollout still expects a retry or a skip.
func (a *Assignment) HasFailed(now time.Time) bool {
	m := Machine{Target: a.Target, Progress: a.Reported}
	isOpen := a.Rollout.IsActive(now) || a.Rollout.mayHaveOpenFailure()
	return m.hasFailed() && a.Reported.Attempt == a.Target.Attempt && isOpen
}

// openFailures returns those in the rollouts of one group, the latest first.
func (s *Store) openFailures(ctx context.Context, rollouts []*Rollout) ([]openFailure, error) {
	updates := slices.DeleteFunc(slices.Clone(rollouts), func(r *Rollout) bool { return !r.Update })
	slices.SortFunc(updates, func(a, b *Rollout) int {
		return cmp.Or(a.BeginsAt().Compare(b.BeginsAt()), cmp.Compare(a.Created, b.Created))
	})
	oldest := slices.IndexFunc(updates, (*Rollout).mayHaveOpenFailure)
	if oldest < 0 {
		return nil, nil
	}

	var open []openFailure
	isSuperseded := machine.Index[bool]{}
	for _, r := range slices.Backward(updates[oldest:]) {
		v, err := s.Read(ctx, r, nil)
		_, isDamaged := errors.AsType[*slots.DamagedError](err)
		switch {
		case errors.Is(err, ErrNotFound), isDamaged && !r.mayHaveOpenFailure():
			continue
		case isDamaged: // any of its machines may have failed
			open = append(open, openFailure{r, []string{"machines whose records cannot be read"}})
			continue
		case err != nil:
			return nil, err
		}

		var names []string
		for _, m := range v.Targets {
			if m.hasFailed() && v.Canceled == nil && !isSuperseded.Get(m.Identity()) {
				names = append(names, m.Name())
			}
			if m.hasOutcome() {
				isSuperseded.Set(m.Identity(), true)
			}
		}
		if len(names) > 0 {
			open = append(open, openFailure{r, names})
		}
	}

	return open, nil
}

// refuseAfterFailure returns [ErrConflict] if the rollouts of a group have an open failure.
func (s *Store) refuseAfterFailure(ctx context.Context, rollouts []*Rollout) error {
	open, err := s.openFailures(ctx, rollouts)
	if err != nil || len(open) == 0 {
		return err
	}

	return errorf(ErrConflict, "the update in rollout %s has failed on %s. To see why, run: locksmithctl rollout status %s. "+
		"Then retry or skip those machines with --id %[3]s, or run: locksmithctl rollout cancel %[3]s",
		open[0].rollout.ID, line.Few(open[0].machines, ", ", maxShown), input.ShellWord(open[0].rollout.ID))
}

// checkCancelable returns [ErrConflict] if a cancel would change nothing.
func (s *Store) checkCancelable(ctx context.Context, r *Rollout, now time.Time) error {
	if r.IsInEffect(now) {
		return nil
	}

	if r.mayHaveOpenFailure() {
		open, err := s.openFailures(ctx, []*Rollout{r})
		if err != nil || len(open) > 0 {
			return err
		}
	}

	return r.checkActive(now)
}
