//go:build long

// Package kubernetes tests deploy/kubernetes and deploy/compose.yaml.
//
// The manifests run on a real node of Kubernetes, with containerd. The test stands in only for the name server and the provisioner
// of volumes. For Compose, it also stands in for the container runtime.
//
// The whole program runs in namespaces of its own, which have no route out. It needs root, and what the stage kubernetes of
// .ci/run installs.
package kubernetes

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	// waitTimeout limits each wait.
	waitTimeout = 4 * time.Minute
	pollEvery   = 500 * time.Millisecond
)

func TestMain(m *testing.M) {
	if machines.Lacking() != nil {
		os.Exit(m.Run()) // each test says why it cannot run
	}
	os.Exit(machines.Isolated(m.Run))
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
