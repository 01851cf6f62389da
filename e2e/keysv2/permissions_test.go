//go:build long

package keysv2

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/cluster"
)

// The roles of the table below, with the patterns that each may read and write.
var tableRoles = []struct{ name, read, write string }{
	{"tree", `"/t/*"`, `"/t/*"`},
	{"one", `"/t"`, `"/t"`},
	{"star", `"/t*"`, `"/t*"`},
	{"writer", ``, `"/t*"`},
	{"reader", `"/t*"`, ``},
	{"both", `"/t","/t/*"`, `"/t","/t/*"`},
	{"all", `"/*"`, `"/*"`},
}

// permissionTable has the answer to each role: the status, and "p" if the answer includes the previous node. After a
// slash is the answer of etcd 3.4, if coordd differs on purpose. The nodes /t/a, /t/s/b and /t/_h exist.
const permissionTable = `
request                                 | tree    | one     | star | writer   | reader | both    | all
GET                                     | 401     | 401     | 401  | 401      | 401    | 401     | 401
GET /                                   | 401     | 401     | 401  | 401      | 401    | 401     | 200
GET /?recursive=true                    | 401     | 401     | 401  | 401      | 401    | 401     | 200
GET /t                                  | 401     | 401/200 | 200  | 401      | 200    | 200     | 200
GET /t/                                 | 200     | 401     | 200  | 401      | 200    | 200     | 200
GET /t?recursive=true                   | 401     | 401     | 200  | 401      | 200    | 200/401 | 200
GET /t/?recursive=true                  | 200     | 401     | 200  | 401      | 200    | 200     | 200
GET /t/a                                | 200     | 401     | 200  | 401      | 200    | 200     | 200
GET /t/a/                               | 200     | 401     | 200  | 401      | 200    | 200     | 200
GET /t/a?quorum=true                    | 200     | 401     | 200  | 401      | 200    | 200     | 200
GET /t/none                             | 404     | 401     | 404  | 401      | 404    | 404     | 404
GET /t/_h                               | 200     | 401     | 200  | 401      | 200    | 200     | 200
HEAD /t/a                               | 200     | 401     | 200  | 401      | 200    | 200     | 200
HEAD /t                                 | 401     | 401/200 | 200  | 401      | 200    | 200     | 200
GET /other                              | 401     | 401     | 401  | 401      | 401    | 401     | 404
GET /t?wait=true                        | 401     | 200     | 200  | 401      | 200    | 200     | 200
GET /t/?wait=true&recursive=true        | 200     | 401     | 200  | 401      | 200    | 200     | 200
GET /t?wait=true&recursive=true         | 401     | 401     | 200  | 401      | 200    | 200/401 | 200
GET /?wait=true&recursive=true          | 401     | 401     | 401  | 401      | 401    | 401     | 200
GET /t/a?wait=true&stream=true          | 200     | 401     | 200  | 401      | 200    | 200     | 200
PUT /t/n value=1                        | 201     | 401     | 201  | 201      | 401    | 201     | 201
PUT /t/x/y/z value=1                    | 201     | 401     | 201  | 201      | 401    | 201     | 201
PUT /other/n value=1                    | 401     | 401     | 401  | 401      | 401    | 401     | 201
PUT /t/a value=1                        | 200p    | 401     | 200p | 200/200p | 401    | 200p    | 200p
PUT /t/a?noValueOnSuccess=true value=1  | 200     | 401     | 200  | 200      | 401    | 200     | 200
PUT /t/a?recursive=true value=1         | 200p    | 401     | 200p | 200/200p | 401    | 200p    | 200p
PUT /t/a prevExist=true&value=1         | 200p    | 401     | 200p | 200/200p | 401    | 200p    | 200p
PUT /t/a prevExist=false&value=1        | 412     | 401     | 412  | 412      | 401    | 412     | 412
PUT /t/a prevValue=1&value=2            | 200p    | 401     | 200p | 401/200p | 401    | 200p    | 200p
PUT /t/a prevValue=x&value=2            | 412     | 401     | 412  | 401/412  | 401    | 412     | 412
PUT /t/a prevIndex=1&value=2            | 412     | 401     | 412  | 401/412  | 401    | 412     | 412
PUT /t/a refresh=true&ttl=50            | 200p    | 401     | 200p | 200/200p | 401    | 200p    | 200p
PUT /t/n?dir=true                       | 201     | 401     | 201  | 201      | 401    | 201     | 201
PUT /t/n?dir=true&ttl=50                | 201     | 401     | 201  | 201      | 401    | 201     | 201
PUT /t/s?dir=true&prevExist=true&ttl=50 | 200p    | 401     | 200p | 200/200p | 401    | 200p    | 200p
PUT /t?prevExist=true&ttl=50            | 401     | 401/200p| 200p | 200/200p | 401    | 200p    | 200p
PUT /t/?prevExist=true&ttl=50           | 401/200p| 401     | 200p | 200/200p | 401    | 200p    | 200p
PUT /t?dir=true                         | 401     | 403     | 403  | 403      | 401    | 403     | 403
PUT /t/?dir=true                        | 403     | 401     | 403  | 403      | 401    | 403     | 403
PUT /t value=1                          | 401     | 403     | 403  | 403      | 401    | 403     | 403
PUT /t/ value=1                         | 401/403 | 401     | 403  | 403      | 401    | 403     | 403
PUT / value=1                           | 401     | 401     | 401  | 401      | 401    | 401     | 401/400
POST /t value=1                         | 401     | 401/201 | 201  | 201      | 401    | 201     | 201
POST /t?dir=true                        | 401     | 401/201 | 201  | 201      | 401    | 201     | 201
POST /t/ value=1                        | 201     | 401     | 201  | 201      | 401    | 201     | 201
POST /t/s value=1                       | 201     | 401     | 201  | 201      | 401    | 201     | 201
DELETE /t/a                             | 200p    | 401     | 200p | 200/200p | 401    | 200p    | 200p
DELETE /t/a?prevValue=1                 | 200p    | 401     | 200p | 401/200p | 401    | 200p    | 200p
DELETE /t/s?dir=true                    | 403     | 401     | 403  | 403      | 401    | 403     | 403
DELETE /t/s?recursive=true              | 200p    | 401     | 200p | 200/200p | 401    | 200p    | 200p
DELETE /t?recursive=true                | 401     | 401     | 200p | 200/200p | 401    | 200p/401| 200p
DELETE /t/?recursive=true               | 401/200p| 401     | 200p | 200/200p | 401    | 200p    | 200p
`

// TestPermissions sends every request as every role. Requests without a user or with a wrong password are refused. With
// -record, it also asks etcd 3.4, which needs a minute to check so many passwords.
func TestPermissions(t *testing.T) {
	t.Parallel()
	askTable(t, coordd)
	if etcd := etcd34(); etcd != "" && *record {
		askTable(t, etcd)
	}
}

func askTable(t *testing.T, program string) {
	t.Helper()
	m := start(t, program, "--enable-v2", "--bcrypt-cost=4")
	enableUsers(t, m)
	put := func(path, body string) {
		if status, answer := as(t, m, "root", "PUT", "/v2/keys"+path, body); status >= http.StatusBadRequest {
			t.Fatalf("put %s: status %d %s", path, status, answer)
		}
	}
	changed := true
	for _, line := range strings.Split(strings.TrimSpace(permissionTable), "\n")[1:] {
		cells := strings.Split(line, "|")
		method, rest, _ := strings.Cut(strings.TrimSpace(cells[0]), " ")
		path, body, _ := strings.Cut(rest, " ")
		for i, role := range tableRoles {
			if changed {
				as(t, m, "root", "DELETE", "/v2/keys/t?recursive=true", "")
				put("/t/a", "value=1")
				put("/t/s/b", "value=1")
				put("/t/_h", "value=1")
			}
			want, etcd, differs := strings.Cut(strings.TrimSpace(cells[i+1]), "/")
			if differs && program != coordd {
				want = etcd
			}
			status, answer := as(t, m, role.name, method, "/v2/keys"+path, body)
			got := fmt.Sprint(status)
			if strings.Contains(answer, "prevNode") {
				got += "p"
			}
			if got != want {
				t.Errorf("%s as %s: %s %s, want %s", cells[0], role.name, got, answer, want)
			}
			changed = method != "GET" && method != "HEAD" && status < http.StatusBadRequest
		}
		for _, stranger := range []string{"", "wrong"} {
			if status, answer := as(t, m, stranger, method, "/v2/keys"+path, body); status != http.StatusUnauthorized {
				t.Errorf("%s as %q: status %d %s, want 401", cells[0], stranger, status, answer)
			}
		}
	}
}

// enableUsers creates root and the users of tableRoles. The password of each is its name.
func enableUsers(t *testing.T, m *cluster.Member) {
	t.Helper()
	put := func(path, body string) {
		t.Helper()
		if status, answer := as(t, m, "root", "PUT", "/v2/auth/"+path, body); status >= http.StatusBadRequest {
			t.Fatalf("put %s: status %d %s", path, status, answer)
		}
	}
	put("users/root", `{"user":"root","password":"root"}`)
	for _, r := range tableRoles {
		put("roles/"+r.name, fmt.Sprintf(`{"role":%q,"permissions":{"kv":{"read":[%s],"write":[%s]}}}`, r.name, r.read, r.write))
		put("users/"+r.name, fmt.Sprintf(`{"user":%q,"password":%q,"roles":[%q]}`, r.name, r.name, r.name))
	}
	put("enable", "")
	as(t, m, "root", "DELETE", "/v2/auth/roles/guest", "") // in etcd, callers without a user have this role
}

// as sends a request as a user. It does not wait for the events of a watch.
func as(t *testing.T, m *cluster.Member, user, method, path, body string) (status int, answer string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, m.ClientURL+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	switch user {
	case "":
	case "wrong":
		r.SetBasicAuth("root", "wrong")
	default:
		r.SetBasicAuth(user, user)
	}
	response, err := (&http.Client{Timeout: 30 * time.Second}).Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if strings.Contains(path, "wait=true") && response.StatusCode == http.StatusOK {
		return response.StatusCode, ""
	}
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(text)
}
