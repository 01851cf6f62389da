package rollout

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
)

// delays returns the delay that each pending machine of a rollout reads, by its id.
func (s *site) delays(v *View) map[string]time.Duration {
	all := map[string]time.Duration{}
	for _, m := range s.view(v).Targets {
		if m.Skipped == nil {
			all[m.ID] = s.assignment(m.Target).JoinDelay()
		}
	}
	return all
}

func TestSmallRolloutHasNoDelay(t *testing.T) {
	s := inMemory(t, 100)
	for id, delay := range s.delays(s.start(Request{})) {
		if delay != 0 {
			t.Errorf("%s waits %v", id, delay)
		}
	}
}

func TestTenMachinesJoinEachSecond(t *testing.T) {
	s := inMemory(t, 150)
	v := s.start(Request{})
	check := func(want string) {
		t.Helper()
		bySecond := map[int]int{}
		for _, delay := range s.delays(v) {
			bySecond[int((delay+time.Second-1)/time.Second)]++
		}
		if got := fmt.Sprint(bySecond); got != want {
			t.Errorf("the machines that join in each second are %s, want %s", got, want)
		}
	}
	check("map[0:100 1:10 2:10 3:10 4:10 5:10]")
	slices.SortFunc(v.Targets, func(a, b Machine) int { return a.Rank - b.Rank })
	testenv.Must(t, s.Skip(t.Context(), v, v.Targets[:30], Decision{At: noon}))
	check("map[0:100 1:10 2:10]")
}

// TestWhoJoinsFirst changes the machine that would be last.
func TestWhoJoinsFirst(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*slots.GroupView, *slots.Status)
		want   time.Duration
	}{
		"nothing":    {func(*slots.GroupView, *slots.Status) {}, 5 * time.Second},
		"a canary":   {func(_ *slots.GroupView, m *slots.Status) { m.Stage = 0 }, 0},
		"a priority": {func(_ *slots.GroupView, m *slots.Status) { m.Priority = 2 }, 0},
		"a slot": {func(g *slots.GroupView, m *slots.Status) {
			g.Holders = append(g.Holders, slots.Record{Request: m.Request()})
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			s := inMemory(t, 150)
			web := s.fleet.Groups["web"]
			for i := range 149 {
				web.Agents[i].Priority = 1
			}
			last := &web.Agents[149]
			test.change(web, last)
			s.start(Request{})
			if got := s.assignment(Target{ID: last.ID, Hostname: last.Hostname}).JoinDelay(); got != test.want {
				t.Errorf("the machine waits %v, want %v", got, test.want)
			}
		})
	}
}
