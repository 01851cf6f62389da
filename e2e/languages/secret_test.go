//go:build long

package languages

import (
	"path/filepath"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
)

// testSecret: a folder from coordctl works, and its lock ends with its user.
func testSecret(t *testing.T, libraries []language) {
	c := harness.StartProtected(t, 1)
	for _, l := range libraries {
		folder := c.NewCredentials(t, l.name, "--locks")
		holder := start(t, l, task{Name: l.name, Credentials: folder, TTL: shortTTL})
		holder.holds(t)
		c.Coordctl(t, "user", "delete", filepath.Base(folder))
		holder.ask(t, "await stop", "stopped")
	}
}
