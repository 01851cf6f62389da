// Package testenv has what tests of all packages share. It skips those that the machine cannot run, and says so. No other
// package of this module calls [testing.T.Skip].
//
// With CI=true in the environment a test fails instead, because CI must run every test. If TEST_SKIP_LOG names a
// file, each skipped test appends a line to it: make test prints that file at its end.
//
// This package is not meant for users. It is importable because several parts of coordd share it, and it keeps its API.
package testenv

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// Skip skips the test and records the reason. With CI=true it fails the test.
func Skip(t testing.TB, format string, args ...any) {
	t.Helper()
	reason := fmt.Sprintf(format, args...)
	if os.Getenv("CI") == "true" {
		t.Fatalf("with CI=true no test may be skipped: %s", reason)
	}
	if file := os.Getenv("TEST_SKIP_LOG"); file != "" {
		if err := record(file, t.Name(), reason); err != nil {
			t.Fatalf("record that the test is skipped (%s): %v", reason, err)
		}
	}
	t.Skip(reason)
}

// Need calls [Skip] if missing is not nil. The error says what the machine lacks.
func Need(t testing.TB, missing error) {
	t.Helper()
	if missing != nil {
		Skip(t, "%v", missing)
	}
}

// NeedProgram returns the path of a program in PATH. It calls [Skip] if there is none.
func NeedProgram(t testing.TB, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		Skip(t, "%s is not installed", name)
	}
	return path
}

// NeedRoot calls [Skip] unless the test runs as root.
func NeedRoot(t testing.TB) {
	t.Helper()
	if os.Geteuid() != 0 {
		Skip(t, "needs root")
	}
}

// record appends the package's directory, the test and the first line of the reason. That is one write, so the lines of
// packages that run at the same time do not mix.
func record(file, test, reason string) error {
	dir, err := os.Getwd()
	if err != nil {
		return err
	}
	log, err := os.OpenFile(file, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	reason, _, _ = strings.Cut(reason, "\n")
	_, err = fmt.Fprintf(log, "%s %s: %s\n", dir, test, reason)
	return errors.Join(err, log.Close())
}

// Must ends the test if err is not nil.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
