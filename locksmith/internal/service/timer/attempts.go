package timer

import (
	"context"
	"os"
	"time"

	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/recipes/retry"
)

// attempts follows one run of a job. The run consists of its first start, and of those that Restart= adds after a failure. Only
// these starts pass lock-wait@ with the permit. Any other start ends the run, and waits for the next one.
type attempts struct {
	job  *Job
	term *unit.Term
	last *systemd.Unit // the service at the last look

	// The following were so when the latest attempt was admitted.
	invocation    string // of the service; it changes when that attempt begins
	restarts      uint32 // by Restart=
	targetStopped uint64 // see stoppedAt; each Restart= also restarts lock-run@
}

// noticeInterval is how soon the holder notices a start that waits in lock-wait@. It is short because each wait
// delays a retry, and a job whose retries are slow never reaches its StartLimitBurst=.
const noticeInterval = 20 * time.Millisecond

// awaitEnd reports whether the run has ended. If ctx ends first, it looks once more.
func (a *attempts) awaitEnd(ctx context.Context) bool {
	hasNewStart := func() bool { return os.Remove(a.job.Path(waitingFile)) == nil }
	for since := time.Now(); !a.hasEnded(ctx); {
		pause, cancel := context.WithTimeout(ctx, unit.PollPause(since))
		if retry.Until(pause, noticeInterval, hasNewStart) {
			since = time.Now()
		}
		cancel()

		if ctx.Err() != nil {
			return a.hasEnded(ctx)
		}
	}
	return true
}

// hasEnded looks at the service once, and admits an attempt that waits. After the end of ctx, it still looks.
func (a *attempts) hasEnded(ctx context.Context) bool {
	if !a.look() {
		return false
	}
	if s := a.last; s.HasJob && (isBetweenAttempts(s) || s.IsActive()) && a.isHeldBack() {
		// The service cannot start now, so a second look stays true until this process acts.
		return a.look() && (a.isOver() || a.decideOnStart(ctx))
	}
	return a.isOver()
}

func (a *attempts) look() (ok bool) {
	s, err := a.term.Look(a.term.Safe)
	if err != nil {
		return false
	}

	// systemctl reset-failed erases the result and the count of restarts, but the attempt has still failed.
	now := *s.Main
	if a.last != nil && a.last.Invocation == now.Invocation && now.Result.IsSuccess() {
		now.Result = a.last.Result
	}
	a.restarts = min(a.restarts, now.Restarts)
	a.last = &now
	return true
}

// followsSuccess reports whether the start that Restart= makes follows a success, and so belongs to no run.
func followsSuccess(s *systemd.Unit) bool { return s.RestartsAfterSuccess() && s.Result.IsSuccess() }

// isOver reports whether the state of the service leaves no attempt to come. With RemainAfterExit= or Restart=always, the
// service is not down after its run.
func (a *attempts) isOver() bool {
	s := a.last
	return s.IsDown() || s.HasExited() || (s.AwaitsRestart() && followsSuccess(s))
}

func isBetweenAttempts(s *systemd.Unit) bool { return s.HasStopped() || s.IsRestartQueued() }

// isHeldBack reports whether lock-wait@ runs, so that no start of the service can begin.
func (a *attempts) isHeldBack() bool {
	wait, err := a.job.ReadOf(a.term.Safe, a.job.WaitUnit())
	return err == nil && wait.IsActivating()
}

// decideOnStart handles a start that lock-wait@ holds back, and reports whether that start has ended the run.
// The next look repeats a step that fails.
func (a *attempts) decideOnStart(ctx context.Context) (hasEnded bool) {
	s := a.last
	isAdmitted := s.Invocation == a.invocation // but another start was merged with it, and has pulled in lock-wait@ again
	isRetry := s.Restarts > a.restarts && !followsSuccess(s)

	switch {
	case s.IsActive():
		// systemd ignores the start of an active unit. Without the permit, it also does if the unit has just ended.
		if a.job.Remove(unit.PermitFile) == nil {
			_ = a.job.passStart(ctx)
		}
	case !isBetweenAttempts(s):
	case !s.HasFailed() && (isAdmitted || isRetry): // a unit has failed only if Restart= has given up
		_ = a.admit(ctx)
	default:
		return true
	}
	return false
}

// admit lets the start that waits begin an attempt.
func (a *attempts) admit(ctx context.Context) error {
	target, err := a.job.ReadOf(ctx, a.job.runTarget())
	if err != nil {
		return err
	}
	if err := a.term.Permit(); err != nil {
		return err
	}

	a.invocation = a.last.Invocation
	a.restarts = a.last.Restarts
	a.targetStopped = target.Deactivated
	return a.job.passStart(ctx)
}

// stoppedAt returns when somebody has last stopped or restarted the service, by the clock of its Starts, or 0.
func (a *attempts) stoppedAt(target *systemd.Unit) uint64 {
	isByRestartSetting := target.Deactivated == a.targetStopped || a.last.Restarts > a.restarts
	if isByRestartSetting && !target.IsDown() {
		return 0
	}
	return target.Deactivated
}
