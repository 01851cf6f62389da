//go:build long

// Package recovery tests that data survives kills and damage, and comes back from peers and backups.
package recovery

import (
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
