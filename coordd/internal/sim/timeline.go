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

	advanced func(by time.Duration) // is called when the clock advances; may be nil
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
		t.advance(until)
		return false
	}
	e := t.events[last]
	t.events = slices.Delete(t.events, last, last+1) // also frees what the function holds
	if t.atOnce++; e.at != t.now {
		t.advance(e.at)
	}
	e.run()
	return true
}

func (t *timeline) advance(to time.Duration) {
	if t.advanced != nil {
		t.advanced(to - t.now)
	}
	t.now, t.atOnce = to, 0
}

// process is sequential code that waits in simulated time. It is a coroutine; only one runs at a time.
type process struct {
	after func(time.Duration, func()) // its clock: that of the world or of a machine
	next  func()
	kill  func() // ends a waiting process; no effect after its end
	yield func(struct{}) bool
	ended bool
	waits uint64 // number of waits; an event for an earlier wait is ignored
}

// spawn creates a process that sleeps by the world's clock, and runs it until its first wait.
func (w *simulation) spawn(body func(p *process)) *process { return w.spawnWith(w.after, body) }

func (w *simulation) spawnWith(after func(time.Duration, func()), body func(p *process)) *process {
	p := &process{after: after}
	next, kill := iter.Pull(func(yield func(struct{}) bool) {
		p.yield = yield
		catch[killed](func() { body(p) })
		p.ended = true
	})
	p.kill, p.next = kill, func() {
		before := w.current
		w.current = p
		next()
		w.current = before
	}
	w.processes = append(slices.DeleteFunc(w.processes, func(p *process) bool { return p.ended }), p)
	p.next()
	return p
}

func (p *process) runs() bool { return !p.ended }

// end ends all processes. A waiting process would never free its memory.
func (w *simulation) end() {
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
