package leader

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/command"
	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

const (
	checkInterval = 5 * time.Second // also the time that one check may take
	// maxFailures is how many failed checks in a row, or restarts after failures, make the leader hand over.
	maxFailures = 3
	// stableTime is how long a service must run until its restarts are forgiven.
	stableTime = time.Minute
	// settleTime is how long a service must be active before it counts as running. Type=simple is active even if it exits at once.
	settleTime = time.Second
)

// monitor judges a service that this machine leads. A restart or a reload by others is no failure.
type monitor struct {
	unit      string
	check     []string
	deadline  time.Duration
	probation time.Duration // in addition to settleTime

	invocation   string // at the last look
	restarts     uint32 // at the last look
	crashes      uint32 // restarts after a failure, since the service was last stable
	crashedAt    time.Time
	crashPeriod  time.Duration // between the last two crashes
	waitsSince   time.Time     // since when its start may have waited for units outside the set
	activeSince  time.Time     // zero unless it works
	isRunning    bool          // this invocation has settled, and has passed its check
	firstRunning time.Time     // when isRunning first held
	isStable     bool          // it has run for stableTime, and has no crash that is not forgiven
	nextCheck    time.Time
	failedChecks int
}

// judge returns a failure if the machine must hand over. hasSucceeded says that the last run of the service has ended well.
func (m *monitor) judge(ctx context.Context, s *unit.Set, hasSucceeded bool, now time.Time) error {
	main := s.Main
	state := main.State()
	isPausing := state == systemd.Pausing
	hasEnded := state == systemd.Idle || state == systemd.Stopped
	isIdle := hasEnded && hasSucceeded && (main.IsTask() || isListening(s))
	works := main.IsActive() || isPausing || isIdle || (main.IsTask() && main.RunsExecStart())
	m.observe(s, works, hasSucceeded, now)
	defer m.updateStability(now) // after the check
	switch part := failedVitalPart(s); {
	case state == systemd.Failed:
		return unit.AsFailure(fmt.Errorf("%s is %s", m.unit, main))
	case part != nil:
		return unit.AsFailure(fmt.Errorf("%s is %s", part.ID, part))
	case hasEnded && !isIdle:
		return unit.AsFailure(fmt.Errorf("%s has ended, was stopped by hand, or did not start. To keep it stopped, run on the standbys "+
			"and then on the leader: systemctl mask --now %s", m.unit, input.ShellWord(unit.LeaderTemplate+"@"+strings.TrimSuffix(m.unit, ".service"))))
	case m.crashes >= maxFailures:
		return unit.AsFailure(fmt.Errorf("systemd has restarted %s %d times", m.unit, m.crashes))
	case now.Sub(m.waitsSince) >= m.deadline:
		return unit.AsFailure(fmt.Errorf("the start of %s has waited for other units for %v", m.unit, human.Duration(m.deadline)))
	case !works, now.Sub(m.activeSince) < settleTime+m.probation, now.Before(m.nextCheck), isPausing && m.isRunning:
		return nil
	}
	return m.runCheck(ctx, now)
}

// observe updates the counters and times with one look.
func (m *monitor) observe(s *unit.Set, works, hasSucceeded bool, now time.Time) {
	main := s.Main
	// A worker that ends after each batch may never be active for long. Its runs count as one until it has settled.
	isNextBatch := hasSucceeded && main.Restarts > 0 && !m.isRunning
	if (main.Invocation != m.invocation || !works) && !isNextBatch {
		m.activeSince = time.Time{}
		m.isRunning = false
		m.failedChecks = 0
	}
	if works && m.activeSince.IsZero() {
		m.activeSince = now
	}
	switch {
	case main.Restarts < m.restarts, hasSucceeded, works && now.Sub(m.activeSince) >= stableTimeOf(main):
		m.crashes = 0
	case main.Restarts > m.restarts:
		m.crashes += main.Restarts - m.restarts
		if !m.crashedAt.IsZero() {
			m.crashPeriod = now.Sub(m.crashedAt)
		}
		m.crashedAt = now
	}
	isChanging := func(c *systemd.Unit) bool { return c.IsActivating() || c.IsDeactivating() }
	if !main.IsInactive() || !main.HasJob || slices.ContainsFunc(s.Parts, isChanging) { // systemd limits those itself
		m.waitsSince = now
	}
	m.invocation = main.Invocation
	m.restarts = main.Restarts
}

// updateStability keeps a service stable between two batches, and during a restart by hand.
func (m *monitor) updateStability(now time.Time) {
	if m.isRunning && m.firstRunning.IsZero() {
		m.firstRunning = now
	}
	switch {
	case m.crashes > 0 || m.failedChecks > 0:
		m.isStable = false
	case m.isRunning && now.Sub(m.firstRunning) >= stableTime:
		m.isStable = true
	}
}

// stableTimeOf is shorter than stableTime for a service that RuntimeMaxSec= ends before then, which systemd counts as a failure.
func stableTimeOf(c *systemd.Unit) time.Duration {
	if c.RuntimeMax == 0 {
		return stableTime
	}
	return min(stableTime, c.RuntimeMax/2)
}

// isListening reports whether a connection would start the service.
func isListening(s *unit.Set) bool {
	return slices.ContainsFunc(s.Parts, func(c *systemd.Unit) bool { return c.IsActive() && slices.Contains(s.Main.Triggers, c.ID) })
}

func hasFailed(c *systemd.Unit) bool { return c.State() == systemd.Failed }

// failedVitalPart returns a failed part without which the service does not work, or nil.
func failedVitalPart(s *unit.Set) *systemd.Unit {
	for _, part := range s.Parts {
		if hasFailed(part) && (slices.Contains(part.RequiredBy, s.Main.ID) || wasLastDaemon(s, part)) {
			return part
		}
	}
	return nil
}

// stoppedVitalPart is failedVitalPart for a part that is only inactive. That is no reason to hand over: an operator may work on
// it, or run it without systemd. A part that is no instance and has exited by itself may just be done.
func stoppedVitalPart(s *unit.Set) *systemd.Unit {
	for _, part := range s.Parts {
		if wasLastDaemon(s, part) && (strings.Contains(part.ID, "@") || part.Signal != 0) {
			return part
		}
	}
	return nil
}

// wasLastDaemon reports whether the service only stands for its daemons, of which part is one, and all are down. For an instance,
// only those of its template count.
func wasLastDaemon(s *unit.Set, part *systemd.Unit) bool {
	isDaemon := func(c *systemd.Unit) bool { return unitname.HasServiceType(c.ID) && !c.OneShot }
	template := part.ID[:strings.Index(part.ID, "@")+1] // "" for a unit that is no instance
	return s.Main.State() == systemd.Exited && isDaemon(part) && !slices.ContainsFunc(s.Parts, func(c *systemd.Unit) bool {
		return isDaemon(c) && !c.IsDown() && strings.HasPrefix(c.ID, template)
	})
}

// runCheck gives a service that has just started until the deadline to pass.
func (m *monitor) runCheck(ctx context.Context, now time.Time) error {
	var err error
	if len(m.check) > 0 {
		bounded, cancel := context.WithTimeout(ctx, checkInterval)
		defer cancel()
		err = command.Check(bounded, m.check, command.Options{})
	}
	switch {
	case ctx.Err() != nil:
	case err == nil:
		m.isRunning, m.failedChecks, m.nextCheck = true, 0, now.Add(checkInterval)
	case m.isRunning:
		if m.failedChecks, m.nextCheck = m.failedChecks+1, now.Add(checkInterval); m.failedChecks >= maxFailures {
			return unit.AsFailure(fmt.Errorf("the check of %s has failed %d times: %w", m.unit, m.failedChecks, err))
		}
	case now.Sub(m.activeSince) >= m.deadline:
		return unit.AsFailure(fmt.Errorf("the check of %s has not passed within %v: %w", m.unit, human.Duration(m.deadline), err))
	default:
		m.nextCheck = now.Add(settleTime)
	}
	return nil
}
