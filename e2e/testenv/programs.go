//go:build unix && !aix && !solaris

package testenv

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
)

// The programs of make peers, for [NeedBuilt].
const (
	Etcd    = "e2e/peers/bin/etcd"
	Etcdctl = "e2e/peers/bin/etcdctl"
	Etcdutl = "e2e/peers/bin/etcdutl"
)

// NeedBuilt returns the absolute path of a file that make builds for tests, such as [Etcd]. The path begins at [Root].
// NeedBuilt calls [Skip] if the file is missing, and with -short.
func NeedBuilt(t testing.TB, path string) string {
	t.Helper()
	skipIfShort(t, "needs "+filepath.Base(path))
	file := filepath.Join(Root(t), path)
	if _, err := os.Stat(file); err != nil {
		Skip(t, "%s is missing; run 'make test-programs'", path)
	}
	return file
}

// Program returns the absolute path of coordd, coordctl, locksmithd or locksmithctl in [Bin].
func Program(t testing.TB, name string) string {
	t.Helper()
	return filepath.Join(Bin(t), name)
}

// Bin returns the directory with the four programs. That is TEST_BIN, if the variable is set. Otherwise the first call
// builds the programs from the present source, which can take minutes: call it before you start a timeout.
func Bin(t testing.TB) string {
	t.Helper()
	if dir := os.Getenv("TEST_BIN"); dir != "" {
		// Go's cache of test results notes each variable that a test reads. make test sets this one to a checksum of the programs.
		_ = os.Getenv("TEST_BIN_SUM")
		return dir
	}
	dir, err := buildOnce()
	Must(t, err)
	return dir
}

var buildOnce = sync.OnceValues(build)

// build brings the programs in bin/test up to date. Packages that are tested at the same time take turns.
func build() (dir string, err error) {
	root, err := findRoot()
	if err != nil {
		return "", err
	}
	dir = filepath.Join(root, "bin", "test")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	lock, err := os.Open(dir)
	if err != nil {
		return "", err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", fmt.Errorf("lock %s: %w", dir, err)
	}
	// Without the profile, the programs share their compiled packages with the tests.
	cmd := exec.Command("go", "build", "-pgo=off", "-buildvcs=false", "-ldflags=-s -w", "-o", dir, "./cmd/...")
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the programs: %w\n%s", err, out)
	}
	return dir, nil
}

// Root returns the top directory of the source tree.
func Root(t testing.TB) string {
	t.Helper()
	root, err := findRoot()
	Must(t, err)
	return root
}

// findRoot does not look for go.mod, because some tests are modules of their own.
func findRoot() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "e2e", "testenv")); err == nil {
			return dir, nil
		}
	}
	return "", errors.New("the test does not run in the source tree of coordd")
}

// RunOthers runs the other tests of the package in a new process with these flags, except those that match the pattern skip.
func RunOthers(t *testing.T, skip string, flags ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Args[0], flags...)
	cmd.Args = append(cmd.Args, "-test.skip=^"+t.Name()+"$|"+skip, "-test.timeout="+flag.Lookup("test.timeout").Value.String())
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	if err := cmd.Run(); err != nil {
		t.Errorf("the tests with %v: %v", flags, err)
	}
}
