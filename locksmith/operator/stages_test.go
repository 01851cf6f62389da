package operator

import (
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/slots"
)

// canaryAndCrowd returns a group in which only the stages make machines wait.
func canaryAndCrowd(canary slots.Status) *slots.Snapshot {
	canary.ID, canary.Group = "canary", "web"
	crowd := slots.Status{ID: "crowd", Group: "web", Stage: 1, State: slots.AgentIdle}
	g := &slots.GroupView{Agents: []slots.Status{canary, crowd}}
	g.Policy.IgnoreMissing = true
	return &slots.Snapshot{Groups: map[string]*slots.GroupView{"web": g}}
}

func TestUnlockWarnsOnlyIfLaterStagesWait(t *testing.T) {
	for _, c := range []struct {
		name   string
		canary slots.Status
		warns  bool
	}{
		{"failed", slots.Status{State: slots.AgentFailed}, true},
		{"failed, and forgotten", slots.Status{State: slots.AgentFailed, Forgotten: true}, false},
		{"failed in the last stage", slots.Status{State: slots.AgentFailed, Stage: 1}, false},
		{"healthy", slots.Status{State: slots.AgentIdle}, false},
	} {
		got := strings.Join(stillAwaited(canaryAndCrowd(c.canary), "web", "canary", time.Now()), "\n")
		if strings.Contains(got, "later stages wait until canary") != c.warns {
			t.Errorf("%s: the warnings are %q", c.name, got)
		}
	}
}

func TestHoldWarnsOnlyIfLaterStagesWouldWait(t *testing.T) {
	fleet := canaryAndCrowd(slots.Status{State: slots.AgentIdle})
	for id, warns := range map[string]bool{"canary": true, "crowd": false} {
		got := strings.Join(holdWarnings(fleet, "web", &slots.MachineHold{ID: id, Since: time.Now()}), "\n")
		if strings.Contains(got, "later stages wait for "+id) != warns {
			t.Errorf("for %s, the warnings are %q", id, got)
		}
	}
}

// A skip warns of a machine that is down for its reboot.
func TestLaterStagesAwaitAHolder(t *testing.T) {
	for stage, isAwaited := range map[int]bool{0: true, 1: false} {
		fleet, now := canaryAndCrowd(slots.Status{State: slots.AgentIdle}), time.Now()
		holder := slots.Record{Request: slots.Request{ID: "down", Group: "web", Stage: stage}, Phase: slots.Rebooting}
		fleet.Groups["web"].Holders = []slots.Record{holder}

		if got := plan.Of(fleet, "web", now).AwaitedByLaterStages(fleet.Facts("web"), now).Get(holder.Identity()); got != isAwaited {
			t.Errorf("a holder of stage %d is awaited: %v", stage, got)
		}
	}
}
