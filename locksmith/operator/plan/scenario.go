package plan

import (
	"context"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

// Scenario is a forecast whose caller says which machines will ask for a slot, and which will not release theirs. It has no
// limit of turns, so it also tells which machines never get a slot.
type Scenario struct {
	Group   string                   // of the slots
	Home    string                   // for restarts: the group of the machines, whose soak time applies
	Each    time.Duration            // how long a machine holds its slot; above 0
	Asking  []slots.Record           // join the queue at PhaseSince; of equal ones, the first goes first
	Awaited []slots.Record           // want a reboot and never join the queue
	IsStuck func(*slots.Record) bool // for the machines that are down; the others come back
}

// Run returns when machines get a slot, the earliest first, and those that get none, with the reason.
func (sc *Scenario) Run(snapshot *slots.Snapshot, now time.Time) (turns []Turn, never []Machine) {
	s := &simulation{rules: *snapshot.Rules(sc.Group), each: sc.Each, now: now, awaited: sc.Awaited}
	if sc.Home != "" {
		s.rules.Group.SoakSeconds = max(s.rules.Group.SoakSeconds, snapshot.Rules(sc.Home).Group.SoakSeconds)
	}
	damage := snapshot.Stops(sc.Group)
	for i, r := range sc.Asking {
		if damage != nil {
			never = append(never, waiting(r, nil, damage))
			continue
		}
		r.Group, r.Fence, r.Phase = sc.Group, int64(i+1), slots.Waiting
		s.closed = append(s.closed, &r)
	}
	slices.SortStableFunc(s.closed, func(a, b *slots.Record) int { return a.PhaseSince.Compare(b.PhaseSince) })
	for _, r := range snapshot.Down() {
		if sc.IsStuck(&r) {
			s.stuck = append(s.stuck, r)
			continue
		}
		if r.Group != sc.Group || r.IsAbsent() {
			r.Stage = slots.MaxStage // its return begins no soak
		}
		r.PhaseSince = r.Since
		s.down = append(s.down, r)
	}
	for _, goes := range s.steps {
		for _, r := range goes {
			turns = append(turns, Turn{r.ID, r.Hostname, s.now.UTC()})
		}
	}
	last := s.turns(s.stuck)
	for _, r := range s.queue {
		_, refused := last.Next(r)
		never = append(never, waiting(*r, nil, refused))
	}
	return turns, never
}

// ReadUsual returns how long the machines of a group usually hold a slot, or 0 if the history does not tell.
func ReadUsual(ctx context.Context, g *slots.Group) (time.Duration, error) {
	events, err := g.History(ctx, maxExplainedEvents)
	return usualReboot(events), err
}
