package report

import (
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/locksmith/internal/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

func TestStartWarnsOfSharedMembers(t *testing.T) {
	fleet := &slots.Snapshot{Groups: map[string]*slots.GroupView{
		"web": {Agents: []slots.Status{{ID: "1", Hostname: "a", Member: "m1"}, {ID: "2", Hostname: "b", Member: "m1"}}},
	}}
	warnings := startWarnings(&rollout.View{Rollout: rollout.Rollout{Group: "web"}}, fleet)
	if !slices.ContainsFunc(warnings, func(w string) bool { return strings.HasPrefix(w, "a, b all name member m1 ") }) {
		t.Errorf("the warnings are %q", warnings)
	}
}

func TestStartNamesTheLimitOfTheUnit(t *testing.T) {
	v := &rollout.View{Rollout: rollout.Rollout{Group: "web", Unit: "nginx.service", Machines: 5}}
	for limit, want := range map[int]bool{1: true, 3: false} {
		fleet := &slots.Snapshot{Groups: map[string]*slots.GroupView{
			"web":                {Terms: slots.Terms{Policy: slots.Policy{Max: new(3)}}},
			"unit-nginx.service": {Terms: slots.Terms{Policy: slots.Policy{Max: &limit}}},
		}}
		if got := strings.Join(startWarnings(v, fleet), "\n"); strings.Contains(got, "--group unit-nginx.service set-max 3") != want {
			t.Errorf("with a limit of %d for the unit, the warnings are %q", limit, got)
		}
	}
}
