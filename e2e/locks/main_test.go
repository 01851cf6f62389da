//go:build long

// Package locks tests locks, elections, leases and FleetLock, as clients in any language use them.
package locks

import (
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
