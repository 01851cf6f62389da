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
	if g == nil || snapshot.Stops(group) != nil {
		return f
	}
	s := &simulation{rules: *snapshot.Rules(group), each: each, now: now, closed: behindWindows(g.Agents, group)}
	machines, awaitsKernel := Of(snapshot, group, now).Machines, machine.Index[bool]{}
	for _, m := range machines {
		awaitsKernel.Set(m.Identity(), m.AwaitsKernel())
	}
	for _, r := range g.Queue[:min(len(g.Queue), maxTurns)] {
		if !awaitsKernel.Get(r.Identity()) {
			s.queue = append(s.queue, &r)
		}
	}
	s.awaited = heldUp(machines, group)
	for _, r := range snapshot.Down() {
		if r.Group != group || r.IsAbsent() || HasFailed(&r) || each == 0 || now.Sub(r.Since) > Overdue*each {
			s.stuck = append(s.stuck, r)
			continue
		}
		r.PhaseSince = r.Since
		s.down = append(s.down, r)
	}
	for _, goes := range s.steps {
		for _, r := range goes {
			f.Turns = append(f.Turns, Turn{r.ID, r.Hostname, s.now.UTC()})
		}
		if len(f.Turns) >= maxTurns {
			f.Turns = f.Turns[:maxTurns]
			break
		}
		if each == 0 { // nobody knows when these return
			s.stuck, s.down = append(s.stuck, s.down...), nil
		}
	}
	return f
}

// heldUp returns the machines that want a reboot, and that a blocker or their absence keeps from it.
func heldUp(machines []Machine, group string) (found []slots.Record) {
	for _, m := range machines {
		if m.Undecided || ((m.Unhealthy || m.Failed) && !m.Forgotten) || m.AwaitsKernel() || m.Wanted != "" && !m.spent && (m.IsAbsent() || m.Standing == Kept && m.Opens.IsZero()) {
			found = append(found, slots.Record{ID: m.ID, Group: group, Stage: m.Stage})
		}
	}
	return found
}

// behindWindows returns the machines that wait for their window, in the order in which they join the queue. PhaseSince is
// when they do.
func behindWindows(agents []slots.Status, group string) (closed []*slots.Record) {
	for _, a := range agents {
		if a.Wanted != "" && !a.Opens.IsZero() {
			r := a.Record()
			r.Group, r.Since, r.PhaseSince = group, a.Since, a.Opens
			closed = append(closed, &r)
		}
	}
	slices.SortStableFunc(closed, func(a, b *slots.Record) int { return a.PhaseSince.Compare(b.PhaseSince) })
	closed = closed[:min(len(closed), maxTurns)]
	for i, r := range closed {
		r.Fence = math.MaxInt64 - int64(len(closed)-i) // behind all that are in the queue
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
