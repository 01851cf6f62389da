package plan

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file says when machines will get their slots. It sets up the simulation of simulate.go from the present state of a fleet.

const (
	maxTurns = 1000 // the most turns that a forecast lists
	// Overdue is a multiple of the usual time of a reboot. A forecast does not count on the return of a holder that takes longer.
	Overdue = 3
)

// Forecast says when the machines of a group will probably get a slot.
type Forecast struct {
	Each  time.Duration `json:"each_ns,omitempty"` // how long a machine usually holds its slot; 0 if that is unknown
	Turns []Turn        `json:"turns"`             // the earliest first
}

// Turn is when one machine will probably get a slot.
type Turn struct {
	ID       string    `json:"id"`
	Hostname string    `json:"hostname,omitempty"`
	At       time.Time `json:"at"`
}

// Identity returns the machine whose turn it is.
func (t *Turn) Identity() machine.Identity { return machine.Identity{ID: t.ID, Hostname: t.Hostname} }

// ReadForecast simulates the rules of a group from its state in fleet. It assumes that reboots take as long as the recent
// ones, that a machine's own window stays open once it has opened, and that other groups keep the slots that they have. It leaves out
// the machines whose turn depends on a person or a blocker, such as those behind a pause or a failed machine.
func ReadForecast(ctx context.Context, g *slots.Group, fleet *slots.Snapshot, now time.Time) (*Forecast, error) {
	usual, err := ReadUsual(ctx, g)
	if err != nil {
		return nil, err
	}
	return forecast(fleet, g.Name(), usual, now), nil
}

func forecast(snapshot *slots.Snapshot, group string, each time.Duration, now time.Time) *Forecast {
	g := cmp.Or(snapshot.Groups[group], &slots.GroupView{})

	// The machines in the queue ask now, and those behind a window ask when it opens.
	sc := Scenario{Group: group, Each: each}
	for _, r := range g.Queue[:min(len(g.Queue), maxTurns)] {
		sc.Asking = append(sc.Asking, Arrival{r, now})
	}
	sc.Asking = append(sc.Asking, behindWindows(g.Agents)...)

	// The machines that ask will get out of the way of others, and so will the holders that should be back soon.
	moves := machine.Index[bool]{}
	for _, a := range sc.Asking {
		moves.Set(a.Identity(), true)
	}
	for _, r := range g.Holders {
		isInTime := each > 0 && now.Sub(r.Since) <= Overdue*each
		moves.Set(r.Identity(), isInTime && !HasFailed(&r))
	}
	sc.Stays = func(o *slots.Obstacle) bool {
		if o.Cause == slots.Unhealthy { // nobody knows whether a reboot repairs it
			return true
		}
		return o.Group != group || !moves.Get(o.Identity())
	}

	turns, _ := sc.Run(snapshot, now)
	return &Forecast{Each: each, Turns: append([]Turn{}, turns[:min(len(turns), maxTurns)]...)}
}

// behindWindows returns the first machines that will join the queue when their windows open.
func behindWindows(agents []slots.Status) (closed []Arrival) {
	for _, a := range agents {
		if a.Wanted != "" && !a.Opens.IsZero() {
			r := a.Request()
			r.Since = a.Since
			closed = append(closed, Arrival{r, a.Opens})
		}
	}

	slices.SortStableFunc(closed, func(a, b Arrival) int { return a.At.Compare(b.At) })
	return closed[:min(len(closed), maxTurns)]
}

// Scenario is a forecast whose caller says which machines will ask for a slot, and which will stay in the way. It has no
// limit of turns, so it also tells which machines never get a slot.
type Scenario struct {
	Group   string          // of the slots
	Each    time.Duration   // how long a machine holds its slot; with 0, none gives it back
	Asking  []Arrival       // the machines that join the queue; their order breaks ties
	Awaited []slots.Request // the machines that later stages wait for, but that never join the queue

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
		// Without a known duration nobody comes back, so the machines that went down become lasting obstacles.
		if sc.Each == 0 {
			s.facts.Down, s.away = append(s.facts.Down, s.away...), nil
		}
	}
	return turns, s.remaining()
}

// ReadUsual returns how long the machines of a group usually hold a slot, or 0 if the history does not tell.
func ReadUsual(ctx context.Context, g *slots.Group) (time.Duration, error) {
	events, err := g.History(ctx, maxExplainedEvents)
	return usualReboot(events), err
}

// usualReboot returns the median time from a grant to a healthy return, or 0 if the events have none.
func usualReboot(events []slots.Event) time.Duration {
	granted := map[string]time.Time{} // by machine id
	var took []time.Duration
	for _, e := range events {
		switch at, ok := granted[e.ID]; {
		case e.Kind == slots.Granted:
			granted[e.ID] = e.Time
		case e.Kind == slots.Returned && ok && e.Time.After(at):
			took = append(took, e.Time.Sub(at))
		}
	}
	if len(took) == 0 {
		return 0
	}
	slices.Sort(took)
	return took[len(took)/2]
}
