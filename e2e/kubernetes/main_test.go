// Package kubernetes tests deploy/kubernetes and deploy/compose.yaml.
//
// The API server, the controllers and kubectl are the real ones. The test stands in for the rest: the scheduler, the kubelet,
// DNS and the container runtime. It runs the commands, variables, volumes and probes that the manifests have, in network
// namespaces. It needs root, and the programs that .ci/run installs in bin/kubernetes.
package kubernetes

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	// waitTimeout limits each wait.
	waitTimeout = 4 * time.Minute
	pollEvery   = 500 * time.Millisecond
)

// tool returns the path of a program in bin/kubernetes, or else in PATH.
func tool(t *testing.T, name string) string {
	t.Helper()
	path, err := filepath.Abs("../../bin/kubernetes/bin/" + name)
	harness.Must(t, err)
	if _, err = os.Stat(path); err != nil {
		path, err = exec.LookPath(name)
	}
	testenv.Need(t, err)
	return path
}

// await waits until condition returns nil. It gives up if the test has failed.
func await(t *testing.T, what string, condition func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	for err := condition(); err != nil; err = condition() {
		if !retry.Sleep(ctx, pollEvery) || t.Failed() {
			t.Fatalf("waiting until %s: %v", what, err)
		}
	}
}
