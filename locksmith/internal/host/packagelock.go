package host

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/line"
)

// The locks that dnf holds around the transaction of rpm, until it has written its history.
const (
	dnf4Lock = "var/lib/dnf/rpmdb_lock.pid"
	dnf5Lock = "run/dnf/rpmtransaction.lock"
)

var errTransaction = errors.New("a transaction is running")

// checkIdle returns an error while packages are being changed, and then forgets the last answer. needs-restarting does not
// wait for a transaction: in the sandbox it cannot take the machine's locks, and most versions do not try.
func (d *dnf) checkIdle(ctx context.Context) error {
	if d.rpmLock == "" {
		out, err := runRPM(ctx, "--eval", "%{_rpmlock_path}")
		if err != nil {
			return err
		}
		if !filepath.IsAbs(out) {
			return errors.New("rpm: unexpected path of its lock: " + line.Of(out, maxWhy))
		}
		d.rpmLock = strings.TrimSpace(out)
	}
	err := checkLocks(d.rpmLock, "/")
	if err != nil {
		d.since = time.Time{}
	}
	return err
}

// checkLocks returns errTransaction if rpm or dnf holds its lock. root replaces / in the paths of dnf, for tests.
func checkLocks(rpmLock, root string) error {
	isLocked, err := isWriteLocked(rpmLock)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if isLocked {
		return fmt.Errorf("%w: %s is locked", errTransaction, rpmLock)
	}
	// Only root may be able to read the locks of dnf. That of rpm covers all changes of packages.
	path := filepath.Join(root, dnf5Lock)
	if isLocked, _ := isWriteLocked(path); isLocked {
		return fmt.Errorf("%w: %s is locked", errTransaction, path)
	}
	if path := filepath.Join(root, dnf4Lock); namesProcess(path) {
		return fmt.Errorf("%w: %s is locked", errTransaction, path)
	}
	return nil
}

// heldPackageLock returns a lock that dpkg, rpm or one of their front ends holds, or "". root replaces /, for tests.
func heldPackageLock(root string) string {
	for _, name := range []string{
		"var/lib/dpkg/lock-frontend", "var/lib/dpkg/lock", "var/lib/rpm/.rpm.lock", "usr/lib/sysimage/rpm/.rpm.lock", dnf5Lock,
	} {
		path := filepath.Join(root, name)
		if isLocked, _ := isWriteLocked(path); isLocked { // a machine has only some, and only root may read them all
			return path
		}
	}
	return ""
}

// BusyPackageLock returns a lock that keeps a package manager from working now, or "". Besides the locks under which
// packages change, it checks the given ones, such as the lock of a download.
func BusyPackageLock(others []string) string {
	for _, path := range others {
		if isLocked, _ := isWriteLocked(path); isLocked { // a missing file is not locked
			return path
		}
	}
	if namesProcess("/" + dnf4Lock) {
		return "/" + dnf4Lock
	}
	return heldPackageLock("/")
}

// namesProcess reports whether a file contains the ID of a running process.
func namesProcess(path string) bool {
	text, err := os.ReadFile(path)
	if err != nil {
		return false
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		return false
	}
	_, err = os.Stat("/proc/" + strconv.Itoa(pid))
	return err == nil
}
