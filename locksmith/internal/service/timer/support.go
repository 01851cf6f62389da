package timer

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/recipes/input"
)

// The gate skips the commands of a job, but not what systemd does for its dependencies. So lock-timer@ supports only jobs that
// stand alone. It tells the person who enables it for another job, and reports that job to the store. It still serves the job's
// starts: systemd stops a conflicting service before the gate, and a gate that stayed shut would leave it stopped on all machines.

// whyUnsupported returns the relations to other units with which a job does not run once in the fleet, or "".
func whyUnsupported(s *systemd.Unit) string {
	var reasons []string
	conflicting := slices.DeleteFunc(slices.Concat(s.Conflicts, s.ConflictedBy), unitname.IsTarget)
	if len(conflicting) > 0 {
		reasons = append(reasons, "it conflicts with "+listUnits(conflicting)+", which also stops on each machine that skips the job")
	}

	triggers := slices.DeleteFunc(slices.Clone(s.Triggers), unitname.IsTimer)
	starters := slices.Concat(s.WantedBy, s.RequiredBy, s.BoundBy, s.UpheldBy, s.OnFailureOf, s.OnSuccessOf, triggers)
	if len(starters) > 0 {
		reasons = append(reasons, "it is pulled in or triggered by "+listUnits(starters)+", and each machine runs it for such a start")
	}
	return strings.Join(reasons, "; ")
}

func listUnits(names []string) string {
	return strings.Join(slices.Compact(slices.Sorted(slices.Values(names))), ", ")
}

// checkSupport warns of a job that is not supported. It fails instead if neither the job nor its timer has pulled in this process.
func (j *Job) checkSupport(ctx context.Context, s *systemd.Unit) error {
	why := whyUnsupported(s)
	j.isUnsupported = why != ""
	if !j.isUnsupported {
		return nil
	}

	text := fmt.Sprintf("%s@ does not support %s: %s.\n%s", unit.TimerTemplate, j.Unit.Name, why, j.alternative())
	if s.HasJob || j.isPulledInByTimer(ctx, s) || j.timers.isMakingUpForClocks(time.Now()) || j.hasStartedWithTimer(ctx, s) {
		for line := range strings.SplitSeq("Warning: "+text, "\n") {
			j.report(line)
		}
		return nil
	}
	j.recordRefusal(ctx)
	return errors.New(text) // not unit.ErrUnfit: the job still runs
}

// alternative says how to run the job without lock-timer@.
func (j *Job) alternative() string {
	times := "SCHEDULE"
	if j.timers.times != nil {
		times = j.timers.times.String()
	}
	return fmt.Sprintf("To disable it, run on each machine: systemctl disable --now %s\n"+
		"Give the service this line instead, and see docs/guides/jobs.md:\n"+
		"ExecStart=coordctl --credentials DIR run --lock %s --schedule '%s' -- COMMAND",
		input.ShellWord(unit.TimerTemplate+"@"+j.Short()), input.ShellWord(j.Name), times)
}

// gateDropIn is the generator's file with the gate of a job. Each reload of systemd writes it again.
const gateDropIn = "50-" + unit.TimerTemplate + ".conf"

// hasStartedWithTimer reports whether the start of the job's timer has pulled in this process. systemd does not record that, so it
// follows from the order of events: the timer wanted this unit when it started, and this unit has not run since.
// If systemd does not tell, the result is true.
func (j *Job) hasStartedWithTimer(ctx context.Context, s *systemd.Unit) bool {
	self, err := j.awaitUnit(ctx, j.self())
	if err != nil {
		return true
	}
	if j.timers.times == nil || !slices.ContainsFunc(self.WantedBy, unitname.IsTimer) {
		return false
	}

	// A boot may set the clock and reload systemd, and it lasts at least until this unit has started.
	ctx, cancel := context.WithTimeout(ctx, unit.CallTimeout)
	defer cancel()
	if state, err := j.Systemd.SystemState(ctx); err != nil || state.IsBooting() {
		return true
	}

	// systemctl enable reloads systemd. A reload after the start of this unit may have had any other reason.
	reloaded := lastReload(s)
	mayBeEnabledSince := reloaded.After(j.timers.since) && reloaded.Before(self.StartedAt)
	return self.EndedAt.Before(j.timers.since) && !mayBeEnabledSince
}

// lastReload returns when the generator has written the gate of a job, or the zero time.
func lastReload(s *systemd.Unit) time.Time {
	for _, path := range s.DropIns {
		if info, err := os.Stat(path); err == nil && filepath.Base(path) == gateDropIn {
			return info.ModTime()
		}
	}
	return time.Time{}
}
