package slots

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
)

// fleetCase is a random fleet, small enough that several rules often apply at once.
type fleetCase struct {
	rules          Rules
	holders, queue []Request
	now            time.Time
}

func randomCase(rng *rand.Rand) fleetCase {
	c := fleetCase{now: noon.Add(time.Duration(rng.IntN(20)) * time.Minute)}
	for _, p := range []*Policy{&c.rules.Group, &c.rules.Cluster} {
		if rng.IntN(3) > 0 {
			p.Max = at(rng.IntN(6))
		}
		p.PerZone, p.Zones = rng.IntN(3), rng.IntN(4)
	}
	if rng.IntN(2) == 0 {
		c.rules.Group.SoakSeconds = int64(rng.IntN(1200))
		c.rules.Standing.Returned = map[int]time.Time{rng.IntN(3): noon.Add(time.Duration(rng.IntN(20)) * time.Minute)}
	}
	if rng.IntN(20) == 0 {
		c.rules.Standing.Pause = &Pause{By: "ann"}
	}
	for n := range rng.IntN(5) {
		c.holders = append(c.holders, randomMachine(rng, fmt.Sprint("h", n), []string{"g", "other"}[rng.IntN(2)]))
	}
	for n := range 1 + rng.IntN(7) {
		c.queue = append(c.queue, randomMachine(rng, fmt.Sprint("q", n), "g"))
	}
	if rng.IntN(3) == 0 { // a leftover entry
		r := c.queue[rng.IntN(len(c.queue))]
		r.Stage, r.Position = rng.IntN(3), int64(rng.IntN(1000))
		c.queue = append(c.queue, r)
	}
	if len(c.holders) > 0 && rng.IntN(3) == 0 {
		r := c.holders[0]
		r.Group = "g"
		c.holders[0] = r
		c.queue = append(c.queue, r)
	}
	slices.SortStableFunc(c.queue, CompareInQueue)
	return c
}

func randomMachine(rng *rand.Rand, id, group string) Request {
	r := Request{ID: id, Group: group, Zone: []string{"", "z1", "z2", "z3"}[rng.IntN(4)], Stage: rng.IntN(3), Priority: rng.IntN(2),
		Since: noon.Add(-time.Duration(rng.IntN(20)) * time.Minute), Position: int64(rng.IntN(1000))}
	if rng.IntN(4) == 0 {
		r.Member = id
	}
	return r
}

// mayJoin reports whether all documented limits hold after one more grant.
func mayJoin(r *Rules, down []Request, want Request) bool {
	if r.ClusterStanding.Pause != nil || r.Standing.Pause != nil {
		return false
	}
	fits := func(p Policy, none int, of func(Request) bool) bool {
		n, zones := 1, map[string]int{}
		for _, d := range down {
			if of(d) {
				n++
				zones[d.Zone]++
			}
		}
		zones[want.Zone]++
		limit := none
		if p.Max != nil {
			limit = *p.Max
		}
		return n <= limit && (p.PerZone == 0 || zones[want.Zone] <= p.PerZone) && (p.Zones == 0 || len(zones) <= p.Zones)
	}
	members := 0
	for _, d := range down {
		if d.Member != "" && d.ID != want.ID {
			members++
		}
	}
	return (want.Member == "" || members == 0) &&
		fits(r.Group, DefaultMax, func(d Request) bool { return d.Group == want.Group }) &&
		fits(r.Cluster, MaxSlots, func(Request) bool { return true })
}

// mayStart reports whether the documented stages before that of want are complete.
func mayStart(r *Rules, holders, queue []Request, want Request, now time.Time) bool {
	if want.Stage == 0 {
		return true
	}
	for _, o := range slices.Concat(holders, queue) {
		if o.Group == want.Group && o.ID != want.ID && o.Stage < want.Stage {
			return false
		}
	}
	soak := time.Duration(r.Group.SoakSeconds) * time.Second
	for stage, at := range r.Standing.Returned {
		if stage < want.Stage && now.Sub(at) < soak {
			return false
		}
	}
	return now.Sub(want.Since) >= soak
}

// going grants slots to the machines of the queue one by one, and returns those that get
// one now.
func going(c fleetCase) (names []string) {
	down := slices.Clone(c.holders)
	seen := map[string]bool{}
	for _, h := range c.holders {
		seen[h.Group+"/"+h.ID] = true
	}
	for i, w := range c.queue {
		if seen[w.Group+"/"+w.ID] {
			continue
		}
		seen[w.Group+"/"+w.ID] = true
		if mayJoin(&c.rules, down, w) && mayStart(&c.rules, c.holders, c.queue[:i], w, c.now) {
			names, down = append(names, w.ID), append(down, w)
		}
	}
	return names
}

// TestTurnOracle compares the rules with a naive implementation of their documentation.
func TestTurnOracle(t *testing.T) {
	granted, refused := 0, map[Refusal]int{}
	cases := testenv.Rounds(1_200, 6_000)
	for seed := range uint64(cases) {
		c := randomCase(rand.New(rand.NewPCG(seed, 5)))
		want := going(c)
		var got []string
		seen := map[string]bool{}
		for i, w := range c.queue {
			if err := turnsBehind(&c.rules, c.holders, c.now).judge(&w, anyTime).Err(); (err == nil) != mayJoin(&c.rules, c.holders, w) {
				t.Fatalf("seed %d: Refuses(%s) = %v, but the documentation says the opposite\n%s", seed, w.ID, err, c)
			}
			first := !seen[w.ID] && !slices.ContainsFunc(c.holders, func(h Request) bool { return h.key() == w.key() })
			seen[w.ID] = true
			err := turnOf(&c.rules, c.holders, c.queue[:i], w, c.now)
			if r, ok := errors.AsType[*RefusedError](err); ok {
				refused[r.Kind]++
			}
			if first && err == nil {
				got = append(got, w.ID)
				granted++
			}
		}
		if !slices.Equal(got, want) {
			t.Fatalf("seed %d: the machines %v get a slot, want %v\n%s", seed, got, want, c)
		}
		checkTurns(t, seed, c)
		checkAdmit(t, seed, c, want)
	}
	for _, kind := range []Refusal{RefusedPaused, RefusedCluster, RefusedZone, RefusedMember, RefusedStage, RefusedQueue} {
		if refused[kind] < cases/60 {
			t.Errorf("the random cases have only %d refusals of kind %s", refused[kind], kind)
		}
	}
	if granted < cases/6 {
		t.Errorf("the random cases have only %d grants", granted)
	}
}

// checkTurns compares one pass through the queue with a separate check of each machine.
func checkTurns(t *testing.T, seed uint64, c fleetCase) {
	t.Helper()
	turns := turnsBehind(&c.rules, c.holders, c.now)
	for i := range c.queue {
		leftOver, verdict := turns.Next(&c.queue[i])
		err := verdict.Err()
		if one := turnOf(&c.rules, c.holders, c.queue[:i], c.queue[i], c.now); !leftOver && fmt.Sprint(one) != fmt.Sprint(err) {
			t.Fatalf("seed %d: for queue entry %d, Turns returned %v, Turn %v\n%s", seed, i, err, one, c)
		}
	}
}

// checkAdmit checks that skipping the machines which an earlier refusal covers changes nothing.
func checkAdmit(t *testing.T, seed uint64, c fleetCase, want []string) {
	t.Helper()
	var queue []*Request
	for i, r := range c.queue {
		if slices.ContainsFunc(c.queue[:i], func(earlier Request) bool { return earlier.ID == r.ID }) {
			return // a simulation has each machine once
		}
		queue = append(queue, &c.queue[i])
	}

	going, _ := turnsBehind(&c.rules, c.holders, c.now).Admit(queue)
	var got []string
	for _, i := range going {
		got = append(got, queue[i].ID)
	}
	if !slices.Equal(got, want) {
		t.Fatalf("seed %d: Admit lets the machines %v go, want %v\n%s", seed, got, want, c)
	}
}

func (c fleetCase) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "rules %+v\nnow %v\n", c.rules, c.now)
	for _, r := range c.holders {
		fmt.Fprintf(&b, "down  %s/%s zone %q stage %d member %q\n", r.Group, r.ID, r.Zone, r.Stage, r.Member)
	}
	for _, r := range c.queue {
		fmt.Fprintf(&b, "queue %s zone %q stage %d member %q since %v\n", r.ID, r.Zone, r.Stage, r.Member, r.Since)
	}
	return b.String()
}

// TestPlaceLeftOver: a leftover entry in the queue, as from a delayed Enqueue or an
// operator's lock, does not delay other machines.
func TestPlaceLeftOver(t *testing.T) {
	r := Rules{Group: Policy{Max: at(2)}}
	m := machines("a", "b")
	if err := turnOf(&r, m[:1], m[:1], m[1], noon); err != nil {
		t.Errorf("b waits for the queue entry of a, which already holds a slot: %v", err)
	}
	one := Rules{}
	if err := turnOf(&one, nil, m[:1], m[0], noon); err != nil {
		t.Errorf("a waits for its own old entry: %v", err)
	}
}

// TestTurnsOfManyMachines takes minutes unless one pass through the queue is enough.
func TestTurnsOfManyMachines(t *testing.T) {
	var queue []Request
	for i := range 5000 {
		queue = append(queue, Request{ID: fmt.Sprint(i), Group: "g", Zone: fmt.Sprint("z", i%7), Stage: 1, Position: int64(i + 1)})
	}
	r := Rules{Group: Policy{Max: at(50), PerZone: 10}}
	turns, going := turnsBehind(&r, nil, noon), 0
	for i := range queue {
		if _, refused := turns.Next(&queue[i]); refused == nil {
			going++
		}
	}
	if going != 50 {
		t.Errorf("%d machines get a slot, want 50", going)
	}
}
