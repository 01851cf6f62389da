package leader

import (
	"context"
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/internal/bus"
	"github.com/coordd/coordd/locksmith/internal/command"
)

const (
	checkInterval = 5 * time.Second // also the time that one check may take
	// maxFailures is how many failed checks in a row, or restarts by systemd, make the leader hand over.
	maxFailures = 3
	// stableTime is how long a service must run until its restarts are forgiven.
	stableTime = time.Minute
	// settleTime is how long a service must be active before it counts as running. Type=simple is active even if it exits at once.
	settleTime = time.Second
)

// failure is why a leader hands over and backs off.
type failure struct{ error }

// monitor judges a service that this machine leads. A restart or a reload by others is no failure.
type monitor struct {
	unit     string
	check    []string
	deadline time.Duration

	invocation   string    // at the last look
	since        time.Time // when the service was last seen to start; it waits for its job, or is active, since then
	activeSince  time.Time // zero unless it is active
	forgiven     uint32    // restarts
	isRunning    bool      // this invocation has settled, and has passed its check
	nextCheck    time.Time
	failedChecks int
}

// judge returns a [failure] if the machine must hand over.
func (m *monitor) judge(ctx context.Context, s *bus.Service, now time.Time) error {
	isActive := s.Active == "active" || s.Active == "reloading" || s.Active == "refreshing"
	if s.Invocation != m.invocation || !isActive && s.Active != "inactive" { // systemd limits starts and stops itself
		m.invocation, m.since, m.activeSince, m.isRunning, m.failedChecks = s.Invocation, now, time.Time{}, false, 0
	}
	if isActive && m.activeSince.IsZero() {
		m.activeSince = now
	}
	if s.Restarts < m.forgiven || isActive && now.Sub(m.activeSince) >= stableTime {
		m.forgiven = s.Restarts
	}
	switch {
	case s.IsDown() && s.Active == "failed":
		return failure{fmt.Errorf("%s is %s", m.unit, s.Unit)}
	case s.IsDown():
		return failure{fmt.Errorf("%s has ended, was stopped by hand, or did not start", m.unit)}
	case s.Restarts >= m.forgiven+maxFailures:
		return failure{fmt.Errorf("systemd has restarted %s %d times", m.unit, s.Restarts-m.forgiven)}
	case s.Active == "inactive" && now.Sub(m.since) >= m.deadline:
		return failure{fmt.Errorf("the start of %s has waited for other units for %v", m.unit, m.deadline)}
	case !isActive || now.Sub(m.activeSince) < settleTime || now.Before(m.nextCheck):
		return nil
	}
	return m.runCheck(ctx, now)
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
			return failure{fmt.Errorf("the check of %s has failed %d times: %w", m.unit, m.failedChecks, err)}
		}
	case now.Sub(m.activeSince) >= m.deadline:
		return failure{fmt.Errorf("the check of %s has not passed within %v: %w", m.unit, m.deadline, err)}
	default:
		m.nextCheck = now.Add(settleTime)
	}
	return nil
}
