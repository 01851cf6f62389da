package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

// The trace has a line for each package whose initialization has returned, which that of the supervisor never does.
func TestSupervisorStartsBeforeTheHeavyPackages(t *testing.T) {
	trace := func(args ...string) string {
		cmd := exec.CommandContext(t.Context(), testenv.Program(t, "coordctl"))
		cmd.Args = args
		cmd.Env = append(os.Environ(), "GODEBUG=inittrace=1")
		out, _ := cmd.CombinedOutput() // without a socket, the supervisor exits with 1
		return string(out)
	}

	command, supervisor := trace("coordctl", "version"), trace("lock-supervisor", "no-socket")
	for _, heavy := range []string{"google.golang.org/grpc", "go.etcd.io/etcd/api/v3/etcdserverpb", "net/http"} {
		line := "init " + heavy + " @"
		if !strings.Contains(command, line) || strings.Contains(supervisor, line) {
			t.Errorf("a command must initialize %s, and the supervisor must not:\n%s", heavy, supervisor)
		}
	}
}
