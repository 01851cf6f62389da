package e2e

import (
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/cmd/local/ports"
)

// TestTCPGateway checks that a client of the gateway keeps working while one of three members is down.
func TestTCPGateway(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	free, err := ports.Take(1)
	if err != nil {
		t.Fatal(err)
	}
	address := fmt.Sprintf("127.0.0.1:%d", free[0])
	scheme, _, _ := strings.Cut(c.Endpoints()[0], "://")
	args := []string{"gateway", "start", "--listen-addr", address}
	for _, endpoint := range c.Endpoints() {
		args = append(args, "--endpoints", endpoint)
	}
	gateway := exec.CommandContext(t.Context(), program(t, "bin/coordd"), args...)
	gateway.Stderr = t.Output()
	if err := gateway.Start(); err != nil {
		t.Fatal(err)
	}
	client := newClient(t, scheme+"://"+address)
	if _, err := client.Put(within(t, time.Minute), "k", "v"); err != nil {
		t.Fatal(err)
	}
	for _, m := range c.Members {
		m.Kill()
		if got, err := client.Get(within(t, time.Minute), "k"); err != nil || len(got.Kvs) != 1 {
			t.Fatalf("a read while %s is down: %v, %v", m.Name, got, err)
		}
		if err := m.Start(); err != nil {
			t.Fatal(err)
		}
		if err := m.AwaitReady(within(t, time.Minute)); err != nil {
			t.Fatal(err)
		}
	}
	if err := gateway.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := gateway.Wait(); err != nil {
		t.Errorf("after SIGTERM, the gateway ends with %v", err)
	}
}
