//go:build !race

package plan

import (
	"reflect"
	"testing"

	"github.com/coordd/coordd/locksmith/slots"
)

func TestSharedMembers(t *testing.T) {
	s := &slots.Snapshot{Groups: map[string]*slots.GroupView{
		"web": {Agents: []slots.Status{{ID: "1", Hostname: "a", Member: "m1"}, {ID: "2", Hostname: "b", Member: "m2"}, {ID: "3"}, {ID: "4"}}},
		"db":  {Agents: []slots.Status{{ID: "2", Hostname: "b", Member: "m2"}}}, // it has just changed its group
	}}
	if got := Of(s, "web", noon).SharedMembers; got != nil {
		t.Errorf("each machine has its own member, but the plan has %v", got)
	}
	s.Groups["db"].Agents = append(s.Groups["db"].Agents, slots.Status{ID: "5", Hostname: "c", Member: "m1"})
	if got, want := Of(s, "web", noon).SharedMembers, (SharedMembers{"m1": {"a", "c"}}); !reflect.DeepEqual(got, want) {
		t.Errorf("the shared members are %v, want %v", got, want)
	}
}
