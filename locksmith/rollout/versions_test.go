package rollout

import (
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

func TestWhenAllMachinesRecordAgain(t *testing.T) {
	const canary, otherCanary, later, bystander = 0, 1, 2, 3
	retry := func(s *site, v *View, m Machine) error { return s.Retry(s.Context(), v, []Machine{m}, noon) }
	skip := func(s *site, v *View, m Machine) error {
		return s.Skip(s.Context(), v, []Machine{m}, Decision{At: noon})
	}
	retryOfEarlierRelease := func(s *site, v *View, m Machine) error {
		m.Attempt++
		_, err := s.client.Put(s.Context(), s.targets(v.ID)+m.path(), encode(m.Target))
		return err
	}
	for name, test := range map[string]struct {
		failed              int
		otherCanary         State
		change              func(*site, *View, Machine) error
		atOnce, afterReport int
	}{
		"retry of a canary":                 {canary, Done, retry, 1, 1},
		"retry by an earlier release":       {canary, Waiting, retryOfEarlierRelease, 0, 1},
		"retry in a later stage":            {later, Done, retry, 0, 0},
		"skip while no canary is done":      {canary, Waiting, skip, 1, 1},
		"skip while another canary is done": {canary, Done, skip, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			s := inMemory(t, 4)
			g := s.fleet.Groups["web"]
			for i := range g.Agents {
				g.Agents[i].Stage = i / 2
			}
			for i := range g.Machines {
				g.Machines[i].Stage = i / 2
			}
			v := s.start(Request{Update: true})
			s.report(v.Targets[otherCanary].Target, test.otherCanary)
			s.report(v.Targets[test.failed].Target, Failed)
			v = s.view(v)
			testenv.Must(t, test.change(s, v, v.Targets[test.failed]))
			atOnce := s.assignment(v.Targets[bystander].Target).Rollout.Retries
			s.report(v.Targets[test.failed].Target, Waiting)
			afterReport := s.assignment(v.Targets[bystander].Target).Rollout.Retries
			if atOnce != test.atOnce || afterReport != test.afterReport {
				t.Errorf("another machine sees %d and then %d retries, want %d and %d", atOnce, afterReport, test.atOnce, test.afterReport)
			}
		})
	}
}
