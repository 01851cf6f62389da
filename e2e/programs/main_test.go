//go:build long

// Package programs follows docs/guides/programs.md with the real programs. It takes their configurations and its commands from the
// manual as they are printed, and HAProxy's from deploy/examples. For their addresses and paths, it has a network and an /etc of its own.
package programs

import (
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/doccode"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/isolate"
	"github.com/coordd/coordd/recipes/retry"
)

func TestMain(m *testing.M) {
	if os.Geteuid() != 0 {
		os.Exit(m.Run()) // the test says that it needs root
	}
	namespaces := &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWPID | syscall.CLONE_NEWNET}
	os.Exit(isolate.Run(func() (int, error) { return isolate.Enter(namespaces) }, func() (int, error) { return m.Run(), nil }))
}

// example returns the block of code in docs/guides/programs.md that begins so.
func example(t *testing.T, beginning string) string {
	t.Helper()
	return doccode.Find(t, "programs", beginning)
}

// await waits until condition returns nil.
func await(t *testing.T, what string, condition func() error) {
	t.Helper()
	var err error
	if !retry.Until(harness.Context(t), 500*time.Millisecond, func() bool { err = condition(); return err == nil }) {
		t.Fatalf("waiting until %s: %v", what, err)
	}
}
