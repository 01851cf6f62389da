//go:build long

package languages

import (
	"io"
	"net"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// testSecret runs the libraries with folders from coordctl.
func testSecret(t *testing.T, libraries []language) {
	c := harness.StartProtected(t, 1)
	for _, l := range libraries {
		testGrantAndDeletion(t, c, l)
	}
	testNewSecret(t, c, libraries)
}

// testGrantAndDeletion: the command that a refusal names permits the lock, and the lock ends with its user.
func testGrantAndDeletion(t *testing.T, c *harness.Protected, l language) {
	lock := task{Name: l.name, Credentials: c.NewCredentials(t, l.name, "--lock-prefix", "other/"), TTL: shortTTL}
	refusal := start(t, l, lock).expect(t, "RefusedError")
	_, grant, ok := strings.Cut(strings.TrimSuffix(refusal, "`"), "`coordctl ")
	if !ok {
		t.Fatalf("%s names no grant%s", l.name, refusal)
	}
	c.Coordctl(t, strings.Fields(grant)...)
	holder := start(t, l, lock)
	holder.holds(t)
	c.Coordctl(t, "user", "delete", l.name)
	holder.ask(t, "await stop", "stopped")
}

// testNewSecret: holders behind a load balancer leave their silent connections, and come back with a new CA and password.
func testNewSecret(t *testing.T, c *harness.Protected, libraries []language) {
	balancer := startBalancer(t, strings.TrimPrefix(c.Endpoints()[0], "https://"))
	folder := c.NewCredentials(t, "app", "--locks")
	var holders []*contender
	for _, l := range libraries {
		holder := start(t, l, task{Name: "app/" + l.name, Credentials: folder, Endpoints: balancer})
		holder.holds(t)
		holders = append(holders, holder)
	}
	c.Coordctl(t, "credentials", "renew", "app")
	c.Members[0].Kill()
	replace(t, filepath.Dir(c.SecretFile), filepath.Base(c.SecretFile), secret.New())
	harness.StartReady(t, c.Members[0])
	replace(t, folder, "ca.pem", c.Coordctl(t, "secret", "ca", c.SecretFile))
	for _, holder := range holders {
		holder.send("return")
	}
	for i, holder := range holders {
		holder.expect(t, "returned null")
		start(t, libraries[i], task{Name: "app/" + holder.language, Credentials: folder, WaitMs: new(0)}).holds(t)
	}
}

// startBalancer forwards TCP from an address that no certificate names, and returns that address. If the member ends a
// connection, the client hears nothing.
func startBalancer(t *testing.T, member string) string {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.77:0")
	testenv.Must(t, err)
	t.Cleanup(func() { listener.Close() })
	forward := func(client net.Conn) {
		defer client.Close()
		server, err := new(net.Dialer).DialContext(t.Context(), "tcp", member)
		if err != nil {
			return
		}
		defer server.Close()
		go func() { _, _ = io.Copy(client, server) }()
		_, _ = io.Copy(server, client)
		_, _ = io.Copy(io.Discard, client)
	}
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go forward(client)
		}
	}()
	return listener.Addr().String()
}
