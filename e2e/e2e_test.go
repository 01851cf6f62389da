// Package e2e tests coordd as users run it: real processes, sockets, disks and faults, and the official client. Each
// checker has a test in which it must complain.
package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/coordd/coordd/cmd/local/ports"
	"github.com/coordd/coordd/e2e/cluster"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// TestMain lets the commands and HTTP clients of all tests reach members as those of operators do.
func TestMain(m *testing.M) {
	os.Exit(func() int {
		dir, err := os.MkdirTemp("", "e2e-")
		if err != nil {
			panic(err)
		}
		defer os.RemoveAll(dir)
		if err := cluster.Equip(dir); err != nil {
			panic(err)
		}
		return m.Run()
	}())
}

// program returns the path of an executable that the Makefile has built.
func program(t testing.TB, path string) string {
	t.Helper()
	abs, err := filepath.Abs(filepath.Join("..", path))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(abs); err != nil {
		t.Fatalf("%v: run 'make build peers released' first", err)
	}
	return abs
}

// startCluster runs a cluster of coordd processes until the test ends. If the test fails, it prints their logs.
func startCluster(t testing.TB, size int, flags ...string) *cluster.Cluster {
	t.Helper()
	return startSpec(t, cluster.Spec{Size: size, Flags: flags})
}

// startSpec is like startCluster, with further settings. Empty fields of spec get defaults.
func startSpec(t testing.TB, spec cluster.Spec) *cluster.Cluster {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if spec.Program == "" {
		spec.Program = program(t, "bin/coordd")
	}
	spec.Dir = t.TempDir()
	spec.Flags = append([]string{"--chain-check-time", "500ms"}, spec.Flags...)
	c, err := cluster.Start(ctx, spec)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		c.Kill()
		if !t.Failed() {
			return
		}
		for _, m := range c.Members {
			log, err := os.ReadFile(m.LogFile)
			t.Logf("log of %s (%v):\n%s", m.Name, err, tail(log, 4096))
		}
	})
	return c
}

// freeAddress returns a free address of loopback, reserved for this process.
func freeAddress(t testing.TB) string {
	t.Helper()
	taken, err := ports.Take(1)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("127.0.0.1:%d", taken[0])
}

func tail(b []byte, n int) []byte { return b[max(0, len(b)-n):] }

// newClient connects the official client to endpoints until the test ends.
func newClient(t testing.TB, endpoints ...string) *clientv3.Client {
	t.Helper()
	return connect(t, cluster.Config(endpoints...))
}

// login is newClient for another user. Without a name, the client does not log in.
func login(t testing.TB, name, password string, endpoints ...string) *clientv3.Client {
	t.Helper()
	config := cluster.Config(endpoints...)
	config.Username, config.Password = name, password
	return connect(t, config)
}

func connect(t testing.TB, config clientv3.Config) *clientv3.Client {
	t.Helper()
	c, err := clientv3.New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// within returns a context for one step of a test.
func within(t testing.TB, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}
