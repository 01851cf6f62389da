package report_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/operator/render"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// reports stores the progress of a machine as it is.
func (f *fleet) reports(name string, p rollout.Progress) {
	p.Attempt = 1
	p.Waiting = f.now
	f.put(fmt.Sprintf("/rollouts/%s/progress/id-%s/%[2]s", f.rollout.ID, name), p)
}

func (f *fleet) startUpdate() {
	f.allowUpdates("canary", "a", "b", "c")
	f.start(rollout.Request{Update: true})
}

// prepares makes the canary wait for its preparation.
func (f *fleet) prepares(code reason.Code) {
	f.agent("canary", func(s *slots.Status) {
		canUpdate(s)
		s.State = "blocked"
		s.Wanted = "an update"
		s.Reasons = reason.List{{Code: code}}
	})
}

// wantNotes checks the notes of the report, and that the command prints them.
func (f *fleet) wantNotes(want ...string) {
	f.Helper()
	r := f.after(0)
	var text strings.Builder
	render.Report(&text, r, false, false)
	if !slices.Equal(r.Notes, want) || !strings.Contains(text.String(), strings.Join(want, "\n")) {
		f.Errorf("the notes are %q, want %q; the status is\n%s", r.Notes, want, &text)
	}
}

func one(name string) rollout.Packages { return rollout.PackagesOf([]string{name}) }

func TestPreparation(t *testing.T) {
	run(t, map[string]func(*fleet){
		"a long download": func(f *fleet) {
			f.startUpdate()
			f.prepares(reason.Preparing)
			for _, name := range []string{"canary", "a", "b"} {
				f.reports(name, rollout.Progress{State: rollout.Waiting, Preparation: rollout.Preparation{Planned: new(one("curl 8"))}})
			}
			f.leaveOut("b")
			f.want(f.after(late), report.Running)
			f.wantNotes("To be installed on canary, a: curl 8")
			_, err := f.actions().CancelRollout(f.Context(), f.rollout.ID, "")
			testenv.Must(f, err)
			f.wantNotes()
		},
		"the mirror is down": func(f *fleet) {
			f.startUpdate()
			f.prepares(reason.PrepareFailed)
			for _, name := range []string{"canary", "a"} {
				f.reports(name, rollout.Progress{State: rollout.Waiting, Preparation: rollout.Preparation{Error: "503", FailingSince: f.now}})
			}
			f.wantNotes("The preparation fails and is repeated on canary, a: 503")
			if r := f.after(time.Minute); r.State != report.Running || r.Summary != "0 of 4 done, 4 waiting (2 cannot prepare)" {
				f.Errorf("the rollout is %s: %s", r.State, r.Summary)
			}
			f.want(f.after(late), report.Stuck, "canary stuck|tries again: 503|journalctl -u 'locksmith-prepare@*'")
		},
		"the canary does not get a newer version": func(f *fleet) {
			f.startUpdate()
			f.progress("canary", rollout.Done, "")
			f.leaveOut("b")
			f.leaveOut("c")
			f.agent("a", func(s *slots.Status) {
				canUpdate(s)
				s.State, s.Wanted = "blocked", "an update"
				s.Reasons = reason.List{{Code: reason.VersionUntried, Detail: "no canary has run curl 8 yet"}}
			})
			f.want(f.after(time.Minute), report.Running)
			f.want(f.after(late), report.Stuck, "a stuck|no canary has run curl 8 yet|rollout skip")
		},
		"a retry after the canary": func(f *fleet) {
			f.startUpdate()
			f.progress("canary", rollout.Done, "")
			f.progress("a", rollout.Failed, "curl 8 is gone")
			change, err := f.actions().Retry(f.Context(), f.rollout, nil)
			testenv.Must(f, err)
			if len(change.Warnings) != 1 || !strings.HasPrefix(change.Warnings[0], "no canary tries the versions") {
				f.Errorf("the retry warns %q", change.Warnings)
			}
		},
	})
}

func TestWhatUpdatesLeave(t *testing.T) {
	f := newFleet(t, connect(t))
	f.startUpdate()
	left := rollout.Update{Result: rollout.UpdateSucceeded, Findings: rollout.Findings{
		OldCode: one("dbus.service"), NewKernel: "6.12", KeptBack: one("pg 17"), KeptConfigs: one("/etc/x"), Warnings: []string{"busy"},
	}}
	f.reports("canary", rollout.Progress{State: rollout.Done, Update: left})
	f.reports("a", rollout.Progress{State: rollout.Down, Update: left})
	f.wantNotes(
		"Old code still runs on canary: dbus.service",
		"Nothing boots the new kernel on canary: 6.12",
		"Packages were kept back on canary, a: pg 17",
		"Changed configuration files were kept on canary, a: /etc/x",
		"The update has warnings on canary, a: busy")
}

func TestStatusSaysThatTheCanaryStandsBy(t *testing.T) {
	f := newFleet(t, connect(t))
	f.startUpdate()
	update := rollout.Update{Result: rollout.UpdateSucceeded, Findings: rollout.Findings{OnStandby: one("scheduler")}}
	f.reports("canary", rollout.Progress{State: rollout.Done, Update: update})
	f.wantNotes("The soak tries an elected service only while it runs on canary: scheduler; " +
		"to move one there, run: locksmithctl service move NAME --to HOST")
}

func TestFailedHandoverAdvisesANewRollout(t *testing.T) {
	f := newFleet(t, connect(t))
	f.startUpdate()
	why := reason.New(reason.Standby, "it has failed on b")
	f.reports("a", rollout.Progress{State: rollout.Failed, Why: why.String(), Reason: why, HoldsBack: true})
	f.want(f.after(time.Minute), report.Failed, "it has failed on b|locksmithctl rollout cancel ID")
}
