//go:build long

package keysv2

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/cluster"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// ask sends a request to a member and returns the answer.
func ask(t *testing.T, m *cluster.Member, method, path, body string) (status int, answer []byte) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, method, m.ClientURL+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if answer, err = io.ReadAll(response.Body); err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, answer
}

func v3Client(t *testing.T, m *cluster.Member) *clientv3.Client {
	t.Helper()
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{m.ClientURL}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// TestBadInputStoresNothing checks that invalid requests get a v2 error and leave no key and no lease.
func TestBadInputStoresNothing(t *testing.T) {
	m := start(t, coordd)
	for name, c := range map[string]struct {
		method, path, body string
		status, code       int
	}{
		"zero byte":       {"PUT", "/v2/keys/a%00b", "value=1", 400, 209},
		"escaped dots":    {"PUT", "/v2/keys/a/%2e%2e/%2e%2e/b", "value=1", 400, 209},
		"negative ttl":    {"PUT", "/v2/keys/a", "value=1&ttl=-1", 400, 202},
		"endless ttl":     {"PUT", "/v2/keys/a", "value=1&ttl=18446744073709551615", 400, 202},
		"huge index":      {"PUT", "/v2/keys/a?prevIndex=99999999999999999999999", "value=1", 400, 203},
		"too deep":        {"PUT", "/v2/keys" + strings.Repeat("/d", 101), "value=1", 400, 209},
		"large value":     {"PUT", "/v2/keys/a", "value=" + strings.Repeat("x", 2<<20), 413, 210},
		"large form":      {"PUT", "/v2/keys/a", "value=" + strings.Repeat("x", 6<<20), 400, 210},
		"broken escape":   {"PUT", "/v2/keys/a", "value=%zz", 400, 210},
		"large in order":  {"POST", "/v2/keys/a", "value=" + strings.Repeat("x", 2<<20), 413, 210},
		"large with ttl":  {"PUT", "/v2/keys/a", "ttl=100&value=" + strings.Repeat("x", 1536<<10-len("/a")), 413, 210}, // refused after the lease was granted
		"refresh nothing": {"PUT", "/v2/keys/a?refresh=true&ttl=5", "", 404, 100},
	} {
		status, answer := ask(t, m, c.method, c.path, c.body)
		var e struct {
			ErrorCode int
			Message   string
		}
		if err := json.Unmarshal(answer, &e); err != nil || status != c.status || e.ErrorCode != c.code || e.Message == "" {
			t.Errorf("%s: status %d %.200s (%v), want status %d and code %d", name, status, answer, err, c.status, c.code)
		}
	}
	c := v3Client(t, m)
	left, err := c.Get(t.Context(), "", clientv3.WithFromKey())
	if err != nil {
		t.Fatal(err)
	}
	for _, kv := range left.Kvs {
		t.Errorf("an invalid request has stored the key %q", kv.Key)
	}
	if leases, err := c.Leases(t.Context()); err != nil || len(leases.Leases) != 0 {
		t.Errorf("invalid requests left the leases %v, %v", leases, err)
	}
}

// TestLargeAndDeepNodes checks that nodes exactly at the limits are stored.
func TestLargeAndDeepNodes(t *testing.T) {
	m := start(t, coordd)
	value, deep := strings.Repeat("x", 1<<20), strings.Repeat("/d", 100)
	for _, path := range []string{"/large", deep} {
		if status, answer := ask(t, m, "PUT", "/v2/keys"+path, "value="+value); status != http.StatusCreated {
			t.Fatalf("%s: status %d %.200s, want 201", path, status, answer)
		}
		var e event
		if _, answer := ask(t, m, "GET", "/v2/keys"+path, ""); json.Unmarshal(answer, &e) != nil || e.Node.Value != value {
			t.Errorf("%s does not have the stored value: %.200s", path, answer)
		}
	}
	if status, answer := ask(t, m, "DELETE", "/v2/keys/d?recursive=true", ""); status != http.StatusOK {
		t.Errorf("the deletion of the deep directory: status %d %s", status, answer)
	}
}

// TestSlowReadersOfStreams checks that watchers that do not read need no memory for their events.
func TestSlowReadersOfStreams(t *testing.T) {
	m := start(t, coordd)
	for range 40 {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, m.ClientURL+"/v2/keys/?wait=true&recursive=true&stream=true", nil)
		if err != nil {
			t.Fatal(err)
		}
		response, err := new(http.Transport).RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { response.Body.Close() })
	}
	// Together, the unread events have 2 GiB.
	value := "value=" + strings.Repeat("x", 512<<10)
	for i := range 100 {
		if status, answer := ask(t, m, "PUT", fmt.Sprint("/v2/keys/k", i%2), value); status >= 300 {
			t.Fatalf("a PUT with unread watches: status %d %.200s", status, answer)
		}
	}
	const bound = 1 << 30
	if rss := residentBytes(t, m.PID()); rss > bound {
		t.Errorf("the member uses %d MiB, want at most 1024", rss>>20)
	}
}

func residentBytes(t *testing.T, pid int) (n int64) {
	t.Helper()
	f, err := os.Open(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for lines := bufio.NewScanner(f); lines.Scan(); {
		if _, err := fmt.Sscanf(lines.Text(), "VmRSS: %d kB", &n); err == nil {
			return n << 10
		}
	}
	t.Fatal("/proc does not show the member's memory")
	return 0
}

// TestLargeTree lists and watches parts of a tree with 100,000 keys that a v3 client created.
func TestLargeTree(t *testing.T) {
	const dirs, files = 500, 200
	m := start(t, coordd)
	v3 := v3Client(t, m)
	for d := range dirs {
		for first := 0; first < files; first += 100 {
			ops := []clientv3.Op{clientv3.OpPut(fmt.Sprintf("/v2/keys/tree//d%d", d), "#v2 dir\n")}
			for f := first; f < first+100; f++ {
				ops = append(ops, clientv3.OpPut(fmt.Sprintf("/v2/keys/tree/d%d//f%d", d, f), "v"))
			}
			if d == 0 && first == 0 {
				ops = append(ops, clientv3.OpPut("/v2/keys//tree", "#v2 dir\n"))
			}
			if _, err := v3.Txn(t.Context()).Then(ops...).Commit(); err != nil {
				t.Fatal(err)
			}
		}
	}
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, m.ClientURL+"/v2/keys/tree/d7?wait=true&recursive=true", nil)
	if err != nil {
		t.Fatal(err)
	}
	watching, err := http.DefaultTransport.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	defer watching.Body.Close()

	for path, want := range map[string]int{"/v2/keys/tree": dirs, "/v2/keys/tree/d7": files, "/v2/keys/tree/d7?recursive=true": files} {
		began := time.Now()
		var e struct{ Node struct{ Nodes []node } }
		if _, answer := ask(t, m, "GET", path, ""); json.Unmarshal(answer, &e) != nil || len(e.Node.Nodes) != want {
			t.Errorf("%s lists %d nodes, want %d", path, len(e.Node.Nodes), want)
		}
		t.Logf("%s: %v", path, time.Since(began))
	}
	if _, answer := ask(t, m, "GET", "/v2/keys/?recursive=true", ""); strings.Count(string(answer), `"value":"v"`) != dirs*files {
		t.Errorf("a recursive read does not return all 100,000 nodes, but %d bytes", len(answer))
	}
	for _, path := range []string{"/tree/d8/f1", "/tree/d70/f1", "/tree/d7/f1"} {
		if status, answer := ask(t, m, "PUT", "/v2/keys"+path, "value=new"); status != http.StatusOK {
			t.Fatalf("PUT of an existing node: status %d %s, want 200", status, answer)
		}
	}
	var heard event
	if err := json.NewDecoder(watching.Body).Decode(&heard); err != nil || heard.Node.Key != "/tree/d7/f1" || heard.PrevNode.Value != "v" {
		t.Errorf("the watch got %+v, %v; want the change of /tree/d7/f1", heard, err)
	}
}
