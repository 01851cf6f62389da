//go:build !race

package plan

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
)

// simulateNaively is a naive Simulate: it goes minute by minute and checks one machine after
// another.
func simulateNaively(rules slots.Rules, machines []slots.Request, minutes int, from time.Time) (downAt map[string]int) {
	downAt = map[string]int{}
	type out struct {
		slots.Request
		back int
	}
	var down []out
	var queue []slots.Request
	for i, m := range machines {
		m.Since, m.Position = from, int64(i+1)
		queue = append(queue, m)
	}
	slices.SortStableFunc(queue, slots.CompareInQueue)
	for minute := range 1000 {
		now := from.Add(time.Duration(minute) * time.Minute)
		var holders []slots.Request
		down = slices.DeleteFunc(down, func(o out) bool {
			if o.back > minute {
				holders = append(holders, o.Request)
				return false
			}
			rules.Standing = rules.Standing.Succeed(o.Stage, now)
			return true
		})
		for again := true; again; {
			again = false
			for i, m := range queue {
				if mayGo(rules, holders, queue[:i+1], now) {
					downAt[m.ID], again = minute, true
					holders, down = append(holders, m), append(down, out{m, minute + minutes})
					queue = slices.Delete(queue, i, i+1)
					break
				}
			}
		}
	}
	return downAt
}

// mayGo reports whether the last machine of a queue gets a slot.
func mayGo(rules slots.Rules, holders, queue []slots.Request, now time.Time) bool {
	facts := rules.Facts("g")
	for _, r := range holders {
		facts.Down = append(facts.Down, (&slots.Record{Request: r}).Obstacle())
	}

	turns := facts.Turns(now)
	var verdict slots.Verdict
	for i := range queue {
		_, verdict = turns.Next(&queue[i])
	}
	return verdict == nil
}

func TestSimulateOracle(t *testing.T) {
	for seed := range testenv.Rounds[uint64](60, 300) {
		rng := rand.New(rand.NewPCG(seed, 7))
		rules := slots.Rules{Group: slots.Policy{Max: at(rng.IntN(4)), PerZone: rng.IntN(3), Zones: rng.IntN(3), SoakSeconds: 60 * int64(rng.IntN(9))}}
		var machines []slots.Request
		for i := range rng.IntN(9) {
			m := slots.Request{ID: fmt.Sprint("m", i), Group: "g", Zone: fmt.Sprint("z", rng.IntN(3)), Stage: rng.IntN(3), Priority: rng.IntN(2)}
			if rng.IntN(4) == 0 {
				m.Member = m.ID
			}
			machines = append(machines, m)
		}
		minutes := 1 + rng.IntN(6)
		want := simulateNaively(rules, machines, minutes, noon)
		got := map[string]int{}
		rollout := Simulate(rules, machines, time.Duration(minutes)*time.Minute, noon)
		for _, s := range rollout.Steps {
			for _, id := range s.Goes {
				got[id] = int(s.After / time.Minute)
			}
		}
		if fmt.Sprint(got) != fmt.Sprint(want) || len(got)+len(rollout.Never) != len(machines) {
			t.Fatalf("seed %d: machines reboot at the minutes %v, want %v; never %v\nrules %+v\n%+v", seed, got, want, rollout.Never, rules, machines)
		}
	}
}

// TestSimulateManyMachines takes many minutes if each pass asks the rules about every
// machine of the queue.
func TestSimulateManyMachines(t *testing.T) {
	testenv.Slow(t)
	for name, c := range map[string]struct {
		zones, stages int
		policy        slots.Policy
		want          time.Duration
	}{
		"two stages":                      {5, 2, slots.Policy{Max: at(50)}, 200 * time.Minute},
		"one after another":               {1, 1, slots.Policy{}, 10_000 * time.Minute},
		"one machine of a zone at a time": {1, 1, slots.Policy{Max: at(2), PerZone: 1}, 10_000 * time.Minute},
		"one zone at a time":              {10_000, 1, slots.Policy{Max: at(2), Zones: 1}, 10_000 * time.Minute},
		"half of all machines at once":    {10_000, 1, slots.Policy{Max: at(5_000)}, 2 * time.Minute},
		"two zones":                       {2, 1, slots.Policy{Max: at(100), PerZone: 5}, 1_000 * time.Minute},
	} {
		var machines []slots.Request
		for i := range 10_000 {
			machines = append(machines, slots.Request{ID: fmt.Sprint(i), Group: "g", Zone: fmt.Sprint("z", i%c.zones), Stage: i % c.stages})
		}
		rollout := Simulate(slots.Rules{Group: c.policy}, machines, time.Minute, noon)
		if len(rollout.Never) > 0 || rollout.Took != c.want {
			t.Errorf("%s: the rollout took %v and never rebooted %d machines, want %v and 0", name, rollout.Took, len(rollout.Never), c.want)
		}
	}
}

func TestSimulatedStagesWaitForAnAbsentCanary(t *testing.T) {
	canary := slots.Absence{Machine: slots.Machine{ID: "canary", Group: "g"}, Missing: true}
	later := []slots.Request{{ID: "a", Group: "g", Stage: 1}}

	rollout := Simulate(slots.Rules{Group: slots.Policy{Max: at(2)}}, later, time.Minute, noon, canary.Obstacle())
	if len(rollout.Steps) > 0 || len(rollout.Never) != 1 {
		t.Errorf("the rollout is %+v, want that the machine never reboots", rollout)
	}
}
