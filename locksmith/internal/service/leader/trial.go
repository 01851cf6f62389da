package leader

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/services"
)

// trial judges whether a service works on its next leader as well as it did on the last one.
type trial struct {
	usual []string          // the units that are unsteady with the old version too
	last  *services.Service // at the last look
	since time.Time         // when the present successor was last starting
}

// judge takes one look. own is the state of the machine that withdraws. Without a verdict, both results are zero.
func (t *trial) judge(own standby.State, s *services.Service, now time.Time) (hasPassed bool, failure string) {
	last := t.last
	t.last = s
	if failure := newFailure(last, s); failure != "" {
		return false, failure
	}
	hasLeft := own == standby.Withdrawn || own == standby.BackingOff
	hasSameLeader := last.Leader != nil && s.Leader != nil && last.Leader.Key == s.Leader.Key
	isStarting := !isRunning(s) && !s.IsDown() // the leader reports a start that takes too long
	hasJustStarted := isRunning(s) && !isRunning(last)
	if !hasLeft || !hasSameLeader || isStarting || hasJustStarted {
		t.since = now
		return false, ""
	}
	flaw := t.flawOf(s)
	if flaw == "" || now.Sub(t.since) < maxUnstable {
		return flaw == "", ""
	}
	return false, fmt.Sprintf("it has not become stable on %s within %v: %s", s.Leader.Holder.Host, human.Duration(maxUnstable), flaw)
}

// flawOf returns "" for a service that works as usual. Some restart by design, or do without a part.
func (t *trial) flawOf(s *services.Service) string {
	report := leaderReport(s)
	if s.IsDown() {
		return report.Failure
	}
	if !isStable(s) {
		return "it has crashed, or failed its check"
	}
	for unit := range strings.FieldsSeq(report.Unsteady) {
		if !slices.Contains(t.usual, unit) {
			return unit + " has failed, or systemd keeps restarting it"
		}
	}
	return ""
}

// newFailure describes a candidate that has given up the service between two reads, or returns "".
func newFailure(before, now *services.Service) string {
	for _, other := range now.Candidates {
		isKnown := func(old services.Candidate) bool { return old.Lease == other.Lease && hasGivenUp(old) }
		if hasGivenUp(other) && !slices.ContainsFunc(before.Candidates, isKnown) {
			return "it has failed on " + other.Host + ": " + other.Report.Failure
		}
	}
	return ""
}

// hasGivenUp leaves out a machine that withdraws, and whose failure is a slow stop.
func hasGivenUp(c services.Candidate) bool {
	return !c.IsReady && c.Report.Failure != "" && c.Note != errWithdrawn.Error()
}

// isStable reports whether the leader has run the service for stableTime without a crash.
func isStable(s *services.Service) bool {
	switch leading := s.Leading(); {
	case !isRunning(s):
		return false
	case leading == nil: // another program leads, and does not tell
		return true
	default:
		return leading.IsReady && leading.Report.IsStable
	}
}
