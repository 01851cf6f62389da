package leader

import (
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/locksmith/internal/service/servicetest"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
)

// withBusyMount returns a leader whose mount cannot stop, and its standby.
func (f *fleet) withBusyMount() (first, second *host) {
	all := f.candidates(2)
	first = all[0]
	first.With(func() {
		first.Service.ConsistsOf = []string{servicetest.MountUnit}
		first.IsBusy = true
	})
	f.Cleanup(first.freeMount)
	return first, all[1]
}

func (h *host) freeMount() { h.With(func() { h.IsBusy = false }) }

func (f *fleet) move() error {
	move := &Move{Store: f.Client, Name: "app", Reason: "test", Report: func(string) {}}
	_, err := move.Run(f.Context(), f.service(), 0)
	return err
}

func (f *fleet) wantRefusedMove(reason string) {
	f.Helper()
	if err := f.move(); err == nil || !strings.Contains(err.Error(), reason) {
		f.Fatalf("the move ends with %v, want %q", err, reason)
	}
}

func TestBusyMountFailsADrainAndEachMove(t *testing.T) {
	inFleet(t, func(f *fleet) {
		first, second := f.withBusyMount()
		if status, end, _ := first.candidate.Withdraw(f.Context(), standby.ForReboot); end != nil || !strings.Contains(status.Needed, servicetest.MountUnit) {
			f.Fatalf("the drain gets %+v", status)
		}
		for range 2 {
			f.wantLeader(time.Minute, first)
			f.wantRefusedMove(servicetest.MountUnit)
		}
		f.wantLeader(time.Minute, first)
		if first.Starts() != 4 || second.Starts() != 0 {
			f.Errorf("%d and %d starts, want 4 and 0", first.Starts(), second.Starts())
		}
		first.freeMount()
		must.Succeed(f.move())
		f.wantLeader(0, second)
	})
}

func TestCrashedServiceStaysWithItsBusyMount(t *testing.T) {
	inFleet(t, func(f *fleet) {
		first, _ := f.withBusyMount()
		first.With(first.KillService)
		time.Sleep(minBackOff / 2)
		if s := f.service(); !s.IsDown() {
			f.Errorf("the service does not count as down: %+v", s)
		}
		f.wantLeader(time.Minute, first)
		if s := f.service(); s.IsDown() {
			f.Errorf("the service still counts as down: %+v", s)
		}
	})
}

func TestStoppedHolderWaitsForItsMountUntilAShutdown(t *testing.T) {
	inFleet(t, func(f *fleet) {
		first, second := f.withBusyMount()
		var stopping sync.WaitGroup
		stopping.Go(first.stop)
		time.Sleep(10 * servicetest.TTL)
		if second.Starts() != 0 {
			f.Error("the standby has started beside the mount")
		}
		first.With(func() { first.State = systemdtest.ShuttingDown })
		stopping.Wait()
		time.Sleep(servicetest.TTL / 2)
		if second.Starts() != 0 {
			f.Error("the standby has not left the shutdown time to end")
		}
		f.wantLeader(servicetest.TTL, second)
		if report := f.service().Candidates[0].Report; !strings.Contains(report.FailedCleanup, servicetest.MountUnit) {
			f.Errorf("the report is %+v", report)
		}
	})
}

func TestFailedStopCommandNeedsAnOperator(t *testing.T) {
	inFleet(t, func(f *fleet) {
		all := f.candidates(2)
		first := all[0]
		first.With(func() {
			first.Service.IsStateOnly = true
			first.FailsToStop = true
		})
		f.wantRefusedMove("a stop command of app.service")
		f.wantLeader(time.Minute, first)
		first.With(func() { first.FailsToStop = false })
		f.wantRefusedMove(first.Holder.CleanupRecord())
		if f.wantLeader(time.Minute, first); first.Starts() != 2 {
			f.Errorf("a move that was bound to fail has restarted the service: %q", first.Reports)
		}
		must.Succeed(os.Remove(first.Holder.CleanupRecord()))
		must.Succeed(f.move())
		if report := f.service().Candidates[0].Report; report.FailedCleanup != "" {
			f.Errorf("the report is still %+v", report)
		}
	})
}

func TestExitCodeOfADaemonIsNoFailedStop(t *testing.T) {
	inFleet(t, func(f *fleet) {
		all := f.candidates(2)
		all[0].With(func() { all[0].FailsToStop = true })
		must.Succeed(f.move())
		f.wantLeader(0, all[1])
	})
}

func TestServiceIsDownWhileItsStopHangs(t *testing.T) {
	inFleet(t, func(f *fleet) {
		first := f.candidates(2)[0]
		first.With(func() { first.StopTime = 3 * time.Minute })
		var stopping sync.WaitGroup
		defer stopping.Wait()
		stopping.Go(first.stop)
		for _, want := range []bool{false, true} {
			time.Sleep(first.candidate.Deadline * 2 / 3)
			if s := f.service(); s.IsDown() != want {
				f.Errorf("the service is %+v, want down: %t", s, want)
			}
		}
	})
}

func TestCrashLoopOnAllMachinesIsDown(t *testing.T) {
	inFleet(t, func(f *fleet) {
		all := f.candidates(2)
		const firstRound = 10 // crashes, after which each machine has had its turn
		for crash := range 3 * firstRound {
			time.Sleep(5 * time.Second)
			if s := f.service(); crash > firstRound && !s.IsDown() {
				f.Fatalf("before crash %d, the service is %+v", crash, s)
			}
			for _, h := range all {
				h.With(func() {
					h.Service.Restarts++
					h.Service.Invocation += "r"
				})
			}
		}
		time.Sleep(maxBackOff)
		if s := f.service(); s.IsDown() {
			f.Errorf("after the repair, the service is %+v", s)
		}
	})
}

func TestStandbyWithAFailedCleanupGetsNoPlannedHandover(t *testing.T) {
	inFleet(t, func(f *fleet) {
		all := f.candidates(2)
		must.Succeed(os.WriteFile(all[1].Holder.CleanupRecord(), []byte("a leftover"), 0o600))
		time.Sleep(2 * surveyInterval)
		s := f.service()
		if _, err := new(Move).Target(&s); err == nil || !strings.Contains(err.Error(), "a leftover") {
			f.Errorf("the move gets %v", err)
		}
		if status, end, _ := all[0].candidate.Withdraw(f.Context(), standby.ForReboot); end != nil || !strings.Contains(status.Needed, "a leftover") {
			f.Errorf("the drain gets %+v", status)
		}
	})
}
