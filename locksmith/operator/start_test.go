package operator

import (
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/services"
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

func TestStartNamesElectedServicesThatNoCanaryTries(t *testing.T) {
	v := &rollout.View{Rollout: rollout.Rollout{Update: true, LastStage: 1}}
	for id, stage := range map[string]int{"canary": 0, "a": 1, "b": 1} {
		v.Targets = append(v.Targets, rollout.Machine{Target: rollout.Target{ID: id, Stage: stage}})
	}

	for _, c := range []struct {
		candidates     string
		hasSoak, warns bool
	}{
		{"canary a", true, false},
		{"canary a", false, true},
		{"a b", true, true},
		{"a", true, false},
		{"other another", false, false},
	} {
		service := services.Service{Name: "scheduler"}
		for id := range strings.FieldsSeq(c.candidates) {
			service.Candidates = append(service.Candidates, services.Candidate{MachineID: id})
		}
		if got := untriedServices(v, []services.Service{service}, c.hasSoak); (len(got) > 0) != c.warns {
			t.Errorf("for %+v, the warnings are %q", c, got)
		}
	}
}

func TestStartWarnsOfCanariesWithoutASoak(t *testing.T) {
	for _, test := range []struct {
		lastStage   int
		soakSeconds int64
		warns       bool
	}{{1, 0, true}, {1, 60, false}, {0, 0, false}} {
		v := &rollout.View{Rollout: rollout.Rollout{Group: "web", Update: true, LastStage: test.lastStage}}
		fleet := &slots.Snapshot{Groups: map[string]*slots.GroupView{
			"web": {Terms: slots.Terms{Policy: slots.Policy{SoakSeconds: test.soakSeconds}}},
		}}
		if got := strings.Join(startWarnings(v, fleet), "\n"); strings.Contains(got, "policy --group web --soak 1h") != test.warns {
			t.Errorf("with %+v, the warnings are %q", test, got)
		}
	}
}
