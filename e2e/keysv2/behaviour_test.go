//go:build long

package keysv2

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	clientv3 "go.etcd.io/etcd/client/v3"
)

type refusal struct {
	ErrorCode int
	Cause     string
	Index     int64
}

// TestCompactedHistory checks that a request for compacted history fails, and that the client can continue from the
// index in the error.
func TestCompactedHistory(t *testing.T) {
	m := start(t, coordd)
	for range 3 {
		ask(t, m, "PUT", "/v2/keys/a", "value=1")
	}
	v3 := v3Client(t, m)
	now, err := v3.Get(t.Context(), "x")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := v3.Compact(t.Context(), now.Header.Revision); err != nil {
		t.Fatal(err)
	}
	var e refusal
	status, answer := ask(t, m, "GET", "/v2/keys/a?wait=true&waitIndex=2", "")
	want := fmt.Sprintf("the requested history has been cleared [%d/2]", now.Header.Revision)
	if err := json.Unmarshal(answer, &e); err != nil || status != http.StatusBadRequest || e.ErrorCode != 401 || e.Cause != want {
		t.Fatalf("%d %s (%v), want code 401 and %q", status, answer, err, want)
	}
	var last event
	_, answer = ask(t, m, "GET", fmt.Sprint("/v2/keys/a?wait=true&waitIndex=", e.Index), "")
	if err := json.Unmarshal(answer, &last); err != nil || last.Node.ModifiedIndex != now.Header.Revision {
		t.Errorf("%s, %v: want the event at %d", answer, err, now.Header.Revision)
	}
}

// TestV2Disabled checks that a member without the v2 API does not serve its paths.
func TestV2Disabled(t *testing.T) {
	m := start(t, coordd, "--enable-v2=false")
	for _, path := range []string{"/v2/keys", "/v2/keys/a", "/v2/members", "/v2/auth/enable"} {
		if status, answer := ask(t, m, "GET", path, ""); status != http.StatusNotFound || !strings.HasPrefix(string(answer), "404 page") {
			t.Errorf("%s with the v2 API disabled: status %d %s, want 404", path, status, answer)
		}
	}
}

// TestWithoutQuorum checks a member without a quorum. It answers plain reads. Other requests get a status after which
// clients ask the next member.
func TestWithoutQuorum(t *testing.T) {
	c, err := cluster.Start(t.Context(), cluster.Spec{Program: harness.Program(t, coordd), Size: 3, Dir: t.TempDir(), Plain: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Kill)
	m := c.Members[0]
	for _, other := range c.Members {
		if status, answer := ask(t, other, "PUT", "/v2/keys/by/"+other.Name, "value=1"); status != http.StatusCreated {
			t.Fatalf("put at %s: status %d %s", other.Name, status, answer)
		}
	}
	if status, answer := ask(t, m, "GET", "/v2/keys/by?quorum=true", ""); status != http.StatusOK || strings.Count(string(answer), `"value"`) != 3 {
		t.Errorf("a quorum read: status %d %s, want three nodes", status, answer)
	}
	c.Members[1].Kill()
	c.Members[2].Kill()
	var asking sync.WaitGroup // in parallel, because each waits until the request timeout
	for _, request := range []string{"PUT /v2/keys/a", "GET /v2/keys/by?quorum=true", "DELETE /v2/keys/by/n1"} {
		asking.Go(func() {
			method, path, _ := strings.Cut(request, " ")
			var e refusal
			status, answer := ask(t, m, method, path, "value=1")
			if err := json.Unmarshal(answer, &e); err != nil || status != http.StatusInternalServerError || e.ErrorCode != 300 && e.ErrorCode != 301 {
				t.Errorf("%s without a quorum: status %d %s, %v; want 500 and code 300 or 301", request, status, answer, err)
			}
		})
	}
	asking.Wait()
	if status, answer := ask(t, m, "GET", "/v2/keys/by/n1", ""); status != http.StatusOK {
		t.Errorf("a plain read without a quorum: status %d %s, want 200", status, answer)
	}
}

// TestInOrderNodes checks that the names of in-order nodes follow the order of their creation, also with concurrent
// clients and after names that v3 clients or a PUT created.
func TestInOrderNodes(t *testing.T) {
	m := start(t, coordd)
	ask(t, m, "PUT", "/v2/keys/q/00000000000000009999", "value=old")
	var making sync.WaitGroup
	for worker := range 8 {
		making.Go(func() {
			for range 25 {
				if status, answer := ask(t, m, "POST", "/v2/keys/q", "value=1"); status != http.StatusCreated {
					t.Errorf("worker %d: status %d %s, want 201", worker, status, answer)
				}
				ask(t, m, "PUT", "/v2/keys/other", "value=1")
			}
		})
	}
	making.Wait()
	var e struct{ Node struct{ Nodes []node } }
	if _, answer := ask(t, m, "GET", "/v2/keys/q", ""); json.Unmarshal(answer, &e) != nil || len(e.Node.Nodes) != 201 {
		t.Fatalf("the directory has %d nodes, want 201", len(e.Node.Nodes))
	}
	if !slices.IsSortedFunc(e.Node.Nodes, func(a, b node) int { return int(a.ModifiedIndex - b.ModifiedIndex) }) {
		t.Error("the names of the nodes do not follow the order of their creation")
	}
}

// TestSetsAndDirectoriesAtOnce checks that concurrent requests create a common parent once, and that the deletion of a
// directory deletes everything below it.
func TestSetsAndDirectoriesAtOnce(t *testing.T) {
	m := start(t, coordd)
	var running sync.WaitGroup
	for worker := range 6 {
		running.Go(func() {
			for i := range 30 {
				status, answer := ask(t, m, "PUT", fmt.Sprintf("/v2/keys/d/e/%d-%d", worker, i), "value=1")
				if status >= http.StatusInternalServerError {
					t.Errorf("a concurrent PUT: status %d %s", status, answer)
				}
				if worker == 0 && i%5 == 0 {
					ask(t, m, "DELETE", "/v2/keys/d?recursive=true", "")
				}
			}
		})
	}
	running.Wait()
	if status, answer := ask(t, m, "DELETE", "/v2/keys/d?recursive=true", ""); status != http.StatusOK {
		t.Errorf("the deletion of the directory: status %d %s", status, answer)
	}
	left, err := v3Client(t, m).Get(t.Context(), "/v2/keys/", clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	for _, kv := range left.Kvs {
		t.Errorf("the key %s still exists after the deletion of its directory", kv.Key)
	}
}

// TestExpiredDirectoriesAreSwept checks that a new directory does not contain the nodes of an expired one with the same
// name.
func TestExpiredDirectoriesAreSwept(t *testing.T) {
	m := start(t, coordd)
	ask(t, m, "PUT", "/v2/keys/d/sub/old", "value=1")
	ask(t, m, "PUT", "/v2/keys/d?prevExist=true&ttl=1", "")
	status, answer := ask(t, m, "GET", "/v2/keys/d/sub/old?wait=true", "")
	var e event
	if err := json.Unmarshal(answer, &e); err != nil || status != http.StatusOK || e.Action != "expire" || e.Node.Key != "/d" {
		t.Fatalf("the watch got status %d %s, %v; want the expiry of /d", status, answer, err)
	}
	if status, _ := ask(t, m, "GET", "/v2/keys/d/sub/old", ""); status != http.StatusNotFound {
		t.Errorf("a read of an expired node: status %d, want 404", status)
	}
	if status, answer := ask(t, m, "PUT", "/v2/keys/d/sub/new", "value=2"); status != http.StatusCreated {
		t.Fatalf("a PUT into the expired directory: status %d %s, want 201", status, answer)
	}
	if _, answer := ask(t, m, "GET", "/v2/keys/d?recursive=true", ""); strings.Contains(string(answer), "old") {
		t.Errorf("the new directory contains an expired node: %s", answer)
	}
	left, err := v3Client(t, m).Get(t.Context(), "/v2/keys/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		t.Fatal(err)
	}
	if len(left.Kvs) != 3 {
		t.Errorf("the store has the keys %v, want only /d, /d/sub and /d/sub/new", left.Kvs)
	}
}

// TestRebootLock checks that our locksmithctl and the requests of CoreOS's use the same slots, also with
// authentication.
func TestRebootLock(t *testing.T) {
	m := start(t, coordd)
	const path = "/v2/keys/coreos.com/updateengine/rebootlock/semaphore"
	ours := func(args ...string) string {
		t.Helper()
		out, err := exec.CommandContext(t.Context(), testenv.Program(t, "locksmithctl"), append([]string{"-endpoint", m.ClientURL}, args...)...).CombinedOutput()
		return fmt.Sprintf("%s%v", out, err)
	}
	value := func() string {
		t.Helper()
		var e event
		if _, answer := ask(t, m, "GET", path, ""); json.Unmarshal(answer, &e) != nil {
			t.Fatalf("the semaphore's node is not JSON: %s", answer)
		}
		return e.Node.Value
	}
	if out := ours("lock", "new"); out != "<nil>" {
		t.Fatal(out)
	}
	if got, want := value(), `{"semaphore":0,"max":1,"holders":["new"]}`; got != want {
		t.Errorf("the semaphore is %s, want %s", got, want)
	}
	if out := ours("unlock", "new"); out != "<nil>" {
		t.Fatal(out)
	}
	if status, answer := ask(t, m, "PUT", path, "value="+url.QueryEscape(`{"semaphore":0,"max":1,"holders":["old"]}`)); status != http.StatusOK {
		t.Fatalf("the lock request of an old client: status %d %s", status, answer)
	}
	if out := ours("lock", "new"); !strings.Contains(out, "semaphore is at 0") {
		t.Errorf("locksmithctl lock while an old client holds the slot: %s", out)
	}
	if out := ours("status"); !strings.Contains(out, "Available: 0\nMax: 1\n") || !strings.Contains(out, "old") {
		t.Errorf("locksmithctl status does not show the old client: %s", out)
	}
	for _, step := range []struct{ path, body string }{
		{"/v2/auth/users/root", `{"user":"root","password":"secret"}`}, {"/v2/auth/enable", ""},
	} {
		if status, answer := ask(t, m, "PUT", step.path, step.body); status >= 300 {
			t.Fatalf("%s: status %d %s", step.path, status, answer)
		}
	}
	if status, answer := ask(t, m, "GET", path, ""); status != http.StatusUnauthorized {
		t.Errorf("a request without a user: status %d %s, want 401", status, answer)
	}
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, m.ClientURL+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	r.SetBasicAuth("root", "secret")
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Errorf("a request of root: status %d, want 200", response.StatusCode)
	}
}

// TestChangesOfMembers checks that a follower also can add, change and remove members.
func TestChangesOfMembers(t *testing.T) {
	c, err := cluster.Start(t.Context(), cluster.Spec{Program: harness.Program(t, coordd), Size: 3, Dir: t.TempDir(), Plain: true, Flags: []string{"--strict-reconfig-check=false"}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Kill)
	change := func(m *cluster.Member, method, path, body string) (int, string) {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, m.ClientURL+"/v2/members"+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Content-Type", "application/json")
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		answer, err := io.ReadAll(response.Body)
		if err != nil {
			t.Fatal(err)
		}
		return response.StatusCode, string(answer)
	}
	for i, m := range c.Members {
		// Use another URL each time: the ID depends only on the URL and the second.
		status, answer := change(m, http.MethodPost, "", fmt.Sprintf(`{"peerURLs":["http://127.0.0.1:%d"]}`, 10+i))
		var added struct{ ID string }
		if err := json.Unmarshal([]byte(answer), &added); err != nil || status != http.StatusCreated {
			t.Fatalf("add a member through %s: status %d %s", m.Name, status, answer)
		}
		for _, step := range []struct {
			method, body string
			status       int
		}{
			{http.MethodPut, `{"peerURLs":["http://127.0.0.1:2"]}`, http.StatusNoContent},
			{http.MethodPut, `{"peerURLs":["` + c.Members[0].PeerURL + `"]}`, http.StatusConflict},
			{http.MethodDelete, "", http.StatusNoContent},
			{http.MethodDelete, "", http.StatusGone},
			{http.MethodPut, `{"peerURLs":["http://127.0.0.1:3"]}`, http.StatusGone},
		} {
			if status, answer := change(m, step.method, "/"+added.ID, step.body); status != step.status {
				t.Errorf("%s %s: status %d %s, want %d", m.Name, step.method, status, answer, step.status)
			}
		}
	}
	if _, answer := change(c.Members[0], http.MethodGet, "", ""); strings.Count(answer, `"id"`) != 3 {
		t.Errorf("after all changes, the members are %s; want the first three", answer)
	}
}

// TestLeasesAreNotLeftBehind checks that the lease of a node ends when the node is refreshed, replaced or deleted.
func TestLeasesAreNotLeftBehind(t *testing.T) {
	m := start(t, coordd)
	for _, step := range []struct {
		method, path string
		leases       int
	}{
		{"PUT", "/a?ttl=1000", 1}, {"PUT", "/a?ttl=1000&prevExist=true", 1}, {"PUT", "/b?ttl=2000&dir=true", 2}, {"PUT", "/a", 1},
		{"PUT", "/a?ttl=1000&prevIndex=1", 1}, {"PUT", "/a?ttl=1000&prevExist=false", 1}, {"PUT", "/b?prevExist=true&dir=true&ttl=3000", 1},
		{"PUT", "/a?ttl=1000", 2}, {"DELETE", "/a", 1}, {"DELETE", "/b?dir=true", 0},
	} {
		ask(t, m, step.method, "/v2/keys"+step.path, "")
		got, err := v3Client(t, m).Leases(t.Context())
		if err != nil || len(got.Leases) != step.leases {
			t.Errorf("%s %s: %v, %v: want %d leases", step.method, step.path, got.Leases, err, step.leases)
		}
	}
}
