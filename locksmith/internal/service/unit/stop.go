package unit

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// deadlockTime is how long only holders must have jobs that run, until a stop counts as waiting for them.
const deadlockTime = 500 * time.Millisecond

// BeginStop takes the permit away, and queues the stop of the set in systemd's order.
func (u *Unit) BeginStop(ctx context.Context) error {
	if err := u.Remove(PermitFile); err != nil {
		return err
	}
	s, err := u.ReadSet(ctx)
	if err != nil || s.IsDown() { // a needless stop would also stop the shared parts
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	if err := u.Systemd.Stop(ctx, u.Name); err != nil { // one transaction, which includes all that is PartOf= the service
		return err
	}
	for _, part := range s.Parts {
		if unitname.IsSocket(part.ID) {
			_ = u.Systemd.Stop(ctx, part.ID) // a socket that stays active makes the stop fail
		}
	}
	return nil
}

// Stop gives each unit its own time to stop, and then kills what is left in the cgroups. It fails if a unit stays active, or if
// ctx ends first. It records a stop command that has failed: see [Unit.FailedCleanup].
func (u *Unit) Stop(ctx context.Context) error {
	if u.stopOnce(ctx, u.killLeftovers) == nil {
		return nil
	}
	return u.stopOnce(ctx, u.killLeftovers) // the processes that were left may have kept a mount busy
}

// stopAndSpare is Stop without the kill. It also keeps the guard from killing what is left.
func (u *Unit) stopAndSpare(ctx context.Context) error {
	if err := u.stopOnce(ctx, func(context.Context, *Set) bool { return true }); err != nil {
		return err
	}
	return os.WriteFile(u.Path(FinishedFile), nil, 0o600)
}

// stopOnce stops the set, and then calls cleanUp until that is done.
func (u *Unit) stopOnce(ctx context.Context, cleanUp func(context.Context, *Set) (isDone bool)) error {
	var s *Set
	isQueued := func() bool { return u.BeginStop(ctx) == nil }
	progressed := time.Now()
	hasSettled := func() bool {
		var err error
		s, err = u.ReadSet(ctx)
		switch {
		case err != nil:
		case !s.isBusy():
			return cleanUp(ctx, s)
		case !u.WaitsForHolders(ctx):
			progressed = time.Now()
			if u.IsShuttingDown(ctx) { // a mount would wait for all services, although umount itself refuses while one uses it
				u.stopUnordered(ctx, slices.DeleteFunc(s.nextToStop(), func(c *systemd.Unit) bool { return !unitname.IsMount(c.ID) || !u.IsGated(c) }))
			}
		case time.Since(progressed) >= deadlockTime:
			u.stopUnordered(ctx, s.nextToStop())
		}
		return false
	}
	if !Poll(ctx, isQueued) || !Poll(ctx, hasSettled) {
		return context.Cause(ctx)
	}
	if err := errors.Join(u.RecordFailedCommands(ctx, s), u.RecordUnmanaged(ctx, s)); err != nil {
		return err
	}
	for _, c := range s.Owned() {
		if !c.IsDown() {
			return NotStoppedError(c)
		}
	}
	return nil
}

// WaitsForHolders reports whether systemd waits for nothing but holders. At a shutdown, it stops mounts and early services only
// after the holders, which wait for just those stops.
func (u *Unit) WaitsForHolders(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	running, err := u.Systemd.RunningJobs(ctx)
	return err == nil && len(running) > 0 && !slices.ContainsFunc(running, func(unit string) bool {
		template, _, _ := strings.Cut(unit, "@")
		return template != LeaderTemplate && template != TimerTemplate
	})
}

// NotStoppedError describes a unit that has outlasted its stop.
func NotStoppedError(c *systemd.Unit) error {
	return fmt.Errorf("%s is still %s", c.ID, c.Activity)
}

// killLeftovers kills the processes of the units that are down, and reports whether there were none.
func (u *Unit) killLeftovers(ctx context.Context, s *Set) (isEmpty bool) {
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	isEmpty = true
	for _, c := range s.Owned() {
		if !c.IsDown() {
			continue
		}
		if left, err := u.ProcessesOf(ctx, c.ID); err != nil || len(left) > 0 {
			_ = u.Systemd.Kill(ctx, c.ID) // the next call shows whether that has worked
			isEmpty = false
		}
	}
	return isEmpty
}
