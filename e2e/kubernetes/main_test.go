//go:build long

// Package kubernetes tests deploy/kubernetes and deploy/compose.yaml.
//
// The API server, the controllers and kubectl are the real ones. The test stands in for the rest: the scheduler, the kubelet,
// DNS and the container runtime. It runs the commands, variables, volumes and probes that the manifests have, in network
// namespaces. It needs root, and the programs that .ci/run installs in bin/kubernetes.
package kubernetes

import (
	"context"
	"testing"
	"time"

	"github.com/coordd/coordd/recipes/retry"
)

const (
	// waitTimeout limits each wait.
	waitTimeout = 4 * time.Minute
	pollEvery   = 500 * time.Millisecond
)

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
