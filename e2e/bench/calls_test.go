//go:build long

package main

import (
	"slices"
	"testing"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/experiment"
)

// TestEachCallIsMadeOnce checks what the comparison of memory rests on: both systems get the same calls.
func TestEachCallIsMadeOnce(t *testing.T) {
	made := make([]int, 100)
	err := experiment.Run(t.Context(), func(t *experiment.T) {
		clients := slices.Repeat([]func(int){func(i int) { made[i]++ }}, 7)
		runAtRate(t, &system{Cluster: new(cluster.Cluster)}, clients, len(made), 1e6)
	})
	if err != nil || slices.Min(made) != 1 || slices.Max(made) != 1 {
		t.Errorf("the calls were made so often: %v; error: %v", made, err)
	}
}
