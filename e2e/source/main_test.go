//go:build !race

// Package source tests the rules of the source tree that no linter knows, such as that kvcore reads no clock.
// The layers are in .golangci.yml. These tests only read files, so the race detector would only slow them down.
package source

import (
	"log"
	"os"
	"testing"
)

// TestMain runs the tests in the root of the repository, so that all their paths begin there.
func TestMain(m *testing.M) {
	if err := os.Chdir("../.."); err != nil {
		log.Fatal(err)
	}
	m.Run()
}
