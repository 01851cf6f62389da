package leader

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
	"github.com/coordd/coordd/recipes/retry"
	"github.com/coordd/coordd/recipes/services"
)

// After a failure, a machine stays out of the election for a time that doubles. A term of healthyTime resets that.
const (
	minBackOff, maxBackOff = 10 * time.Second, 5 * time.Minute
	healthyTime            = 10 * time.Minute
)

// stopRetryPause is the time between two tries of a stop that has failed, while the machine keeps the leadership.
const stopRetryPause = 2 * time.Second

// The leader looks at its service often after the start, and then more rarely.
const minLookPause, maxLookPause = 20 * time.Millisecond, time.Second

// leader is a candidate that has won. It hands over only what has stopped, unless its lease or its machine ends.
//
//	watch ──► stop ──► resign
//	  ▲         │ fails
//	  │         ├── for a move or a drain: refuse it ──────────────────┐
//	  │         ├── after a failure: retry the stop for the back-off ──┤
//	  │         └── when the holder ends: retry the stop, then resign  │
//	  └────────────────────────────────────────────────────────────────┘
type leader struct {
	*Candidate
	store    *store
	term     *unit.Term
	began    time.Time
	answered recipes.Holder // the last request for a handover
	active   []string       // the parts that were active at the last look
	leaving  sync.WaitGroup // for the write that makes the machine not ready
}

// lead runs the service until turn ends or the machine must hand over, and then resigns. An error ends the session.
func (c *Candidate) lead(inSession, turn context.Context, s *store, leadership *recipes.Leadership) error {
	c.controlling.Lock()
	defer c.controlling.Unlock()
	l := &leader{Candidate: c, store: s, began: time.Now()}
	defer l.leaving.Wait()
	c.setStatus(standby.Leading, "leading since %s; starting %s", unit.ClockTime(l.began), c.Unit.Name)
	err := l.begin(turn, leadership.Hold())
	if err != nil {
		l.leave(err, 0)
	} else {
		defer l.term.DismissGuard()
		l.run(inSession, turn)
	}
	if c.CheckClean() != nil && c.IsShuttingDown(context.Background()) {
		s.isAbandoned = true
		return unit.ErrShutdown
	}
	resigning, cancel := context.WithTimeout(context.Background(), unit.StoreTimeout)
	defer cancel()
	_ = leadership.Resign(resigning) // the session keeps trying, or has ended
	c.nextTurn = time.Now().Add(c.backOff)
	if errors.Is(err, unit.ErrUnfit) {
		return err
	}
	return nil
}

// begin begins the term. If this machine is why it cannot, the error is a failure: see [unit.AsFailure].
func (l *leader) begin(ctx context.Context, hold *recipes.Hold) (err error) {
	if err = l.CheckFit(ctx, unit.LeaderTemplate); err == nil {
		l.term, err = l.BeginTerm(ctx, hold, l.TTL, "COORDD_LOCK="+l.Name, "XDG_SESSION_DESKTOP="+l.auditor().SessionLabel())
	}
	if err != nil && ctx.Err() == nil && hold.Valid() == nil && !errors.Is(err, unit.ErrUnfit) {
		return unit.AsFailure(err)
	}
	return err
}

// run returns when the term has ended.
func (l *leader) run(inSession, turn context.Context) {
	safe, cancel := l.term.WhileSafe(inSession)
	defer cancel()
	for {
		started := time.Now()
		why := l.watch(turn)
		l.setStatus(standby.Leading, "stopping %s: %v", l.Unit.Name, why)
		l.leave(why, time.Since(started))
		failed := l.stopCleanly()
		if failed == nil && !unit.IsFailure(why) && safe.Err() == nil {
			failed = l.checkSharedParts(safe)
		}
		if failed == nil || !l.keepsLeading(safe, why, failed) {
			break
		}
		turn = l.resume(safe)
	}
	if killed := l.term.End(); killed != nil {
		l.setStatus(standby.Leading, "killed %s: %v", l.Unit.Name, killed)
	}
	l.setRefusal(refusal{})
	l.wakeSurveyor()
}

// leave tells the others not to count on this machine while it stops. The stop must not wait for the store.
func (l *leader) leave(why error, ran time.Duration) {
	if unit.IsFailure(why) {
		l.noteFailure(why, ran)
	}
	l.leaving.Go(func() {
		if unit.IsFailure(why) { // first, because hasGivenUp needs both in one read
			l.publish(context.Background())
		}
		_ = l.store.Leave(context.Background(), reportText(why.Error())) // the end of the session says the same
	})
}

func (l *leader) noteFailure(why error, ran time.Duration) {
	if ran >= healthyTime {
		l.backOff = 0
	}
	l.backOff = min(max(2*l.backOff, minBackOff), maxBackOff)
	l.lastFailure = why
	l.setFailure(why.Error())
	l.mu.Lock()
	defer l.mu.Unlock()
	l.record.failures++
	l.record.failedAt = time.Now()
}

// stopCleanly returns nil if another machine may start the service.
func (l *leader) stopCleanly() error {
	overdue := time.AfterFunc(l.Deadline, func() {
		l.setFailure(fmt.Sprintf("%s has been stopping for more than %v", l.Unit.Name, human.Duration(l.Deadline)))
	})
	defer overdue.Stop()
	if err := l.Stop(l.term.Alive); err != nil {
		return err
	}
	return l.CheckClean()
}

// checkSharedParts fails if a shared part has outlasted the stop. That ends a move or a drain, but holds up no failover, because the
// other service may keep the part for ever.
func (l *leader) checkSharedParts(ctx context.Context) error {
	s, err := l.ReadSet(ctx)
	if err != nil {
		return err
	}
	for _, part := range s.Shared {
		if !part.IsDown() || unit.HasFailedStopCommand(part) {
			return unit.NotStoppedError(part)
		}
	}
	return nil
}

// keepsLeading handles a stop that has failed, and reports whether the service must start here again. why is the reason for the
// stop. safe ends with the holder, and when the lease is in danger.
func (l *leader) keepsLeading(safe context.Context, why, failed error) bool {
	if l.term.Safe.Err() != nil {
		return false
	}
	l.setStatus(standby.Leading, "cannot hand over: %v", failed)
	l.refuse(failed)
	if safe.Err() == nil && !unit.IsFailure(why) {
		return true
	}
	l.setFailure(fmt.Sprintf("cannot hand over: %v; it has stopped because %v", failed, why))
	since := time.Now()
	for retry.Sleep(l.term.Safe, stopRetryPause) && l.stopCleanly() != nil {
		switch {
		case l.IsShuttingDown(l.term.Safe): // which ends the processes that keep a mount busy
			if time.Since(since) >= l.TTL && l.WaitsForHolders(l.term.Safe) {
				return false
			}
		case safe.Err() != nil:
			if !l.mayHaveSuccessor() {
				return false
			}
		case time.Since(since) >= l.backOff:
			return true
		}
	}
	return false
}

func (l *leader) mayHaveSuccessor() bool {
	_, service := l.readStatus(l.term.Safe)
	return service == nil || slices.ContainsFunc(l.store.Others(service), func(c services.Candidate) bool {
		return !c.Report.IsMasked
	})
}

// refuse makes the move or the drain fail that waits for this machine.
func (l *leader) refuse(why error) {
	if l.CheckClean() == nil { // otherwise the record refuses drains, for as long as it lasts
		l.setRefusal(refusal{why.Error(), time.Now().Add(refusalTime)})
	}
	l.changeReport(func(r *services.Report) {
		r.Refusal = reportText(why.Error())
		r.RefusedAt = time.Now().UTC()
	})
}

// resume makes the machine ready again after a stop that has failed, and returns its next turn.
func (l *leader) resume(safe context.Context) context.Context {
	l.leaving.Wait()
	l.lastFailure = nil // the back-off is over
	l.enrolling.Lock()
	defer l.enrolling.Unlock()
	turn, end := context.WithCancelCause(safe)
	l.setTurn(end)
	if err := l.store.Enroll(turn); err != nil {
		end(unit.AsFailure(err))
	} else if err := l.term.Permit(); err != nil {
		end(unit.AsFailure(err))
	}
	return turn
}

// watch starts the service, and returns why it must stop.
func (l *leader) watch(ctx context.Context) error {
	ctx, cancel := l.term.WhileSafe(ctx)
	defer cancel()
	if err := l.Start(ctx, l.active...); err != nil && ctx.Err() == nil {
		return unit.AsFailure(fmt.Errorf("start %s: %w", l.Unit.Name, err))
	}
	started := time.Now()
	m, unsteady := l.newMonitor(), newUnsteadyUnits()
	defer l.setStability(false, "")
	asked := l.term.Hold.ReleaseAsked()
	isReported := false
	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-asked:
			asked = nil // it stays closed, so later requests are polled
		case <-time.After(min(max(time.Since(started)/10, minLookPause), maxLookPause)):
		}
		if err := l.checkRequests(); err != nil {
			return err
		}
		s, err := l.term.Look(ctx)
		if err != nil { // the service manager may be reloading
			continue
		}
		l.noteParts(s)
		if err := m.judge(ctx, s, l.Has(unit.SucceededFile), time.Now()); err != nil && ctx.Err() == nil {
			if m.crashes >= maxFailures {
				l.crashPeriod = m.crashPeriod
			}
			return l.blame(ctx, err)
		}
		l.setStability(m.isStable, unsteady.observe(s, time.Now()))
		switch why, remedy := l.whyNothingRuns(ctx, s); {
		case why != "":
			l.setStatus(standby.Leading, "leading since %s, but %s", unit.ClockTime(l.began), why)
			l.setFailure(why + ". " + remedy)
			if isReported {
				isReported = l.store.SetRunning(ctx, time.Time{}) != nil
			}
		case isReported:
		case m.isRunning:
			l.setStatus(standby.Leading, "leading since %s", unit.ClockTime(l.began))
			l.setFailure("")
			isReported = l.store.SetRunning(ctx, l.began) == nil
		case time.Since(started) > l.Deadline:
			l.setFailure(fmt.Sprintf("%s has been starting for more than %v", l.Unit.Name, human.Duration(l.Deadline)))
		}
	}
}

// whyNothingRuns explains a service that is active without any of its daemons. For any other service, why is "".
func (l *leader) whyNothingRuns(ctx context.Context, s *unit.Set) (why, remedy string) {
	if stopped := stoppedVitalPart(s); stopped != nil {
		return stopped.ID + " is stopped", "To start it, run there: systemctl start " + input.ShellWord(stopped.ID)
	}
	if len(l.auditor().Instances(s)) == 0 && l.auditor().StandsForInstances(ctx, s) {
		return l.Unit.Name + " has no instance", l.auditor().InstanceRemedy()
	}
	return "", ""
}

// newMonitor puts a service on probation after a recent crash loop: it works only once it has outlived its last runs.
func (l *leader) newMonitor() *monitor {
	m := &monitor{unit: l.Unit.Name, check: l.Check, deadline: l.Deadline, waitsSince: time.Now()}
	if l.crashPeriod > 0 && time.Since(l.nextTurn) < healthyTime {
		m.probation = min(2*l.crashPeriod, stableTime)
		l.setFailure(l.Unit.Name + " has crashed again and again, and is not stable yet")
	}
	l.crashPeriod = 0
	return m
}

func (l *leader) noteParts(s *unit.Set) {
	l.setParts(s.PartNames())
	l.active = nil
	for _, part := range s.Parts {
		if part.IsActive() {
			l.active = append(l.active, part.ID)
		}
	}
}

// checkRequests returns a new request for a handover. It refuses one that is bound to fail, without a stop.
func (l *leader) checkRequests() error {
	asker := l.term.Hold.Asker()
	if asker == nil || asker.String() == l.answered.String() {
		return nil
	}
	l.answered = *asker
	if err := l.CheckClean(); err != nil {
		l.refuse(err)
		return nil
	}
	return askedBy(asker)
}

// blame returns the failure of a service, unless the guard or a shutdown has ended it.
func (l *leader) blame(ctx context.Context, failed error) error {
	if err := l.term.Feed(); err != nil {
		return err
	}
	if l.IsShuttingDown(ctx) {
		return unit.AsFailure(unit.ErrShutdown)
	}
	return failed
}
