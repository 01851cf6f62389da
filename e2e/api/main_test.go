//go:build long

// Package api tests the ways in which clients reach members: TLS, users, the JSON gateway, proxies and etcd's tools.
package api

import (
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
