package unit

import (
	"context"
	"errors"
	"os"
	"strconv"
	"time"

	"github.com/coordd/coordd/locksmith/internal/systemd"
)

const (
	// After the kill, units stop in systemd's order for as long as the lease allows, within these bounds.
	minOrderedTime, maxOrderedTime = 500 * time.Millisecond, time.Minute
	// overtime is how much longer a cleanup may take until it counts as failed.
	overtime = 5 * time.Second
	// stopInterval is the pause between two tries to stop a unit, such as a mount that is busy.
	stopInterval = 500 * time.Millisecond
)

// Fence kills the workload of the set, keeps it from starting, and waits for its cleanup. A cleanup is never killed, because it may
// be what removes an address or a container. One that fails or is late gets a record: see [Unit.FailedCleanup].
//
// Fence returns when the workload has no process, or when ctx ends. The holder and the guard may run it at the same time.
func (u *Unit) Fence(ctx context.Context) error {
	nextStop := time.Now().Add(u.orderedTime())
	deadline := nextStop.Add(overtime)
	if err := u.Kill(ctx); err != nil {
		return err
	}
	var s *Set
	var isStopping, wasUp bool
	isOver := Poll(ctx, func() bool {
		isStopping = isStopping || u.BeginStop(ctx) == nil
		var err error
		if s, err = u.ReadSet(ctx); err != nil {
			return false
		}
		wasUp = wasUp || !s.hasStopped()
		if time.Now().After(nextStop) {
			u.stopUnordered(ctx, s.Owned())
			nextStop = time.Now().Add(stopInterval)
		}
		workload, err := u.killWorkload(ctx, s)
		return err == nil && len(workload) == 0 && ((isStopping && s.hasStopped()) || time.Now().After(deadline))
	})
	if !isOver {
		return ctx.Err()
	}
	err := u.RecordFailedCommands(ctx, s)
	for _, c := range s.Owned() {
		if !c.HasStopped() {
			err = errors.Join(err, u.RecordFailedCleanup(NotStoppedError(c)))
		}
	}
	if err == nil && wasUp {
		u.ResetFailed(ctx, s.Owned()...) // they have done nothing wrong
	}
	return err
}

// Kill takes the permit away, and returns when each process of the workload has been sent SIGKILL. It fails if ctx ends first.
func (u *Unit) Kill(ctx context.Context) error {
	killed := map[uint32]bool{}
	isDone := func() bool {
		_ = u.Remove(PermitFile) // BeginStop tries again
		s, err := u.ReadSet(ctx)
		if err != nil {
			return false
		}
		known := len(killed)
		workload, err := u.killWorkload(ctx, s)
		for _, pid := range workload {
			killed[pid] = true
		}
		return err == nil && len(killed) == known // a process may have forked before its signal
	}
	if !Poll(ctx, isDone) {
		return ctx.Err()
	}
	return nil
}

// killWorkload kills all processes of the set but those of a cleanup, and returns them. A kill of the whole cgroup would race with
// ExecStopPost=, which systemd starts there as soon as the main process has ended.
func (u *Unit) killWorkload(ctx context.Context, s *Set) (workload []uint32, _ error) {
	for _, c := range s.Owned() {
		processes, err := u.ProcessesOf(ctx, c.ID)
		if err != nil {
			return nil, err
		}
		if len(processes) == 0 {
			continue
		}
		state, err := u.ReadOf(ctx, c.ID) // after the list, so that it knows each command in the list that still runs
		if err != nil {
			return nil, err
		}
		isCleaningUp := state.RunsExecStopPost() || (state.RunsExecStop() && state.IsStateOnly)
		for _, p := range processes {
			if isCleaningUp && u.Systemd.IsDescendant(p.PID, state.ControlPID) {
				continue
			}
			workload = append(workload, p.PID)
			if u.Systemd.KillProcess(p.PID) == nil {
				continue
			}
			if err := u.Systemd.Kill(ctx, c.ID); err != nil { // systemd may signal what this process may not
				return nil, err
			}
		}
	}
	return workload, nil
}

// stopUnordered lets the units stop without waiting for any other unit.
func (u *Unit) stopUnordered(ctx context.Context, units []*systemd.Unit) {
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	for _, c := range units {
		if !c.IsDown() {
			_ = u.Systemd.StopUnordered(ctx, c.ID) // the caller tries again
		}
	}
}

// orderedTime is longer than the minimum if the holder has died while its lease was young.
func (u *Unit) orderedTime() time.Duration {
	text, _ := os.ReadFile(u.Path(expiryFile))
	expiry, _ := strconv.ParseInt(string(text), 10, 64) // 0 without the file; less than it was if the holder died while it wrote
	return min(max(time.Duration(expiry)-KillMargin-u.Systemd.Uptime(), minOrderedTime), maxOrderedTime)
}
