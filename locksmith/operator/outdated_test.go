package operator

import (
	"errors"
	"testing"

	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

func TestUpdateRefusesASilentHolderBeyondTheLimit(t *testing.T) {
	g := &slots.GroupView{Agents: []slots.Status{{ID: "live", CountsUnhealthy: true}}}
	for _, id := range []string{"silent", "live"} {
		g.Holders = append(g.Holders, slots.Record{ID: id, Group: "web", Phase: slots.Verifying, Updated: true, Failed: "no database"})
	}
	ask := func(id string) error {
		return checkAgents(true, []rollout.Machine{{Target: rollout.Target{ID: id}}}, g)
	}

	if err := ask("silent"); !errors.Is(err, rollout.ErrConflict) {
		t.Errorf("an update of the silent machine gets %v", err)
	}
	if err := ask("live"); err != nil {
		t.Errorf("an update of the other machine gets %v", err)
	}

	g.Holders = g.Holders[:1]
	if err := ask("silent"); err != nil {
		t.Errorf("within the limit, the update gets %v", err)
	}
}
