package service

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// deadlockTime is how long only holders must have jobs that run, until a stop counts as waiting for them.
const deadlockTime = 500 * time.Millisecond

// beginStop takes the permit away, and queues the stop of the set in systemd's order.
func (u *Unit) beginStop(ctx context.Context) error {
	if err := u.remove(permitFile); err != nil {
		return err
	}
	s, err := u.readSet(ctx)
	if err != nil || s.isDown() { // a needless stop would also stop the shared parts
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if err := u.Systemd.Stop(ctx, u.Name); err != nil { // one transaction, which includes all that is PartOf= the service
		return err
	}
	for _, part := range s.parts {
		if isSocket(part.ID) {
			_ = u.Systemd.Stop(ctx, part.ID) // a socket that stays active makes the stop fail
		}
	}
	return nil
}

// stop gives each unit its own time to stop, and then kills what is left in the cgroups. It fails if a unit stays active, or if
// ctx ends first. It records a stop command that has failed: see [Unit.failedCleanup].
func (u *Unit) stop(ctx context.Context) error {
	if u.stopOnce(ctx, u.killLeftovers) == nil {
		return nil
	}
	return u.stopOnce(ctx, u.killLeftovers) // the processes that were left may have kept a mount busy
}

// stopAndSpare is stop without the kill. It also keeps the guard from killing what is left.
func (u *Unit) stopAndSpare(ctx context.Context) error {
	if err := u.stopOnce(ctx, func(context.Context, *set) bool { return true }); err != nil {
		return err
	}
	return os.WriteFile(u.path(finishedFile), nil, 0o600)
}

// stopOnce stops the set, and then calls cleanUp until that is done.
func (u *Unit) stopOnce(ctx context.Context, cleanUp func(context.Context, *set) (isDone bool)) error {
	var s *set
	isQueued := func() bool { return u.beginStop(ctx) == nil }
	progressed := time.Now()
	hasSettled := func() bool {
		var err error
		s, err = u.readSet(ctx)
		switch {
		case err != nil:
		case !s.isBusy():
			return cleanUp(ctx, s)
		case !u.waitsForHolders(ctx):
			progressed = time.Now()
			if u.isShuttingDown(ctx) { // a mount would wait for all services, although umount itself refuses while one uses it
				u.stopUnordered(ctx, slices.DeleteFunc(s.nextToStop(), func(c *systemd.Unit) bool { return !isMount(c.ID) || !u.isGated(c) }))
			}
		case time.Since(progressed) >= deadlockTime:
			u.stopUnordered(ctx, s.nextToStop())
		}
		return false
	}
	if !poll(ctx, isQueued) || !poll(ctx, hasSettled) {
		return context.Cause(ctx)
	}
	if err := errors.Join(u.recordFailedCommands(ctx, s), u.recordUnmanaged(ctx, s)); err != nil {
		return err
	}
	for _, c := range s.owned() {
		if !c.IsDown() {
			return errNotStopped(c)
		}
	}
	return nil
}

// waitsForHolders reports whether systemd waits for nothing but holders. At a shutdown, it stops mounts and early services only
// after the holders, which wait for just those stops.
func (u *Unit) waitsForHolders(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	running, err := u.Systemd.RunningJobs(ctx)
	return err == nil && len(running) > 0 && !slices.ContainsFunc(running, func(unit string) bool {
		template, _, _ := strings.Cut(unit, "@")
		return template != leaderTemplate && template != timerTemplate
	})
}

func errNotStopped(c *systemd.Unit) error {
	return fmt.Errorf("%s is still %s", c.ID, c.Activity)
}

// killLeftovers kills the processes of the units that are down, and reports whether there were none.
func (u *Unit) killLeftovers(ctx context.Context, s *set) (isEmpty bool) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	isEmpty = true
	for _, c := range s.owned() {
		if !c.IsDown() {
			continue
		}
		if left, err := u.processesOf(ctx, c.ID); err != nil || len(left) > 0 {
			_ = u.Systemd.Kill(ctx, c.ID) // the next call shows whether that has worked
			isEmpty = false
		}
	}
	return isEmpty
}

// hasFailedStopCommand reports whether a unit may have left behind what it has set up. How a daemon ends does not matter, and a
// timeout of an init script's unit is that of its daemon.
func hasFailedStopCommand(c *systemd.Unit) bool {
	return c.HasFailed() && c.WasActive && c.IsStateOnly && (c.OneShot || !c.Result.IsTimeout())
}

// recordFailedCommands moves the failures of stop commands from systemd, which forgets them at the next start, into the record.
func (u *Unit) recordFailedCommands(ctx context.Context, s *set) error {
	for _, c := range s.owned() {
		if !hasFailedStopCommand(c) || u.isJob() {
			continue
		}
		failed := fmt.Errorf("a stop command of %s has failed (%s)", c.ID, c.Result)
		if err := u.recordFailedCleanup(failed); err != nil {
			return errors.Join(failed, err)
		}
		u.resetFailed(ctx, c)
	}
	return nil
}

// cleanupRecord is beside the directory of the unit, which ends with the holder. coordctl status names this path too.
func (u *Unit) cleanupRecord() string { return u.Dir.Of(u.Name) + ".cleanup-failed" }

// failedCleanup says what the service may have left on this machine, or "". The record lasts until a boot, or until an operator
// removes it. A later stop that succeeds proves nothing: it may only undo the later start, as with stacked mounts.
func (u *Unit) failedCleanup() string {
	text, _ := os.ReadFile(u.cleanupRecord()) // mostly, there is none
	return strings.ReplaceAll(strings.TrimSpace(string(text)), "\n", "; ")
}

func (u *Unit) recordFailedCleanup(why error) error {
	if u.isJob() || strings.Contains(u.failedCleanup(), why.Error()) {
		return nil
	}
	file, err := os.OpenFile(u.cleanupRecord(), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(file, why)
	return errors.Join(err, file.Close())
}

// checkClean fails while there is a record of a failed cleanup.
func (u *Unit) checkClean() error {
	if failed := u.failedCleanup(); failed != "" {
		return fmt.Errorf("%s. Remove what it has left on that machine, and then the file %s", failed, u.cleanupRecord())
	}
	return nil
}

// recordUnmanaged records the daemons of the set that somebody has started without systemd. No stop reaches them.
func (u *Unit) recordUnmanaged(ctx context.Context, s *set) (err error) {
	for _, c := range s.owned() {
		if pid := u.unmanagedProcess(ctx, c); pid != 0 {
			found := fmt.Errorf("the daemon of %s runs outside systemd, as process %d, so systemctl cannot stop it", c.ID, pid)
			err = errors.Join(err, u.recordFailedCleanup(found))
		}
	}
	return err
}

// unmanagedProcess returns the living process in the PID file of a unit that is down, or 0. It keeps a copy of that file, which
// systemd removes after the next start that fails.
func (u *Unit) unmanagedProcess(ctx context.Context, c *systemd.Unit) uint32 {
	if !strings.HasPrefix(c.PIDFile, "/run/") { // another file may be of an earlier boot
		return 0
	}
	copied := c.ID + ".pid"
	if pid := livingProcess(u.path(copied)); pid != 0 {
		return pid
	}
	_ = u.remove(copied) // the next call tries again
	pid := livingProcess(c.PIDFile)
	if pid == 0 || !c.IsDown() {
		return 0
	}
	if now, err := u.readOf(ctx, c.ID); err != nil || !now.IsDown() { // systemd has just started it
		return 0
	}
	_ = os.WriteFile(u.path(copied), fmt.Appendln(nil, pid), 0o600) // the next call tries again
	return pid
}

// livingProcess returns the process that a PID file names, or 0 if there is none.
func livingProcess(path string) (pid uint32) {
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // the daemon's user could make it a pipe
	if err != nil {
		return 0
	}
	defer file.Close()
	const maxBytes = 32
	if _, err := fmt.Fscan(io.NewSectionReader(file, 0, maxBytes), &pid); err != nil {
		return 0
	}
	if _, err := os.Stat(fmt.Sprintf("/proc/%d", pid)); err != nil {
		return 0
	}
	return pid
}
