package seeded

import (
	"context"
	"time"

	"github.com/coordd/coordd/recipes"
)

// runOnce starts a job that is due every two seconds.
type runOnce struct {
	done    time.Time // the latest time for which the job has reached its end
	settled time.Time // the latest time for which it must not run again
}

func (r *runOnce) round(wk *worker) {
	due := time.Now().Truncate(2 * time.Second)
	var h *hold
	var ran, completed bool
	job := func(ctx context.Context, given *recipes.Hold) error {
		wk.inside(func() {
			h = wk.granted(given)
			r.checkStart(wk.world, h, due)
			wk.use(h)
			if completed = ctx.Err() == nil; completed {
				r.done = later(r.done, due)
			}
		})
		return nil
	}
	// The checkers see a hold only once its job begins, which takes several requests. So changes of the store count too.
	revision := wk.store.Revision
	busy := func() bool {
		before := revision
		revision = wk.store.Revision
		return wk.isHeld() || revision != before
	}
	err := wk.wait("RunOnce", busy, func(ctx context.Context) (err error) {
		ran, err = recipes.NewMutex(wk.session.Session, "it", nil).RunOnce(ctx, due, job)
		return err
	})
	if err == nil {
		r.checkResult(wk.world, due, ran, completed)
		r.settled = later(r.settled, due)
	}
}

func (r *runOnce) checkStart(w *world, h *hold, due time.Time) {
	if h.stands && !due.After(r.settled) {
		w.fail("the job of %s runs again", due.Format(time.TimeOnly))
	}
}

// checkResult checks a call of RunOnce that returned no error. completed says that its own job has reached its end.
func (r *runOnce) checkResult(w *world, due time.Time, ran, completed bool) {
	if ran != completed || due.After(r.done) {
		w.fail("RunOnce returned %t for the job of %s, which has not run", ran, due.Format(time.TimeOnly))
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
