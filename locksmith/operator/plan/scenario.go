package plan

import (
	"context"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

// Scenario is a forecast whose caller says which machines will ask for a slot, and which will stay in the way. It has no
// limit of turns, so it also tells which machines never get a slot.
type Scenario struct {
	Group   string          // of the slots
	Each    time.Duration   // how long a machine holds its slot; above 0
	Asking  []Arrival       // of equal ones, the first goes first
	Awaited []slots.Request // want a slot and never join the queue

	// Stays reports whether a machine that is in the way now will remain so. Of the others, those that are down come back
	// after the time Each, and nobody waits for the rest.
	Stays func(*slots.Obstacle) bool
}

// Run returns when machines get a slot, the earliest first, and the verdicts on those that get none.
func (sc *Scenario) Run(snapshot *slots.Snapshot, now time.Time) (turns []Turn, never []slots.Turn) {
	facts := snapshot.Facts(sc.Group)
	s := &simulation{group: sc.Group, each: sc.Each, now: now}
	s.facts = facts.Without(func(o *slots.Obstacle) bool { return !sc.Stays(o) })
	s.away = slices.DeleteFunc(facts.Down, sc.Stays)
	for i := range sc.Awaited {
		s.facts.Awaited = append(s.facts.Awaited, sc.Awaited[i].InQueue())
	}

	asking := slices.Clone(sc.Asking)
	for i := range asking {
		asking[i].Group, asking[i].Position = sc.Group, int64(i+1)
	}
	s.expect(asking)

	for _, goes := range s.steps {
		for _, r := range goes {
			turns = append(turns, Turn{r.ID, r.Hostname, s.now.UTC()})
		}
	}
	return turns, s.remaining()
}

// ReadUsual returns how long the machines of a group usually hold a slot, or 0 if the history does not tell.
func ReadUsual(ctx context.Context, g *slots.Group) (time.Duration, error) {
	events, err := g.History(ctx, maxExplainedEvents)
	return usualReboot(events), err
}
