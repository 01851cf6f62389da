package e2e

import (
	"strings"
	"syscall"
	"testing"
)

// TestTCPGateway checks that a client of the gateway keeps working while one of three members is down.
func TestTCPGateway(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	address := freeAddress(t)
	scheme, _, _ := strings.Cut(c.Endpoints()[0], "://")
	args := []string{"gateway", "start", "--listen-addr", address}
	for _, endpoint := range c.Endpoints() {
		args = append(args, "--endpoints", endpoint)
	}
	gateway := command(t, coordd, args...)
	background(t, gateway)
	client := newClient(t, scheme+"://"+address)
	put(t, client, "k", "v")
	for _, m := range c.Members {
		m.Kill()
		wantKeys(t, client, "k", 1)
		startReady(t, m)
	}
	must(t, gateway.Process.Signal(syscall.SIGTERM))
	if err := gateway.Wait(); err != nil {
		t.Errorf("after SIGTERM, the gateway ends with %v", err)
	}
}
