package report

import (
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/window"
	"github.com/coordd/coordd/locksmith/slots"
)

// An agent reports its window as closed only once it wants a reboot. To foresee a rollout that has not begun, this file computes
// the windows from the schedule that each agent publishes.

// firstOpenings returns the first moment from a time on at which both a machine's own schedule and that of its group are
// open. That is never if there is none. Machines that do not tell their schedule are left out.
func firstOpenings(g *slots.GroupView, from, never time.Time) machine.Index[time.Time] {
	if g == nil {
		return nil
	}
	openings, bySchedule := machine.Index[time.Time]{}, map[string]time.Time{} // thousands of machines have few schedules
	for _, a := range g.Agents {
		if a.Rollouts == nil || a.Rollouts.Schedule == nil {
			continue
		}
		text := fmt.Sprint(*a.Rollouts.Schedule, a.Rollouts.UTCOffsetSeconds)
		if _, isKnown := bySchedule[text]; !isKnown {
			bySchedule[text] = firstOpening(&g.Schedule, a.Rollouts, from, never)
		}
		openings.Set(a.Identity(), bySchedule[text])
	}
	return openings
}

// firstOpening leaves out the jitter. It returns from for schedules that cannot be read here: the agent decides anyway.
func firstOpening(group *slots.Schedule, machine *slots.Consent, from, never time.Time) time.Time {
	config := *machine.Schedule
	config.Jitter = 0
	own, err := window.New(config, "", time.FixedZone("", machine.UTCOffsetSeconds))
	if err != nil {
		return from
	}
	both, err := group.For("", own, from)
	if err != nil {
		return from
	}
	switch verdict := both.At(from, time.Time{}); {
	case verdict.Open:
		return from
	case verdict.Next.IsZero():
		return never
	default:
		return verdict.Next
	}
}
