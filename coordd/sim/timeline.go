package sim

import (
	"iter"
	"slices"
	"sort"
	"time"
)

// timeline is the world's clock and its future events. Events at the same time run in the order in
// which they were added.
type timeline struct {
	now    time.Duration // since the start of the run
	events []event       // the next one last
	atOnce int           // number of events since the clock last advanced
}

type event struct {
	at  time.Duration
	run func()
}

// after runs a function after d.
func (t *timeline) after(d time.Duration, run func()) {
	at := t.now + max(d, 0)
	i := sort.Search(len(t.events), func(i int) bool { return t.events[i].at <= at })
	t.events = slices.Insert(t.events, i, event{at, run})
}

// next runs the next event. It returns false if there is none before until.
func (t *timeline) next(until time.Duration) bool {
	last := len(t.events) - 1
	if last < 0 || t.events[last].at >= until {
		t.now = until
		return false
	}
	e := t.events[last]
	t.events = slices.Delete(t.events, last, last+1) // also frees what the function holds
	if t.atOnce++; e.at != t.now {
		t.now, t.atOnce = e.at, 0
	}
	e.run()
	return true
}

// process is sequential code that waits in simulated time. It is a coroutine; only one runs at a time.
type process struct {
	after func(time.Duration, func()) // its clock: that of the world or of a machine
	next  func() (struct{}, bool)
	kill  func() // ends a waiting process; no effect after its end
	yield func(struct{}) bool
	ended bool
	waits uint64 // number of waits; an event for an earlier wait is ignored
}

// spawn creates a process that sleeps by the world's clock, and runs it until its first wait.
func (w *world) spawn(body func(p *process)) *process { return w.spawnWith(w.after, body) }

func (w *world) spawnWith(after func(time.Duration, func()), body func(p *process)) *process {
	p := &process{after: after}
	p.next, p.kill = iter.Pull(func(yield func(struct{}) bool) {
		p.yield = yield
		catch[killed](func() { body(p) })
		p.ended = true
	})
	w.processes = append(slices.DeleteFunc(w.processes, func(p *process) bool { return p.ended }), p)
	p.next()
	return p
}

func (p *process) runs() bool { return !p.ended }

// end ends all processes. A waiting process would never free its memory.
func (w *world) end() {
	for _, p := range w.processes {
		p.kill()
	}
}

// wait calls arm with a resume function, and returns after the first call of
// resume.
func (p *process) wait(arm func(resume func())) {
	p.waits++
	wait := p.waits
	arm(func() {
		if p.waits == wait {
			p.waits++
			p.next()
		}
	})
	if !p.yield(struct{}{}) {
		panic(killed{})
	}
}

func (p *process) sleep(d time.Duration) {
	p.wait(func(resume func()) { p.after(d, resume) })
}
