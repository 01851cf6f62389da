package unit

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"

	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// HasFailedStopCommand reports whether a unit may have left behind what it has set up. How a daemon ends does not matter, and a
// timeout of an init script's unit is that of its daemon.
func HasFailedStopCommand(c *systemd.Unit) bool {
	return c.HasFailed() && c.WasActive && c.IsStateOnly && (c.OneShot || !c.Result.IsTimeout())
}

// RecordFailedCommands moves the failures of stop commands from systemd, which forgets them at the next start, into the record.
func (u *Unit) RecordFailedCommands(ctx context.Context, s *Set) error {
	for _, c := range s.Owned() {
		if !HasFailedStopCommand(c) || u.isJob() {
			continue
		}
		failed := fmt.Errorf("a stop command of %s has failed (%s)", c.ID, c.Result)
		if err := u.RecordFailedCleanup(failed); err != nil {
			return errors.Join(failed, err)
		}
		u.ResetFailed(ctx, c)
	}
	return nil
}

// CleanupRecord is beside the directory of the unit, which ends with the holder. coordctl status names this path too.
func (u *Unit) CleanupRecord() string { return u.Dir.Of(u.Name) + ".cleanup-failed" }

// FailedCleanup says what the service may have left on this machine, or "". The record lasts until a boot, or until an operator
// removes it. A later stop that succeeds proves nothing: it may only undo the later start, as with stacked mounts.
func (u *Unit) FailedCleanup() string {
	text, _ := os.ReadFile(u.CleanupRecord()) // mostly, there is none
	return strings.ReplaceAll(strings.TrimSpace(string(text)), "\n", "; ")
}

// RecordFailedCleanup adds a line to the record: see [Unit.FailedCleanup]. A job has no record.
func (u *Unit) RecordFailedCleanup(why error) error {
	if u.isJob() || strings.Contains(u.FailedCleanup(), why.Error()) {
		return nil
	}
	file, err := os.OpenFile(u.CleanupRecord(), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(file, why)
	return errors.Join(err, file.Close())
}

// CheckClean fails while there is a record of a failed cleanup.
func (u *Unit) CheckClean() error {
	if failed := u.FailedCleanup(); failed != "" {
		return fmt.Errorf("%s. Remove what it has left on that machine, and then the file %s", failed, u.CleanupRecord())
	}
	return nil
}

// RecordUnmanaged records the daemons of the set that somebody has started without systemd. No stop reaches them.
func (u *Unit) RecordUnmanaged(ctx context.Context, s *Set) (err error) {
	for _, c := range s.Owned() {
		if pid := u.unmanagedProcess(ctx, c); pid != 0 {
			found := fmt.Errorf("the daemon of %s runs outside systemd, as process %d, so systemctl cannot stop it", c.ID, pid)
			err = errors.Join(err, u.RecordFailedCleanup(found))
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
	if pid := livingProcess(u.Path(copied)); pid != 0 {
		return pid
	}
	_ = u.Remove(copied) // the next call tries again
	pid := livingProcess(c.PIDFile)
	if pid == 0 || !c.IsDown() {
		return 0
	}
	if now, err := u.ReadOf(ctx, c.ID); err != nil || !now.IsDown() { // systemd has just started it
		return 0
	}
	_ = os.WriteFile(u.Path(copied), fmt.Appendln(nil, pid), 0o600) // the next call tries again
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
