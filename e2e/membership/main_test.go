//go:build long

// Package membership tests how members and observers join, move and leave.
package membership

import (
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
