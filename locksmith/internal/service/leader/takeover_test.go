package leader

import (
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
)

func TestTakeOverWaitsUntilTheMachineStandsBy(t *testing.T) {
	inFleet(t, func(f *fleet) {
		all := f.candidates(3)
		canary := all[1]
		_, end, err := canary.candidate.Withdraw(f.Context(), standby.ForUpdate)
		must.Succeed(err)
		end(false) // as when the update has restarted the agent

		if err := canary.candidate.TakeOver(f.Context()); err != nil {
			f.Fatal(err)
		}
		f.wantLeader(0, canary)
		if status := all[0].candidate.Status(f.Context()); status.LeaderID != canary.candidate.MachineID {
			f.Errorf("the former leader has the status %+v", status)
		}
	})
}

func TestOldVersionReturnsIfTheNewOneDoesNotStart(t *testing.T) {
	for name, breakVersion := range map[string]func(*host){
		"it fails": func(h *host) { h.IsBroken = true },
		"it hangs": func(h *host) {
			time.AfterFunc(500*time.Millisecond, func() { h.With(func() { h.Service.Activity = systemdtest.Starting }) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, func(f *fleet) {
				all := f.candidates(2)
				canary := all[1]
				canary.With(func() { breakVersion(canary) })

				err := canary.candidate.TakeOver(f.Context())
				if err == nil || !strings.Contains(err.Error(), "has not taken over") {
					f.Errorf("the move ends with %v", err)
				}

				canary.With(canary.KillService) // the fake does not stop a unit that starts
				f.wantLeader(5*time.Second, all[0])
				if status := canary.candidate.Status(f.Context()); status.FailedAt.IsZero() {
					f.Errorf("the canary does not tell of the failure: %+v", status)
				}
			})
		})
	}
}

func TestTakeOverRemembersWhatWasUnsteadyBefore(t *testing.T) {
	inFleet(t, func(f *fleet) {
		all := f.candidates(2)
		all[0].With(func() { all[0].exitsWithZero = true })
		f.crashEvery(10*time.Second, all[0])
		time.Sleep(stableTime)

		must.Succeed(all[1].candidate.TakeOver(f.Context()))
		if status := all[1].candidate.Status(f.Context()); status.Usual != "app.service" {
			f.Errorf("the canary has the status %+v", status)
		}
	})
}
