package plan

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/slots"
)

const (
	maxTurns = 1000 // of a forecast
	// Overdue is how many usual reboots a holder may take before a forecast no longer counts on its return.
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

// ReadForecast simulates the rules of a group from its present state. It assumes that reboots take as long as the recent
// ones, that a machine's own window stays open once it has opened, and that other groups keep the slots that they have. It leaves out
// the machines whose turn depends on a person or a blocker, such as those behind a pause or a failed machine.
func ReadForecast(ctx context.Context, g *slots.Group, now time.Time) (*Forecast, error) {
	fleet, err := g.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	return ReadForecastWith(ctx, g, fleet, now)
}

// ReadForecastWith is [ReadForecast] for a caller that has just read the fleet.
func ReadForecastWith(ctx context.Context, g *slots.Group, fleet *slots.Snapshot, now time.Time) (*Forecast, error) {
	usual, err := ReadUsual(ctx, g)
	if err != nil {
		return nil, err
	}
	return forecast(fleet, g.Name(), usual, now), nil
}

func forecast(snapshot *slots.Snapshot, group string, each time.Duration, now time.Time) *Forecast {
	f := &Forecast{Each: each, Turns: []Turn{}}
	g := snapshot.Groups[group]
	if g == nil {
		return f
	}

	// The simulation moves the machines in the queue, those behind a window, and the holders that should be back soon.
	facts := snapshot.Facts(group)
	s := &simulation{group: group, each: each, now: now}
	moves := machine.Index[bool]{}
	for _, r := range g.Queue[:min(len(g.Queue), maxTurns)] {
		s.queue = append(s.queue, &r)
		moves.Set(r.Identity(), true)
	}
	s.expect(behindWindows(g.Agents))
	for _, o := range s.expected {
		moves.Set(o.Identity(), true)
	}
	for _, o := range facts.Down {
		if o.Slot == nil || o.Group != group {
			continue
		}
		isInTime := each > 0 && now.Sub(o.Since) <= Overdue*each
		if isInTime && !HasFailed(o.Slot) {
			s.away = append(s.away, o)
			moves.Set(o.Identity(), true)
		}
	}

	// All others stay in the way. So do unhealthy machines, because nobody knows whether a reboot repairs them.
	facts.Down = slices.DeleteFunc(facts.Down, func(o *slots.Obstacle) bool { return slices.Contains(s.away, o) })
	facts.Awaited = slices.DeleteFunc(facts.Awaited, func(o *slots.Obstacle) bool {
		return o.Group == group && o.Cause != slots.Unhealthy && moves.Get(o.Identity())
	})
	s.facts = facts

	for _, goes := range s.steps {
		for _, r := range goes {
			f.Turns = append(f.Turns, Turn{r.ID, r.Hostname, s.now.UTC()})
		}
		if len(f.Turns) >= maxTurns {
			f.Turns = f.Turns[:maxTurns]
			break
		}
		if each == 0 { // nobody knows when these return
			facts.Down, s.away = append(facts.Down, s.away...), nil
		}
	}
	return f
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
	closed = closed[:min(len(closed), maxTurns)]
	for i := range closed {
		closed[i].Position = math.MaxInt64 - int64(len(closed)-i) // behind all that are in the queue
	}
	return closed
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
