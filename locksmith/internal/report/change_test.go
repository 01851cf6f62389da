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
