//go:build long

package keysv2

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
)

// TestSemaphoreIsANode checks that old clients can use the semaphore like any node, and that a role for its path is
// enough.
func TestSemaphoreIsANode(t *testing.T) {
	m := start(t, coordd)
	const base = "/v2/keys/coreos.com/updateengine/rebootlock"
	ours := func(args ...string) {
		t.Helper()
		if out, err := exec.CommandContext(t.Context(), testenv.Program(t, "locksmithctl"), append([]string{"-endpoint", m.ClientURL}, args...)...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %s", args, out)
		}
	}
	does := func(method, path, value string, status int, want string) event {
		t.Helper()
		body := ""
		if value != "" {
			body = "value=" + url.QueryEscape(value)
		}
		got, answer := ask(t, m, method, base+path, body)
		var e event
		if err := json.Unmarshal(answer, &e); err != nil || got != status || !strings.Contains(strings.ReplaceAll(string(answer), `\"`, ""), want) {
			t.Fatalf("%s %s: status %d %s, want %d with %s", method, path, got, answer, status, want)
		}
		return e
	}
	does("GET", "", "", 404, "Key not found")
	does("GET", "/groups/none/semaphore", "", 404, "Key not found") // reads must not create semaphores
	does("PUT", "/semaphore?prevExist=false", `{"semaphore":1,"max":1,"holders":null}`, 201, "create")
	does("PUT", "/semaphore?prevExist=false", `{"semaphore":1,"max":1,"holders":null}`, 412, "already exists")
	seen := does("GET", "/semaphore", "", 200, "holders:[]").Node.ModifiedIndex
	does("PUT", fmt.Sprint("/semaphore?prevIndex=", seen), `{"semaphore":0,"max":1,"holders":["old"]}`, 200, "compareAndSwap")
	does("PUT", fmt.Sprint("/semaphore?prevIndex=", seen), `{"semaphore":0,"max":1,"holders":["old"]}`, 412, "Compare failed")
	does("GET", "", "", 200, "holders:[old]")
	does("PUT", "/semaphore", `{"semaphore":0,"max":3,"holders":["a","b","c"]}`, 200, "holders:[a,b,c]")

	heard := make(chan string, 3)
	index := does("GET", "/semaphore", "", 200, "[a,b,c]").Node.ModifiedIndex
	for _, path := range []string{"/semaphore?", "?recursive=true&", "/../..?recursive=true&"} {
		go func() {
			_, answer := ask(t, m, "GET", base+path+fmt.Sprintf("wait=true&waitIndex=%d", index+1), "")
			heard <- string(answer)
		}()
	}
	ours("unlock", "b")
	for range 3 {
		if answer := <-heard; !strings.Contains(strings.ReplaceAll(answer, `\"`, ""), "holders:[a,c]") {
			t.Errorf("a watcher got %s, want the holders a and c", answer)
		}
	}

	ours("-group", "web/1", "lock", "w")
	does("GET", "?recursive=true", "", 200, "groups/web%2F1/semaphore")
	does("DELETE", "/semaphore", "", 200, "delete")
	does("GET", "/semaphore", "", 404, "Key not found")
	ours("set-max", "2")
	does("GET", "/semaphore", "", 200, "{semaphore:2,max:2,holders:[]}")
	does("DELETE", "?recursive=true", "", 200, "delete")
	does("GET", "", "", 404, "Key not found")
	ours("-group", "web/1", "lock", "another")

	enableUsers(t, m)
	do(t, m, "root", "PUT", "/v2/auth/roles/reboots", `{"role":"reboots","permissions":{"kv":{"read":["/coreos.com/*"],"write":["/coreos.com/*"]}}}`)
	do(t, m, "root", "PUT", "/v2/auth/users/machine", `{"user":"machine","password":"machine","roles":["reboots"]}`)
	do(t, m, "machine", "PUT", base+"/semaphore", "value="+url.QueryEscape(`{"semaphore":0,"max":1,"holders":["old"]}`))
	do(t, m, "machine", "GET", base+"/semaphore", "")
	do(t, m, "machine", "GET", base+"?recursive=true", "")
	do(t, m, "machine", "DELETE", base+"/semaphore", "")
}

// oldLocksmith simulates the requests of a machine with CoreOS's locksmith.
type oldLocksmith struct {
	*testing.T
	m  *cluster.Member
	id string
}

// lock acquires a slot, or releases it if free is 1. It reports whether the swap succeeded.
func (o oldLocksmith) lock(free int) bool {
	const path = "/v2/keys/coreos.com/updateengine/rebootlock/semaphore"
	var e event
	var s struct {
		Free    int      `json:"semaphore"`
		Max     int      `json:"max"`
		Holders []string `json:"holders"`
	}
	status, answer := ask(o.T, o.m, "GET", path+"?quorum=true", "")
	if json.Unmarshal(answer, &e) != nil || json.Unmarshal([]byte(e.Node.Value), &s) != nil {
		o.Errorf("the semaphore's node is invalid: status %d %s", status, answer)
		return false
	}
	at, holds := slices.BinarySearch(s.Holders, o.id)
	switch {
	case holds != (free > 0):
		o.Errorf("%s should hold a slot: %t; but the semaphore is %+v", o.id, free > 0, s)
		return true
	case s.Free+free < 0:
		return false
	case holds:
		s.Holders = slices.Delete(s.Holders, at, at+1)
	default:
		s.Holders = slices.Insert(s.Holders, at, o.id)
	}
	s.Free += free
	value, err := json.Marshal(s)
	if err != nil {
		o.Fatal(err)
	}
	status, answer = ask(o.T, o.m, "PUT", fmt.Sprintf("%s?prevIndex=%d", path, e.Node.ModifiedIndex), "value="+url.QueryEscape(string(value)))
	if status != http.StatusOK && status != http.StatusPreconditionFailed {
		o.Errorf("a swap of the semaphore: status %d %s, want 200 or 412", status, answer)
	}
	return status == http.StatusOK
}

// TestOldAndNewLocksmiths checks that old and new clients, on any members, always know whether they hold a slot, and
// never hold more slots together than exist.
func TestOldAndNewLocksmiths(t *testing.T) {
	c, err := cluster.Start(t.Context(), cluster.Spec{Program: harness.Program(t, coordd), Size: 3, Dir: t.TempDir(), Plain: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Kill)
	group, err := slots.NewGroup(v3Client(t, c.Members[0]), slots.DefaultPrefix, slots.DefaultGroup)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := group.SetMax(t.Context(), 2); err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	held := 0
	holds := func(n int) {
		mu.Lock()
		defer mu.Unlock()
		held += n
		if held > 2 {
			t.Errorf("the clients hold %d slots, want at most 2", held)
		}
	}
	const rounds = 3
	deadline := time.Now().Add(time.Minute)
	var running sync.WaitGroup
	for i, m := range c.Members {
		running.Go(func() {
			old := oldLocksmith{t, m, fmt.Sprint("old:", i)}
			for range rounds {
				for !old.lock(-1) && time.Now().Before(deadline) {
				}
				holds(1)
				holds(-1)
				for !old.lock(1) && time.Now().Before(deadline) {
				}
			}
		})
		running.Go(func() {
			for n := 0; n < rounds && time.Now().Before(deadline); {
				slot, err := group.Acquire(t.Context(), slots.Request{ID: fmt.Sprint("new", i)})
				if err != nil {
					continue
				}
				n++
				holds(1)
				holds(-1)
				if err := slot.Release(t.Context()); err != nil {
					t.Error(err)
				}
			}
		})
	}
	running.Wait()
	if s, err := group.State(t.Context()); err != nil || len(s.Holders) > 0 || time.Now().After(deadline) {
		t.Errorf("a minute has passed, or slots are still held: %+v, %v", s, err)
	}
}
