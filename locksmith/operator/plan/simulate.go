package plan

import (
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

// A simulation moves machines from the queue to their slots and back, and advances its own clock. It knows no rule: at each
// moment it asks package slots who may go, and when a refusal ends.

// Step is one moment of a simulated rollout at which machines come back or go down.
type Step struct {
	After time.Duration `json:"after_ns"` // since all machines requested a reboot
	Back  []string      `json:"back,omitempty"`
	Goes  []string      `json:"goes,omitempty"`
	Down  int           `json:"down"` // machines that are down after this step
}

// Rollout is the result of a simulation in which every machine requests a reboot at once.
type Rollout struct {
	Steps []Step        `json:"steps"`
	Took  time.Duration `json:"took_ns"`
	Never []Machine     `json:"never,omitempty"` // the machines that would not get a slot, and why
}

// Simulate lets all machines of one group request a reboot at the same moment, from. The parameter each is how long every reboot
// takes. No other machines are down, except those in absent. The machines go by stage, then by priority, then in the given order.
func Simulate(rules slots.Rules, machines []slots.Request, each time.Duration, from time.Time, absent ...*slots.Obstacle) *Rollout {
	s := &simulation{each: each, now: from}
	for i, m := range machines {
		m.Since, m.Position = from, int64(i+1)
		s.group, s.queue = m.Group, append(s.queue, &m)
	}
	slices.SortStableFunc(s.queue, inQueue)
	s.facts = rules.Facts(s.group)
	s.facts.Down = absent

	rollout := &Rollout{}
	for back, goes := range s.steps {
		rollout.Took = s.now.Sub(from)
		step := Step{After: rollout.Took, Back: back, Down: len(s.away) + len(absent)}
		for _, r := range goes {
			step.Goes = append(step.Goes, r.Name())
		}
		rollout.Steps = append(rollout.Steps, step)
	}

	for _, turn := range s.remaining() {
		rollout.Never = append(rollout.Never, waiting(turn.Request, nil, turn.Verdict))
	}
	return rollout
}

// Arrival is a request that joins the queue at some time.
type Arrival struct {
	slots.Request
	At time.Time
}

// simulation is the state of a simulated group. A machine moves from arrivals to queue, then to away, and then leaves the simulation.
type simulation struct {
	group string
	facts *slots.Facts  // what the rules decide on; its obstacles stay for the whole simulation
	each  time.Duration // how long a machine is down
	now   time.Time

	arrivals []Arrival         // the machines that have yet to join the queue, the earliest first
	expected []*slots.Obstacle // the same machines as obstacles, because later stages wait for them already
	queue    []*slots.Request
	away     []*slots.Obstacle // the machines that are down; they come back after the duration s.each
}

// expect sets the machines that join the queue later. Of those with the same time, the first goes first.
func (s *simulation) expect(arrivals []Arrival) {
	s.arrivals = slices.SortedStableFunc(slices.Values(arrivals), func(a, b Arrival) int { return a.At.Compare(b.At) })
	for i := range s.arrivals {
		s.expected = append(s.expected, s.arrivals[i].InQueue())
	}
}

// steps advances the time, and yields at each moment at which machines come back or go down.
func (s *simulation) steps(yield func(back []string, goes []*slots.Request) bool) {
	for {
		s.join()
		back := s.comeBack()
		goes, changes := s.admit()
		if len(back)+len(goes) > 0 && !yield(back, goes) {
			return
		}

		// Nothing changes until a refusal ends, or a machine joins or returns.
		if len(s.arrivals) > 0 {
			changes = append(changes, s.arrivals[0].At)
		}
		for _, o := range s.away {
			changes = append(changes, o.Since.Add(s.each))
		}
		changes = slices.DeleteFunc(changes, func(at time.Time) bool { return !at.After(s.now) })
		if len(changes) == 0 {
			return
		}
		s.now = slices.MinFunc(changes, time.Time.Compare)
	}
}

// join moves the machines whose time has come to the queue.
func (s *simulation) join() {
	for len(s.arrivals) > 0 && !s.arrivals[0].At.After(s.now) {
		r := &s.arrivals[0].Request
		at, _ := slices.BinarySearchFunc(s.queue, r, inQueue)
		s.queue, s.arrivals, s.expected = slices.Insert(s.queue, at, r), s.arrivals[1:], s.expected[1:]
	}
}

func inQueue(a, b *slots.Request) int { return slots.CompareInQueue(*a, *b) }

// comeBack ends the reboots whose time is over.
func (s *simulation) comeBack() (names []string) {
	s.away = slices.DeleteFunc(s.away, func(o *slots.Obstacle) bool {
		if s.now.Before(o.Since.Add(s.each)) {
			return false
		}

		// The return of a machine with a slot of this group begins the soak of its stage. Any other machine counts as one of the last
		// stage, for which no later stage waits.
		stage := o.Stage
		if o.Slot == nil || o.Group != s.group {
			stage = slots.MaxStage // so its return begins no soak
		}
		s.facts.AssumeReturn(stage, s.now)
		names = append(names, o.Name())
		return true
	})
	return names
}

// admit grants all slots that can be granted now. It also returns the times at which refusals end.
func (s *simulation) admit() (goes []*slots.Request, until []time.Time) {
	going, until := s.turns().Admit(s.queue)
	for removed, i := range going {
		i -= removed // going has the indexes from before the removals
		slot := slots.Record{Request: *s.queue[i], Phase: slots.Held}
		slot.Since = s.now
		goes, s.away = append(goes, s.queue[i]), append(s.away, slot.Obstacle())

		// Remove the machine by shifting those ahead of it, which are few, while thousands may be behind it.
		copy(s.queue[1:], s.queue[:i])
		s.queue = s.queue[1:]
	}
	return goes, until
}

// turns returns a [slots.Turns] for the present moment, which gives the verdicts on requests one by one, from the front of the queue.
func (s *simulation) turns() *slots.Turns {
	facts := *s.facts
	facts.Down, facts.Awaited = slices.Concat(s.away, facts.Down), slices.Concat(facts.Awaited, s.expected)
	return facts.Turns(s.now)
}

// remaining returns the verdicts on the machines that are still in the queue after the last step.
func (s *simulation) remaining() (never []slots.Turn) {
	turns := s.turns()
	for _, r := range s.queue {
		_, verdict := turns.Next(r)
		never = append(never, slots.Turn{Request: r, Verdict: verdict})
	}
	return never
}
