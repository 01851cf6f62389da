package filelock

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// The locks that dnf holds around the transaction of rpm, until it has written its history.
const (
	dnf4Lock = "var/lib/dnf/rpmdb_lock.pid"
	dnf5Lock = "run/dnf/rpmtransaction.lock"
)

// ErrTransaction says that rpm or dnf is changing packages.
var ErrTransaction = errors.New("a transaction is running")

// CheckTransaction returns ErrTransaction if rpm or dnf holds its lock. root replaces / in the paths of dnf, for tests.
func CheckTransaction(rpmLock, root string) error {
	isLocked, err := isWriteLocked(rpmLock)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if isLocked {
		return fmt.Errorf("%w: %s is locked", ErrTransaction, rpmLock)
	}
	// Only root may be able to read the locks of dnf. That of rpm covers all changes of packages.
	path := filepath.Join(root, dnf5Lock)
	if isLocked, _ := isWriteLocked(path); isLocked {
		return fmt.Errorf("%w: %s is locked", ErrTransaction, path)
	}
	if path := filepath.Join(root, dnf4Lock); namesProcess(path) {
		return fmt.Errorf("%w: %s is locked", ErrTransaction, path)
	}
	return nil
}

// HeldPackageLock returns a lock that dpkg, rpm or one of their front ends holds, or "". root replaces /, for tests.
func HeldPackageLock(root string) string {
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
	return HeldPackageLock("/")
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
