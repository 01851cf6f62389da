package autopilot_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/autopilot"
)

func random(r *rand.Rand) autopilot.State {
	s := autopilot.State{Settings: autopilot.Settings{Voters: 1 + 2*r.IntN(3), Wait: wait}}
	leader := r.IntN(9)
	for i := range 1 + r.IntN(9) {
		m := autopilot.Machine{
			ID: uint64('a' + i), Role: autopilot.Role(r.IntN(3)), Zone: fmt.Sprint(r.IntN(3)), StableFor: time.Hour, Current: r.IntN(4) > 0,
			Rebooting: r.IntN(8) == 0, Erased: r.IntN(16) == 0, Leaving: r.IntN(12) == 0, Barred: r.IntN(8) == 0,
		}
		if r.IntN(3) == 0 {
			m.Downtime = []time.Duration{time.Second, time.Minute, time.Hour}[r.IntN(3)]
			m.StableFor = []time.Duration{0, 0, 20 * time.Second}[r.IntN(3)]
		}
		m.Leads = i == leader && m.Role == autopilot.Voter && m.StableFor > 0
		m.Erased = m.Erased && m.StableFor == 0
		s.Machines = append(s.Machines, m)
	}
	return s
}

// execute does a step as the leader does. A new learner catches up at once.
func execute(all []autopilot.Machine, step autopilot.Step) {
	for i := range all {
		m := &all[i]
		if step.Do == autopilot.TransferLeadership {
			m.Leads = m.ID == step.ID
		}
		if m.ID != step.ID {
			continue
		}
		switch step.Do {
		case autopilot.Admit:
			m.Role, m.Current = autopilot.Learner, true
		case autopilot.Promote:
			m.Role = autopilot.Voter
		case autopilot.Remove:
			m.Role, m.Leads = autopilot.Observer, false
		}
	}
}

// quorum reports whether most voters answer when one machine fails; 0: none fails.
func quorum(all []autopilot.Machine, fails uint64) bool {
	up, voters := 0, 0
	for _, m := range all {
		if m.Role == autopilot.Voter {
			voters++
			if m.StableFor > 0 && m.ID != fails {
				up++
			}
		}
	}
	return up > voters/2
}

func silent(m autopilot.Machine) bool { return m.Role == autopilot.Voter && m.StableFor == 0 }

// TestStepsFromAnyState: while a voter is silent, no step makes the failure of another machine fatal. With all voters,
// the cluster tolerates as many failures after a step as before. The steps end.
func TestStepsFromAnyState(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	took := map[autopilot.Action]int{}
	for range 50_000 {
		s := random(r)
		start := slices.Clone(s.Machines)
		var steps []string
		for {
			step := autopilot.Next(s)
			took[step.Do]++
			if step.Do == autopilot.None {
				break
			}
			before := slices.Clone(s.Machines)
			execute(s.Machines, step)
			steps = append(steps, describe(step))
			fail := func(what string) { t.Fatalf("%d of %+v should vote\nafter %v, %s", s.Voters, start, steps, what) }
			if !quorum(before, 0) {
				fail("but there was no quorum")
			}
			if len(steps) > 40 {
				fail("there is no end")
			}
			for _, m := range before {
				if m.Barred && m.Role != autopilot.Voter && m.ID == step.ID {
					fail("a machine changed that must not vote")
				}
				if slices.ContainsFunc(before, silent) && quorum(before, m.ID) && !quorum(s.Machines, m.ID) {
					fail("the failure of " + string(rune(m.ID)) + " is fatal")
				}
			}
		}
		checkEnd(t, s, start, steps)
	}
	for _, do := range []autopilot.Action{autopilot.Admit, autopilot.Promote, autopilot.Remove, autopilot.TransferLeadership} {
		if took[do] < 500 {
			t.Errorf("only %d steps of the kind %q: the test checks too little", took[do], do)
		}
	}
}

// checkEnd checks that the steps end only when the wanted number of machines votes and none of them is lost, or if the
// cluster must wait for a machine.
func checkEnd(t *testing.T, s autopilot.State, start []autopilot.Machine, steps []string) {
	ready, voters, silent, lost := 0, 0, 0, 0
	for _, m := range s.Machines {
		switch {
		case m.Role == autopilot.Voter:
			voters++
			if m.StableFor == 0 {
				silent++
			}
			if m.StableFor == 0 && (m.Erased || m.Leaving || m.Downtime > wait && !m.Rebooting) {
				lost++
			}
		case m.Barred:
		case m.Role == autopilot.Learner:
			return // it catches up, or waits for the voters
		case m.Downtime == 0 && !m.Leaving && !m.Rebooting:
			ready++
		}
	}
	if quorum(s.Machines, 0) && (lost > 0 && ready > 0 || silent == 0 && voters+ready >= s.Voters && voters != s.Voters) {
		t.Fatalf("%d of %+v should vote\nafter %v, %d do, and %d of them are lost: %s", s.Voters, start, steps, voters, lost, autopilot.Next(s).Why)
	}
}
