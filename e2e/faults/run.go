package main

import (
	"context"
	"io"
	"iter"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/recipes/retry"
)

// step is a set of faults that are active together.
type step struct {
	faults []Fault
	hold   time.Duration // how long the faults last
	calm   time.Duration // pause before the faults
}

// pace limits the durations of steps.
type pace struct{ minLength, maxLength, calm time.Duration }

var (
	usualPace = pace{500 * time.Millisecond, 4 * time.Second, time.Second}
	slowPace  = pace{4 * time.Second, 40 * time.Second, time.Second} // longer than leases and timeouts
)

const (
	pairsOneIn = 2  // one random step in this many has two faults
	slowOneIn  = 15 // one random step in this many is slow
	// recovery limits the time from the end of a fault until every member is ready and a write is
	// acknowledged. It is much longer than needed: the longest wait is 13 s, for leases of hanging
	// connections.
	recovery = time.Minute
)

// newStep returns a step with random durations.
func newStep(random *rand.Rand, p pace, faults ...Fault) step {
	return step{
		faults: faults, calm: time.Duration(random.Int64N(int64(p.calm))),
		hold: p.minLength + time.Duration(random.Int64N(int64(p.maxLength-p.minLength))),
	}
}

// each returns one step for every fault, in random order.
func each(faults []Fault, random *rand.Rand, p pace) (steps []step) {
	for _, i := range random.Perm(len(faults)) {
		steps = append(steps, newStep(random, p, faults[i]))
	}
	return steps
}

// drawn returns a random step with one fault, or with two if pair is set and possible.
func drawn(faults []Fault, random *rand.Rand, pair bool, p pace) step {
	first := faults[random.IntN(len(faults))]
	seconds := slices.DeleteFunc(slices.Clone(faults), func(f Fault) bool {
		return !pair || first.Alone || f.Alone || f.Kind == first.Kind
	})
	if len(seconds) == 0 {
		return newStep(random, p, first)
	}
	return newStep(random, p, first, seconds[random.IntN(len(seconds))])
}

// steps returns every fault once, or random faults until the duration is over.
func (o Options) steps() iter.Seq[step] {
	random := rand.New(rand.NewPCG(o.Seed, 3))
	faults := slices.DeleteFunc(faultsFor(o), func(f Fault) bool { return !o.Only.MatchString(f.Name) })
	if o.Each {
		return slices.Values(each(faults, random, usualPace))
	}
	return func(yield func(step) bool) {
		for begin := time.Now(); len(faults) > 0 && time.Since(begin) < o.Duration; {
			p := usualPace
			if random.IntN(slowOneIn) == 0 {
				p = slowPace
			}
			if !yield(drawn(faults, random, random.IntN(pairsOneIn) == 0, p)) {
				return
			}
		}
	}
}

// Run is the result of one cluster.
type Run struct {
	Steps    int
	Answered int64 // requests
	Results  []Result
}

// Good reports whether all checkers ran without violations.
func (r Run) Good() bool {
	return len(r.Results) > 0 && !slices.ContainsFunc(r.Results, func(v Result) bool { return !v.Good() })
}

// happen starts the faults of a step one after the other, and ends them together.
func (l *Testbed) happen(ctx context.Context, s step) {
	retry.Sleep(ctx, s.calm)
	var ends []func()
	for _, f := range s.faults {
		detail, end := f.begin(l)
		l.tell("%s: %s", f.Name, detail)
		ends = append(ends, end)
		retry.Sleep(ctx, s.hold/time.Duration(len(s.faults)))
	}
	endAll(ends)
	ended := l.journal.now()
	if len(l.failures()) == 0 {
		l.recover()
	}
	l.tell("recovered after %d ms; %d requests answered, %d not",
		(l.journal.now() - ended).Milliseconds(), l.journal.answered.Load(), l.journal.failed.Load())
}

// recover waits until every member is ready and has acknowledged a write, and fails the run if that
// takes too long. It ignores the end of the run's duration.
func (l *Testbed) recover() {
	ctx := lasting(recovery)
	for _, m := range l.servers() {
		write := func(t *experiment.T) { must.Get(m.admin.Put(t, "recovery/"+m.Name, "")) }
		err := m.AwaitReady(ctx)
		if err == nil {
			err = untilSuccess(ctx, write)
		}
		if err != nil {
			l.fail("no write through %s for %v after all faults have ended: %v", m.Name, recovery, err)
			return
		}
	}
}

// play runs steps in a new testbed and checks the result. The error reports problems of the test
// program; problems of the members are in the run's results.
func play(ctx context.Context, o Options, steps iter.Seq[step], chronicle io.Writer) (run Run, err error) {
	err = experiment.Run(ctx, func(t *experiment.T) {
		l := newTestbed(t, o, chronicle)
		stop := l.startLoad(t)
		for s := range steps {
			run.Steps++
			l.happen(t, s)
			if t.Err() != nil || len(l.failures()) > 0 {
				break
			}
		}
		stop()
		run.Results = l.evaluate()
		for _, v := range run.Results {
			l.tell("%s", v)
		}
		run.Answered = l.journal.answered.Load()
		t.Check(context.Cause(t))
	})
	return run, err
}
