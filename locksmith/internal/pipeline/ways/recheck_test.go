package ways

import (
	"testing"

	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
)

// TestRepairedRestartGoesOn: after the repair, nobody runs a command.
func TestRepairedRestartGoesOn(t *testing.T) {
	store := begin(t)
	for _, way := range []rules.Way{rules.Restart, rules.RolloutRestart} {
		t.Run(string(way), func(t *testing.T) {
			s := newSite(t, store, way)
			s.set("health.deadline", "2s")
			repair := s.breakService()
			s.door.ask(s)
			s.await("the plan says what the agent waits for", func() bool {
				plan, _ := s.ctl("plan")
				return matches(`the\s+agent\s+releases\s+the\s+slot`, plan)
			})
			repair()
			s.await("the machine is back", s.isBack)
			if way == rules.RolloutRestart {
				s.await("the rollout is done", func() bool {
					status, _ := s.ctl("rollout", "status")
					return matches("1 of 1 done", status)
				})
			}
		})
	}
}
