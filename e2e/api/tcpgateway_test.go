//go:build long

package api

import (
	"strings"
	"syscall"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestTCPGateway checks that a client of the gateway keeps working while one of three members is down.
func TestTCPGateway(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3)
	address := harness.FreeAddress(t)
	scheme, _, _ := strings.Cut(c.Endpoints()[0], "://")
	args := []string{"gateway", "start", "--listen-addr", address}
	for _, endpoint := range c.Endpoints() {
		args = append(args, "--endpoints", endpoint)
	}
	gateway := harness.Command(t, harness.Coordd, args...)
	harness.Background(t, gateway)
	client := harness.NewClient(t, scheme+"://"+address)
	harness.Put(t, client, "k", "v")
	for _, m := range c.Members {
		m.Kill()
		harness.WantKeys(t, client, "k", 1)
		harness.StartReady(t, m)
	}
	testenv.Must(t, gateway.Process.Signal(syscall.SIGTERM))
	if err := gateway.Wait(); err != nil {
		t.Errorf("after SIGTERM, the gateway ends with %v", err)
	}
}
