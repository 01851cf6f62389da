//go:build long

package keysv2

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/cluster"
)

// rootClient returns a v3 client of root.
func rootClient(t *testing.T, m *cluster.Member) *clientv3.Client {
	t.Helper()
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{m.ClientURL}, Username: "root", Password: "root"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// do sends a request that must succeed.
func do(t *testing.T, m *cluster.Member, user, method, path, body string) string {
	t.Helper()
	status, answer := as(t, m, user, method, path, body)
	if status >= http.StatusBadRequest {
		t.Fatalf("%s %s as %s: status %d %s", method, path, user, status, answer)
	}
	return answer
}

// listen watches as a user. It closes the channel when the watch ends.
func listen(t *testing.T, m *cluster.Member, user, path string) *json.Decoder {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	t.Cleanup(cancel)
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, m.ClientURL+"/v2/keys"+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	if user != "" {
		r.SetBasicAuth(user, user)
	}
	response, err := new(http.Transport).RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { response.Body.Close() })
	if response.StatusCode != http.StatusOK {
		t.Fatalf("watch of %s as %q: status %d", path, user, response.StatusCode)
	}
	return json.NewDecoder(response.Body)
}

// heard returns all events of a watch until the member ends it.
func heard(t *testing.T, events *json.Decoder) string {
	t.Helper()
	var all []string
	for {
		var event json.RawMessage
		err := events.Decode(&event)
		if errors.Is(err, context.DeadlineExceeded) {
			t.Error("the watch does not end")
		}
		if err != nil {
			return strings.Join(all, "\n")
		}
		all = append(all, string(event))
	}
}

// TestWatchesEndAfterRevocation checks that a watch shows no write after its user has lost the permission, and that the
// watches of other users continue.
func TestWatchesEndAfterRevocation(t *testing.T) {
	t.Parallel()
	m := start(t, coordd, "--bcrypt-cost=4")
	do(t, m, "", "PUT", "/v2/keys/t/a", "value=first")
	stranger := listen(t, m, "", "/t?wait=true&recursive=true&stream=true")
	enableUsers(t, m)
	do(t, m, "root", "PUT", "/v2/keys/t/a", "value=secret")
	if got := heard(t, stranger); got != "" {
		t.Errorf("a watch from before authentication shows %s", got)
	}

	const stream = "?wait=true&recursive=true&stream=true"
	steps := []struct{ user, path, end, body string }{
		{"star", "/t" + stream, "roles/star", `{"role":"star","revoke":{"kv":{"read":["/t*"]}}}`},
		{"reader", "/t/a?wait=true&stream=true", "users/reader", `{"user":"reader","revoke":["reader"]}`},
		{"tree", "/t/" + stream, "users/tree", `{"user":"tree","password":"new"}`},
	}
	stays := listen(t, m, "all", "/t"+stream)
	for _, s := range steps {
		events := listen(t, m, s.user, s.path)
		do(t, m, "root", "PUT", "/v2/keys/t/a", "value=open")
		var first json.RawMessage // before the revocation, which also drops events that have yet to be sent
		if err := events.Decode(&first); err != nil || !strings.Contains(string(first), `"value":"open"`) {
			t.Fatalf("the watch of %s got %s, %v; want the value \"open\"", s.user, first, err)
		}
		do(t, m, "root", "PUT", "/v2/auth/"+s.end, s.body)
		do(t, m, "root", "PUT", "/v2/keys/t/a", "value=secret")
		if got := heard(t, events); got != "" {
			t.Errorf("after the revocation, the watch of %s got %s", s.user, got)
		}
		for range 2 {
			var e event
			if err := stays.Decode(&e); err != nil || e.Node.Key != "/t/a" {
				t.Fatalf("the watch of another user got %v, %v; want both changes", e, err)
			}
		}
	}
}

// TestWatchBelowADirectory checks a role that may read only the content of a directory. It gets the event of the
// directory's removal, but no events of a file with the same name.
func TestWatchBelowADirectory(t *testing.T) {
	t.Parallel()
	m := start(t, coordd, "--bcrypt-cost=4")
	enableUsers(t, m)
	do(t, m, "root", "PUT", "/v2/keys/t/a", "value=1")
	events := listen(t, m, "tree", "/t/?wait=true&recursive=true&stream=true")
	do(t, m, "root", "DELETE", "/v2/keys/t?recursive=true", "")
	do(t, m, "root", "PUT", "/v2/keys/t", "value=secret")
	do(t, m, "root", "DELETE", "/v2/keys/t", "")
	do(t, m, "root", "PUT", "/v2/keys/t/a", "value=2")
	for _, want := range []string{`{"action":"delete","node":{"key":"/t","dir":true,`, `{"action":"set","node":{"key":"/t/a","value":"2",`} {
		var got json.RawMessage
		if err := events.Decode(&got); err != nil || !strings.HasPrefix(string(got), want) || strings.Contains(string(got), "prevNode") {
			t.Errorf("the watch got %s, %v; want %s… without a previous node", got, err, want)
		}
	}
}

// permissionsOf returns the v3 permissions of a role.
func permissionsOf(t *testing.T, c *clientv3.Client, role string) []string {
	t.Helper()
	got, err := c.RoleGet(t.Context(), role)
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, p := range got.Perm {
		all = append(all, fmt.Sprintf("%v %q %q", p.PermType, p.Key, p.RangeEnd))
	}
	slices.Sort(all)
	return all
}

// TestRoleChangesAreExact checks that a grant or revocation changes only the patterns that it names. Permissions that
// an operator granted through v3 stay, even for v2 nodes.
func TestRoleChangesAreExact(t *testing.T) {
	t.Parallel()
	m := start(t, coordd)
	c := v3Client(t, m)
	do(t, m, "", "PUT", "/v2/auth/roles/r", `{"role":"r","permissions":{"kv":{"read":["/a*"],"write":["/a*","/b"]}}}`)
	pattern := []string{`READWRITE "/v2/keys//a" "/v2/keys//b"`, `READWRITE "/v2/keys/a" "/v2/keys/b"`}
	one := `WRITE "/v2/keys//b" "/v2/keys//b\x00"`
	if got, want := permissionsOf(t, c, "r"), append(slices.Clone(pattern), one); !slices.Equal(got, sorted(want)) {
		t.Errorf("the granted permissions are %q, want %q", got, want)
	}
	own := []string{`READ "/v2/keys//team" ""`, `READ "/v2/keys/x" "/v2/keys/z"`, `READWRITE "other" ""`, `WRITE "/v2/keys/q//n" ""`}
	for _, p := range []struct {
		key, end string
		kind     clientv3.PermissionType
	}{
		{"/v2/keys//team", "", clientv3.PermissionType(clientv3.PermRead)}, {"/v2/keys/x", "/v2/keys/z", clientv3.PermissionType(clientv3.PermRead)},
		{"other", "", clientv3.PermissionType(clientv3.PermReadWrite)}, {"/v2/keys/q//n", "", clientv3.PermissionType(clientv3.PermWrite)},
	} {
		if _, err := c.RoleGrantPermission(t.Context(), "r", p.key, p.end, p.kind); err != nil {
			t.Fatal(err)
		}
	}
	do(t, m, "", "PUT", "/v2/auth/roles/r", `{"role":"r","grant":{"kv":{"read":["/team/*"]}}}`)
	want := sorted(slices.Concat(pattern, own, []string{one, `READ "/v2/keys/team/" "/v2/keys/team0"`}))
	if got := permissionsOf(t, c, "r"); !slices.Equal(got, want) {
		t.Errorf("after a second grant, the permissions are %q, want %q", got, want)
	}
	do(t, m, "", "PUT", "/v2/auth/roles/r", `{"role":"r","revoke":{"kv":{"read":["/team/*","/a*"],"write":["/a*","/b"]}}}`)
	if got := permissionsOf(t, c, "r"); !slices.Equal(got, sorted(own)) {
		t.Errorf("after a revocation, the permissions are %q, want %q", got, own)
	}
}

func sorted(all []string) []string { return slices.Sorted(slices.Values(all)) }

// TestRolesOfAnEarlierRelease checks roles from releases that made each write as the user. They also granted the
// directories above and the record of the last write. Such a role still works, and a change of it revokes these.
func TestRolesOfAnEarlierRelease(t *testing.T) {
	t.Parallel()
	m := start(t, coordd, "--bcrypt-cost=4")
	enableUsers(t, m)
	c := rootClient(t, m)
	if _, err := c.RoleAdd(t.Context(), "old"); err != nil {
		t.Fatal(err)
	}
	for _, p := range [][2]string{{"/v2/keys", ""}, {"/v2/keys//teams", ""}, {"/v2/keys/teams//old", ""}, {"/v2/keys/teams/old/", "/v2/keys/teams/old0"}} {
		if _, err := c.RoleGrantPermission(t.Context(), "old", p[0], p[1], clientv3.PermissionType(clientv3.PermReadWrite)); err != nil {
			t.Fatal(err)
		}
	}
	do(t, m, "root", "PUT", "/v2/auth/users/old", `{"user":"old","password":"old","roles":["old"]}`)
	do(t, m, "old", "PUT", "/v2/keys/teams/old/a", "value=1")
	do(t, m, "old", "GET", "/v2/keys/teams/old?recursive=true", "")
	if status, answer := as(t, m, "old", "PUT", "/v2/keys/teams?prevExist=true&ttl=100", ""); status != http.StatusUnauthorized {
		t.Errorf("a TTL for the directory above: status %d %s, want 401", status, answer)
	}
	do(t, m, "root", "PUT", "/v2/auth/roles/old", `{"role":"old","revoke":{"kv":{"write":["/teams/old/*"]}}}`)
	if got, want := permissionsOf(t, c, "old"), []string{`READ "/v2/keys/teams/old/" "/v2/keys/teams/old0"`}; !slices.Equal(got, want) {
		t.Errorf("after a revocation, the permissions are %q, want %q", got, want)
	}
}

// TestRefusedRequestsLeaveNothing checks that refused requests leave no lease, no key and no directory.
func TestRefusedRequestsLeaveNothing(t *testing.T) {
	t.Parallel()
	m := start(t, coordd, "--bcrypt-cost=4")
	enableUsers(t, m)
	do(t, m, "root", "PUT", "/v2/keys/t/a", "value=1")
	c := rootClient(t, m)
	before, err := c.Get(t.Context(), "", clientv3.WithFromKey())
	if err != nil {
		t.Fatal(err)
	}
	for _, request := range []string{
		"reader PUT /t/a?ttl=100", "one PUT /t?prevExist=true&ttl=100", "tree PUT /other/b?ttl=100", "tree PUT /t/?prevExist=true&ttl=100",
		"writer PUT /t/a?prevValue=1&ttl=100", "tree PUT /t/a?prevValue=2&ttl=100", "tree PUT /t/a?prevExist=false&ttl=100", "one POST /t?ttl=100",
		"tree PUT /t/a/b?ttl=100",
	} {
		words := strings.Fields(request)
		if status, answer := as(t, m, words[0], words[1], "/v2/keys"+words[2], "value=x"); status < http.StatusBadRequest {
			t.Errorf("%s: status %d %s, want a refusal", request, status, answer)
		}
	}
	leases, err := c.Leases(t.Context())
	if err != nil || len(leases.Leases) != 0 {
		t.Errorf("refused requests left the leases %v, %v", leases, err)
	}
	if after, err := c.Get(t.Context(), "", clientv3.WithFromKey()); err != nil || after.Header.Revision != before.Header.Revision {
		t.Errorf("refused requests changed the store: revision %d, before %d, %v", after.Header.Revision, before.Header.Revision, err)
	}
}

// TestNewPasswords checks that all requests refuse the old password after a change, with each kind of token.
func TestNewPasswords(t *testing.T) {
	t.Parallel()
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte(strings.Repeat("0123456789abcdef", 4)), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tokens := range []string{"simple", "jwt,sign-method=HS256,priv-key=" + secret + ",ttl=5m"} {
		m := start(t, coordd, "--bcrypt-cost=4", "--auth-token="+tokens)
		enableUsers(t, m)
		requests := []string{
			"GET /v2/keys/t/a", "PUT /v2/keys/t/a", "DELETE /v2/keys/t/a", "GET /v2/keys/t/a?wait=true", "GET /v2/auth/users", "PUT /v2/auth/users/joe",
			"GET /v2/members", "GET /v2/machines", "GET /v2/stats/self", "GET /v2/stats/store", "PUT /v2/auth/enable", "DELETE /v2/auth/enable",
		}
		do(t, m, "root", "PUT", "/v2/keys/t/a", "value=1")
		if _, err := rootClient(t, m).UserChangePassword(t.Context(), "root", "new"); err != nil {
			t.Fatal(err)
		}
		for _, request := range requests {
			method, path, _ := strings.Cut(request, " ")
			if status, answer := as(t, m, "root", method, path, ""); status != http.StatusUnauthorized {
				t.Errorf("%.6s tokens: %s with the old password: status %d %s, want 401", tokens, request, status, answer)
			}
		}
	}
}

// TestSweepingNeedsPermission checks which keys a new directory deletes. For every user, it deletes the nodes of an
// expired directory with the same name. It deletes keys that a v3 client wrote there without a directory only if the
// user may write them.
func TestSweepingNeedsPermission(t *testing.T) {
	t.Parallel()
	m := start(t, coordd, "--bcrypt-cost=4")
	enableUsers(t, m)
	c := rootClient(t, m)
	do(t, m, "root", "PUT", "/v2/auth/roles/deep", `{"role":"deep","permissions":{"kv":{"read":["/d/deep/*","/v/deep/*"],"write":["/d/deep/*","/v/deep/*"]}}}`)
	do(t, m, "root", "PUT", "/v2/auth/users/deep", `{"user":"deep","password":"deep","roles":["deep"]}`)

	do(t, m, "root", "PUT", "/v2/keys/d/other/a", "value=1")
	ended := listen(t, m, "root", "/d/other/a?wait=true")
	do(t, m, "root", "PUT", "/v2/keys/d?prevExist=true&ttl=1", "")
	if got := heard(t, ended); !strings.Contains(got, `"expire"`) {
		t.Fatalf("the watch got %s, want the expiry", got)
	}
	do(t, m, "deep", "PUT", "/v2/keys/d/deep/a", "value=1")
	if answer := do(t, m, "root", "GET", "/v2/keys/d?recursive=true", ""); strings.Contains(answer, "other") {
		t.Errorf("the new directory contains an expired node: %s", answer)
	}

	if _, err := c.Put(t.Context(), "/v2/keys/v/other//a", "mine"); err != nil {
		t.Fatal(err)
	}
	if status, answer := as(t, m, "deep", "PUT", "/v2/keys/v/deep/a", "value=1"); status != http.StatusUnauthorized {
		t.Errorf("a PUT that would delete keys without permission: status %d %s, want 401", status, answer)
	}
	if got, err := c.Get(t.Context(), "/v2/keys/v/other//a"); err != nil || len(got.Kvs) != 1 {
		t.Errorf("the key of a v3 client is %v, %v; want it unchanged", got, err)
	}
}
