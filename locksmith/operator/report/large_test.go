package report_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
)

// TestOutdatedReasonsAreReplaced: the agents of a large rollout take a minute to notice that their wait is over.
func TestOutdatedReasonsAreReplaced(t *testing.T) {
	names := []string{"canary"}
	for i := range 100 {
		names = append(names, fmt.Sprint("web-", i))
	}
	f := newFleet(t, connect(t), names...)
	id := f.startUnseen(rollout.Request{}).ID
	check := func(code reason.Code, want string) {
		t.Helper()
		f.put("/rollouts/"+id+"/progress/id-web-1/web-1", rollout.Progress{
			Attempt: 1, State: rollout.Waiting, Waiting: f.now, Why: "as reported", Reason: reason.Reason{Code: code, Subject: id},
		})
		all := f.after(0).Targets
		if got := all[slices.IndexFunc(all, func(m report.Machine) bool { return m.Name == "web-1" })].Why; got != want {
			t.Errorf("the reason %s is shown as %q, want %q", code, got, want)
		}
	}
	const behind = "its agent notices within a minute that the rollout continues"
	check(reason.Canary, "as reported")
	f.progress("canary", rollout.Done, "")
	check(reason.Canary, behind)
	check(reason.RolloutPaused, behind)
	_, err := f.store.Pause(t.Context(), id, rollout.Decision{At: f.now})
	testenv.Must(t, err)
	check(reason.RolloutPaused, "as reported")
}
