// Package hosttest has what the tests of host and of its parts share: fake programs, files and locks.
package hosttest

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/godbus/dbus/v5"

	"github.com/coordd/coordd/locksmith/internal/host/bus/bustest"
	"github.com/coordd/coordd/locksmith/internal/reason"
)

// FakePrograms replaces programs with scripts. e2e/machines runs the real dnf and kubectl.
func FakePrograms(t *testing.T, scripts map[string]string) {
	t.Helper()
	dir := t.TempDir()
	for name, script := range scripts {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
}

// Shell returns the command that runs a script.
func Shell(script string) []string { return []string{"/bin/sh", "-c", script} }

// Write creates a file, and its directory.
func Write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

// Texts returns each reason as operators see it.
func Texts(reasons reason.List) (texts []string) {
	for _, r := range reasons {
		texts = append(texts, r.String())
	}
	return texts
}

// Expect checks the texts of reasons.
func Expect(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("the reasons are %q, want %q", got, want)
	}
}

// StartSystemd starts a bus with a fake systemd that only tells when it has started, in µs of the monotonic clock.
func StartSystemd(t *testing.T, startedMicros uint64) {
	bustest.Start(t).Serve("org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.DBus.Properties", booted(startedMicros))
}

// booted is the start time of a fake systemd, in µs of the monotonic clock.
type booted uint64

func (b booted) Get(_, _ string) (dbus.Variant, *dbus.Error) {
	return dbus.MakeVariant(uint64(b)), nil
}
