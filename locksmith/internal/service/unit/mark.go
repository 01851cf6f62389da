package unit

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/coordd/coordd/recipes/input"
)

func (u *Unit) markPath() string { return filepath.Join(u.MarkDir, u.Name) }

// IsMarked reports whether the gate of the service outlasts lock-leader@.
func (u *Unit) IsMarked() bool {
	_, err := os.Stat(u.markPath())
	return err == nil
}

// Mark makes the generator gate the set until [Unit.Ungate], also in later boots. It returns when the mark is on the disk.
func (u *Unit) Mark() error {
	if u.IsMarked() { // /etc may be read-only by now
		return nil
	}

	if err := os.MkdirAll(u.MarkDir, 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(u.markPath(), nil, 0o644); err != nil {
		return err
	}
	return syncPaths(u.markPath(), u.MarkDir, filepath.Dir(u.MarkDir))
}

func syncPaths(paths ...string) error {
	for _, path := range paths {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		if err := errors.Join(f.Sync(), f.Close()); err != nil {
			return err
		}
	}
	return nil
}

// UngateCommand returns what an operator types for [Unit.Ungate].
func (u *Unit) UngateCommand() string {
	return "locksmithctl service ungate " + input.ShellWord(u.Short())
}

// Ungate removes the mark, and with it the gate. It refuses while lock-leader@ is enabled or runs. A missing mark is no error,
// so a call that has failed halfway can be repeated. isStillGated says that the service needs a permit for another reason.
func (u *Unit) Ungate(ctx context.Context) (isStillGated bool, _ error) {
	if err := u.checkHasLeft(ctx); err != nil {
		return false, err
	}

	removeErr := os.Remove(u.markPath())
	hadMark := !errors.Is(removeErr, fs.ErrNotExist)
	if hadMark && removeErr != nil {
		return false, removeErr
	}
	if hadMark {
		if err := syncPaths(u.MarkDir); err != nil {
			return false, err
		}
	}

	reloading, cancel := context.WithTimeout(ctx, ReloadTimeout)
	defer cancel()
	if err := u.Systemd.Reload(reloading); err != nil {
		return false, fmt.Errorf("the gate stays until you run 'systemctl daemon-reload': %w", err)
	}

	s, err := u.Read(ctx)
	if err != nil {
		return false, fmt.Errorf("status of %s: %w", u.Name, err)
	}
	if !hadMark && s.Load.IsNotFound() {
		return false, fmt.Errorf("this machine has no %s; see the names in %s", u.Name, u.MarkDir)
	}
	return slices.ContainsFunc(s.Needs, func(path string) bool { return strings.HasPrefix(path, u.Dir.Of("")+"/") }), nil
}

// checkHasLeft returns an error unless this machine takes no part in the election, now and after the next boot.
func (u *Unit) checkHasLeft(ctx context.Context) error {
	holder, err := u.ReadOf(ctx, LeaderTemplate+"@"+u.Name)
	if err != nil {
		return fmt.Errorf("status of %s@%s: %w", LeaderTemplate, u.Name, err)
	}
	if holder.IsDown() && isDisabled(&holder) {
		return nil
	}

	name := input.ShellWord(LeaderTemplate + "@" + u.Short())
	leave := "systemctl disable --now " + name
	if holder.Load.IsMasked() {
		leave = "systemctl unmask " + name + " && " + leave
	}
	return fmt.Errorf("this machine is still in the election for %s. To leave it, run: %s", u.Name, leave)
}
