package plan

import (
	"errors"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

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

// Simulate lets all machines of one group request a reboot at the same moment. Each
// machine is down for the time each, and no others are down but the absent ones. The machines go in
// the order of stages, priorities and of the slice.
func Simulate(rules slots.Rules, machines []slots.Record, each time.Duration, from time.Time, absent ...slots.Record) *Rollout {
	s := &simulation{rules: rules, each: each, now: from, stuck: absent}
	for i, m := range machines {
		m.Since, m.Fence, m.Phase = from, int64(i+1), slots.Waiting
		s.queue = append(s.queue, &m)
	}
	slices.SortStableFunc(s.queue, inQueue)
	rollout := &Rollout{}
	for back, goes := range s.steps {
		rollout.Took = s.now.Sub(from)
		step := Step{After: rollout.Took, Back: back, Down: len(s.down) + len(absent)}
		for _, r := range goes {
			step.Goes = append(step.Goes, r.Name())
		}
		rollout.Steps = append(rollout.Steps, step)
	}
	turns := s.rules.Turns(absent, s.now)
	for _, r := range s.queue {
		_, refused := turns.Next(r)
		rollout.Never = append(rollout.Never, waiting(*r, nil, refused))
	}
	return rollout
}

type simulation struct {
	rules   slots.Rules
	each    time.Duration
	now     time.Time
	closed  []*slots.Record // join the queue at PhaseSince; the earliest is first
	queue   []*slots.Record
	down    []slots.Record // since PhaseSince
	stuck   []slots.Record // hold a slot and never release it, or are missing
	awaited []slots.Record // want a reboot and never join the queue
	allowed []time.Time    // when the schedule ends the refusals of the last admit
}

// steps advances the time, and yields at each moment at which machines come back or go down.
func (s *simulation) steps(yield func(back []string, goes []slots.Record) bool) {
	soak := time.Duration(s.rules.Group.SoakSeconds) * time.Second
	var times []time.Time // when something may change
	for _, at := range s.rules.Standing.Returned {
		times = append(times, at.Add(soak))
	}
	for _, r := range slices.Concat(s.queue, s.closed) {
		times = append(times, r.PhaseSince, r.Since.Add(soak))
	}
	for _, r := range s.down {
		times = append(times, r.PhaseSince.Add(s.each))
	}
	for {
		s.open()
		if back, goes := s.back(), s.admit(); len(back)+len(goes) > 0 {
			if !yield(back, goes) {
				return
			}
			times = append(times, s.now.Add(soak), s.now.Add(s.each))
		}
		times = slices.DeleteFunc(append(times, s.allowed...), func(at time.Time) bool { return !at.After(s.now) })
		if len(times) == 0 {
			return
		}
		s.now = slices.MinFunc(times, time.Time.Compare)
	}
}

// open moves the machines whose window has opened to the queue.
func (s *simulation) open() {
	for len(s.closed) > 0 && !s.closed[0].PhaseSince.After(s.now) {
		at, _ := slices.BinarySearchFunc(s.queue, s.closed[0], inQueue)
		s.queue, s.closed = slices.Insert(s.queue, at, s.closed[0]), s.closed[1:]
	}
}

func inQueue(a, b *slots.Record) int { return slots.CompareInQueue(*a, *b) }

// back ends the reboots whose time is over.
func (s *simulation) back() (names []string) {
	s.down = slices.DeleteFunc(s.down, func(r slots.Record) bool {
		if s.now.Before(r.PhaseSince.Add(s.each)) {
			return false
		}
		s.rules.Standing = s.rules.Standing.Succeed(r.Stage, s.now)
		names = append(names, r.Name())
		return true
	})
	return names
}

// kind is what the rules look at: if they refuse one machine of a kind, they refuse all.
type kind struct {
	zone     string
	stage    int
	isMember bool
}

// turns starts at the front of the queue.
func (s *simulation) turns(holders []slots.Record) *slots.Turns {
	turns := s.rules.Turns(holders, s.now)
	for i := range s.awaited {
		turns.Await(&s.awaited[i])
	}
	for _, r := range s.closed {
		turns.Await(r)
	}
	return turns
}

// admit grants all slots that can be granted now. In a long queue it asks the rules only
// once for each kind.
func (s *simulation) admit() (goes []slots.Record) {
	holders := slices.Concat(s.down, s.stuck)
	turns := s.turns(holders)
	isDown := map[string]bool{} // by zone
	for _, r := range holders {
		isDown[r.Zone] = true
	}
	refused := map[kind]bool{}
	s.allowed = nil
	noOtherZone := false
	passed := kind{stage: -1} // the last kind that was refused; neighbours are often of one, and a comparison is cheaper than the maps
	for i := 0; i < len(s.queue); i++ {
		r := s.queue[i]
		k := kind{r.Zone, r.Stage, r.Member != ""}
		if k == passed || noOtherZone && !isDown[r.Zone] || refused[k] {
			passed = k
			continue
		}
		_, err := turns.Next(r)
		if err == nil {
			r.PhaseSince, isDown[r.Zone] = s.now, true
			s.down, goes = append(s.down, *r), append(goes, *r)
			copy(s.queue[1:], s.queue[:i]) // few are ahead, and thousands behind
			s.queue, i = s.queue[1:], i-1
			continue
		}
		if e, ok := errors.AsType[*slots.RefusedError](err); ok && !e.Until.IsZero() {
			if s.allowed = append(s.allowed, e.Until); e.Kind == slots.RefusedOnHold {
				continue
			}
			break
		}
		e, ok := errors.AsType[*slots.RefusedError](turns.Refuses(r))
		if !ok || e.Kind != slots.RefusedZone && e.Kind != slots.RefusedMember {
			break // no slot is left, or the later stages have to wait
		}
		refused[k] = true
		noOtherZone = noOtherZone || e.Kind == slots.RefusedZone && !isDown[r.Zone]
	}
	return goes
}
