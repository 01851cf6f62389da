//go:build long

package languages

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
)

// testReuse checks what the keys that released holds leave on a session mean for the next holds of that client.
func testReuse(t *testing.T, py, node language) {
	c := harness.StartProtected(t, 1)
	workers := workerCommands(t, py, node)
	for name, test := range map[string]func(*testing.T, reuse){
		"limit":          testEarlierNamesAtTheirLimit,
		"revoked before": testEarlierNameRevokedBeforeAHold,
		"revoked during": testEarlierNameRevokedDuringAHold,
	} {
		for language, program := range map[string]string{py.name: inPython, node.name: inNode} {
			t.Run(language+"/"+name, func(t *testing.T) {
				user := language + "-" + strings.ReplaceAll(name, " ", "-")
				r := reuse{store: c, worker: startProcess(t, workers[program]...), user: user, earlier: "earlier-" + user}
				r.credentials = c.NewCredentials(t, user, "--lock-prefix", user+"/")
				c.Coordctl(t, "role", "add", r.earlier)
				c.Coordctl(t, "role", "grant-permission", r.earlier, "--prefix", "readwrite", r.earlierKeys())
				c.Coordctl(t, "user", "grant-role", user, r.earlier)
				test(t, r)
			})
		}
	}
}

func testEarlierNamesAtTheirLimit(t *testing.T, r reuse) {
	r.store.Coordctl(t, "limit", r.earlierKeys(), "--keys", "5")
	for i := range 20 {
		r.lock(t, fmt.Sprint(r.earlier, i))
		r.lock(t, r.user+"/next")
	}
}

func testEarlierNameRevokedBeforeAHold(t *testing.T, r reuse) {
	r.lock(t, r.earlier)
	r.revoke(t)
	r.lock(t, r.user+"/next")
}

// testEarlierNameRevokedDuringAHold: the cluster refuses the release, so the lock stays until its TTL ends. The client says so.
func testEarlierNameRevokedDuringAHold(t *testing.T, r reuse) {
	r.lock(t, r.earlier)
	r.acquire(t, r.user+"/next")
	r.revoke(t)

	r.endWork(t)
	said := receive(t, r.worker.lines) + "\n" + receive(t, r.worker.lines) // Node's warning can come second
	if !harness.ContainsAll(said, []string{"Warning: ", "not confirmed the release", "ended"}) {
		t.Errorf("the worker prints\n%s\nwant a warning about the release", said)
	}

	r.lock(t, r.user+"/later")
}

// reuse is a worker with one client. Its user may lock the names below the user's name, and those that begin with earlier.
type reuse struct {
	store             *harness.Protected
	worker            *process
	user, credentials string
	earlier           string // also the role that permits these names
}

func (r reuse) earlierKeys() string { return recipes.DefaultLockPrefix + "/" + r.earlier }

func (r reuse) revoke(t *testing.T) {
	t.Helper()
	r.store.Coordctl(t, "user", "revoke-role", r.user, r.earlier)
}

// lock takes a lock and releases it. Both must succeed without a warning.
func (r reuse) lock(t *testing.T, name string) {
	t.Helper()
	r.acquire(t, name)
	r.endWork(t)
	r.expect(t, "ended")
}

func (r reuse) acquire(t *testing.T, name string) {
	t.Helper()
	testenv.Must(t, json.NewEncoder(r.worker.input).Encode(request{Call: "lock", Credentials: r.credentials, Name: name}))
	r.expect(t, "holding")
}

func (r reuse) endWork(t *testing.T) {
	t.Helper()
	_, err := fmt.Fprintln(r.worker.input)
	testenv.Must(t, err)
}

func (r reuse) expect(t *testing.T, want string) {
	t.Helper()
	if line := receive(t, r.worker.lines); line != want {
		t.Fatalf("the worker prints %q, want %q", line, want)
	}
}
