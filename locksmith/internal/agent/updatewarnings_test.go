package agent

import (
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
)

func TestStartWarnsUntilTheMachineIsMended(t *testing.T) {
	inUpdates(t, func(w *world) {
		actions := operator.Actions{Reports: report.NewReader(w.client, "test/"+w.Name()).KnowingUsers(true).DryRun()}
		for _, warnings := range []reason.List{{{Code: reason.NoNeedrestart}}, nil} {
			w.machine.updateWarnings = warnings
			w.later(time.Minute)
			r, err := actions.StartRollout(t.Context(), rollout.Request{Group: w.group.Name(), Update: true})
			testenv.Must(w, err)
			warns := strings.Contains(strings.Join(r.Warnings, "\n"), "on one, needrestart is not installed")
			if warns != (warnings != nil) {
				t.Errorf("the machine has the warnings %q, and the start %q", warnings, r.Warnings)
			}
		}
	})
}
