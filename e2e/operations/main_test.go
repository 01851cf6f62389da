//go:build long

// Package operations tests what operators rely on: maintenance, metrics, alerts, signals, systemd, packages and the manual.
package operations

import (
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
