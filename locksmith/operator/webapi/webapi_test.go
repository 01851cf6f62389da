package webapi_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/webapi"
	"github.com/coordd/coordd/locksmith/slots"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// member is a coordd that serves the reboot API, with a client and the group "web".
type member struct {
	*coordd.Server
	client *clientv3.Client
	web    *slots.Group
}

// start runs a member until the test ends.
func start(t testing.TB, change func(*coordd.Config)) *member {
	t.Helper()
	cfg := coordd.Defaults()
	cfg.DataDir = t.TempDir()
	cfg.ListenClientURLs = []string{"http://127.0.0.1:0"}
	cfg.AdvertiseClientURLs = cfg.ListenClientURLs
	cfg.ListenPeerURLs = []string{"http://127.0.0.1:0"}
	cfg.BcryptCost = 4
	cfg.OpenReboots = func(r coordd.Reboots) http.Handler { return webapi.New(webapi.Config(r)) }
	if change != nil {
		change(&cfg)
	}
	server, err := coordd.Start(cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Stop)
	client, err := slots.NewClient(slots.ClientConfig{Endpoints: server.ClientURLs()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	group, err := slots.NewGroup(client, slots.DefaultPrefix, "web")
	if err != nil {
		t.Fatal(err)
	}
	return &member{server, client, group}
}

// call makes a request: "GET plan?group=web", or a POST as "pause {…}".
func (m *member) call(t testing.TB, token, request string) (status int, answer string) {
	t.Helper()
	response := m.open(t, token, request)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(text)
}

func (m *member) open(t testing.TB, token, request string) *http.Response {
	t.Helper()
	method, rest := http.MethodPost, request
	if path, ok := strings.CutPrefix(request, "GET "); ok {
		method, rest = http.MethodGet, path
	}
	path, body, _ := strings.Cut(rest, " ")
	r, err := http.NewRequestWithContext(t.Context(), method, m.ClientURLs()[0]+"/locksmith/v1/"+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	if token != "" {
		r.Header.Set("Authorization", token)
	}
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	return response
}

// get returns the answer to a request, and fails the test after any other status than 200.
func get[T any](t testing.TB, m *member, request string) (document T) {
	t.Helper()
	status, answer := m.call(t, "", request)
	if err := json.Unmarshal([]byte(answer), &document); status != http.StatusOK || err != nil {
		t.Fatalf("%s: status %d, answer %s, error %v", request, status, answer, err)
	}
	return document
}

// fill makes a group with three machines: one holds a slot, one waits, and the window of one is closed.
func (m *member) fill(t testing.TB) (fence int64) {
	t.Helper()
	now := time.Now().UTC()
	slot, err := m.web.Acquire(t.Context(), slots.Request{ID: "id-1", Hostname: "web-1", Reason: "a new kernel", Since: now})
	if err != nil {
		t.Fatal(err)
	}
	lease, err := m.client.Grant(t.Context(), 600)
	if err != nil {
		t.Fatal(err)
	}
	if err := m.web.Enqueue(t.Context(), lease.ID, slots.Request{ID: "id-2", Hostname: "web-2", Since: now}); err != nil {
		t.Fatal(err)
	}
	closed := slots.Status{ID: "id-3", Hostname: "web-3", State: "closed", Since: now, Wanted: "a new kernel", Blocked: []string{"closed until Saturday"}}
	if err := m.web.Report(t.Context(), lease.ID, closed); err != nil {
		t.Fatal(err)
	}
	return slot.Fence()
}

func TestReads(t *testing.T) {
	m := start(t, nil)
	fence := m.fill(t)
	for _, request := range []string{"GET plan?group=web", `plan {"group":"web"}`} {
		var machines []string
		for _, machine := range get[plan.Plan](t, m, request).Machines {
			machines = append(machines, fmt.Sprint(machine.Hostname, " ", machine.Standing, " ", machine.Why))
		}
		if got, want := strings.Join(machines, "\n"), "web-1 holds []\nweb-2 waits [every slot is taken: by web-1]\nweb-3 kept [closed until Saturday]"; got != want {
			t.Errorf("%s: machines\n%s\nwant\n%s", request, got, want)
		}
	}
	if p := get[map[string]any](t, m, "plan"); p["group"] != "default" || fmt.Sprint(p["machines"]) != "[]" {
		t.Errorf("the plan of the default group, which is empty, is %v", p)
	}
	if all := get[webapi.Groups](t, m, "groups"); len(all.Groups) != 1 || all.Groups[0].Group != "web" || all.Groups[0].Available != 0 || all.Groups[0].Waiting != 1 {
		t.Errorf("the list of groups is %+v", all)
	}
	for _, name := range []string{"web-1", "id-1"} {
		e := get[plan.Explanation](t, m, "GET explain?group=web&machine="+name)
		if e.ID != "id-1" || e.Holder.Fence != fence || len(e.History) != 1 || e.History[0].Kind != slots.Granted {
			t.Errorf("the explanation of %s is %+v", name, e)
		}
	}
	if events := get[[]slots.Event](t, m, `history {"group":"web","lines":1}`); len(events) != 1 || events[0].Revision != fence {
		t.Errorf("the history is %+v, want one event at revision %d", events, fence)
	}
}

func TestForget(t *testing.T) {
	m := start(t, nil)
	m.fill(t)
	lease, err := m.client.Grant(t.Context(), 600)
	if err != nil {
		t.Fatal(err)
	}
	if err := m.web.Report(t.Context(), lease.ID, slots.Status{ID: "id-4", Hostname: "web-4", Kernel: "6.12"}); err != nil {
		t.Fatal(err)
	}
	if _, err := m.client.Revoke(t.Context(), lease.ID); err != nil {
		t.Fatal(err)
	}
	if e := get[plan.Explanation](t, m, "GET explain?group=web&machine=web-4"); e.Standing != plan.Silent || e.Kernel != "6.12" {
		t.Errorf("the explanation of a machine that has crashed is %+v", e)
	}
	for fields, want := range map[string]string{
		`"machine":"web-4"`:              `400 {"code":3,"message":"reason is missing`,
		`"reason":"r"`:                   `400 {"code":3,"message":"machine is missing`,
		`"machine":"web-1","reason":"r"`: `400 {"code":9,"message":"machine is not missing: \"web-1\" holds a slot`,
		`"machine":"web-3","reason":"r"`: `400 {"code":9,"message":"machine is not missing: the agent of`,
		`"machine":"web-9","reason":"r"`: `404 {"code":5,`,
	} {
		if status, answer := m.call(t, "", `forget {"group":"web",`+fields+`}`); !strings.HasPrefix(fmt.Sprint(status, " ", answer), want) {
			t.Errorf("forget with %s: %d %s, want %s", fields, status, answer, want)
		}
	}
	get[slots.Machine](t, m, `forget {"group":"web","machine":"web-4","reason":"scrapped"}`)
	e := get[plan.Explanation](t, m, "GET explain?group=web&machine=web-4")
	if e.Standing != plan.Absent || len(e.History) != 1 || e.History[0].Kind != slots.Forgotten || e.History[0].By != "127.0.0.1" {
		t.Errorf("the explanation of a machine that is forgotten is %+v", e)
	}
}

func TestChanges(t *testing.T) {
	m := start(t, nil)
	fence := m.fill(t)
	get[slots.Pause](t, m, `pause {"group":"web","reason":"<b>it does not boot</b>"}`)
	get[slots.Pause](t, m, `pause {"cluster":true,"reason":"network maintenance"}`)
	p := get[plan.Plan](t, m, "GET plan?group=web")
	if pause := p.Standing.Pause; pause == nil || pause.Reason != "<b>it does not boot</b>" || pause.By != "127.0.0.1" {
		t.Errorf("the group's pause is %+v", pause)
	}
	if pause := p.Cluster.Standing.Pause; pause == nil || pause.Reason != "network maintenance" {
		t.Errorf("the cluster's pause is %+v", pause)
	}
	if was := get[slots.Standing](t, m, `resume {"group":"web"}`); was.Pause == nil {
		t.Errorf("resume did not return the pause: %+v", was)
	}
	if was := get[slots.Standing](t, m, `resume {"group":"web"}`); was.Pause != nil {
		t.Errorf("resume returned a pause of a group that is not paused: %+v", was)
	}
	if limits := get[map[string]int](t, m, `set-max {"group":"web","max":3}`); limits["old_max"] != 1 || limits["max"] != 3 {
		t.Errorf("set-max returned %v, want old_max 1 and max 3", limits)
	}
	if state, err := m.web.State(t.Context()); err != nil || state.Max != 3 || state.Pause == nil || state.Pause.Reason != "network maintenance" {
		t.Errorf("the store has %+v, %v, want max 3 and the cluster's pause", state, err)
	}

	if status, answer := m.call(t, "", fmt.Sprintf(`unlock {"group":"web","machine":"id-1","reason":"r","fence":%d}`, fence+1)); status != http.StatusNotFound {
		t.Errorf("unlock with a wrong fence returned %d %s, want 404", status, answer)
	}
	if r := get[slots.Record](t, m, fmt.Sprintf(`unlock {"group":"web","machine":"web-1","reason":"broken disk","fence":%d}`, fence)); r.ID != "id-1" {
		t.Errorf("unlock returned %+v, want id-1", r)
	}
	events := get[[]slots.Event](t, m, "GET history?group=web&lines=1")
	if e := events[0]; e.Kind != slots.Unlocked || e.Reason != "broken disk" || e.By != "127.0.0.1" || e.ID != "id-1" {
		t.Errorf("the last event is %+v, want the unlock", e)
	}
}

// TestDamagedRecord: the plan shows the record, and unlock with force removes
// it.
func TestDamagedRecord(t *testing.T) {
	m := start(t, nil)
	if _, err := m.client.Put(t.Context(), m.web.HoldersPrefix()+"id-9", "{"); err != nil {
		t.Fatal(err)
	}
	for _, request := range []string{"plan", "groups"} {
		if damaged := get[webapi.Groups](t, m, request).Damaged; len(damaged) != 1 || damaged[0].ID != "id-9" {
			t.Errorf("%s lists the damaged records %v, want id-9", request, damaged)
		}
	}
	if status, answer := m.call(t, "", `unlock {"group":"web","machine":"id-9","reason":"r"}`); status != http.StatusBadRequest || !strings.Contains(answer, "unlock it with force") {
		t.Errorf("unlock without force returned %d %s, want 400", status, answer)
	}
	get[map[string]string](t, m, `unlock {"group":"web","machine":"id-9","reason":"r","force":true}`)
	if damaged := get[plan.Plan](t, m, "plan").Damaged; len(damaged) != 0 {
		t.Errorf("unlock with force left damaged records: %v", damaged)
	}
}

// TestRefusals: each error says what is wrong, and nothing changes.
func TestRefusals(t *testing.T) {
	m := start(t, nil)
	m.fill(t)
	before, err := m.web.State(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		request string
		status  int
		code    int
		says    string
	}{
		{"GET pause?group=web&reason=r", 405, 12, "needs POST"},
		{"GET unlock?group=web&machine=id-1&reason=r", 405, 12, "needs POST"},
		{"nothing {}", 404, 5, "no such route"},
		{"plan {", 400, 3, "JSON object"},
		{"plan []", 400, 3, "JSON object"},
		{`plan {"group":"web"}{}`, 400, 3, "JSON object"},
		{`plan {"group":5}`, 400, 3, "group cannot be a number"},
		{`plan {"group":""}`, 400, 3, "it is empty"},
		{"plan?group=web", 400, 3, "body"},
		{`plan {"group":"` + strings.Repeat("a", 300) + `"}`, 400, 3, "at most 256"},
		{`plan {"group":"` + strings.Repeat("a", 1<<20) + `"}`, 413, 3, "too large"},
		{"GET plan?group=a&group=b", 400, 3, "more than once"},
		{`plan {"limit":-1}`, 400, 3, "at least 0"},
		{`plan {"limit":1.5}`, 400, 3, "limit cannot be a number 1.5"},
		{"GET rollout/status?limit=few", 400, 3, "limit cannot be a string"},
		{`rollout/status {"find":7}`, 400, 3, "find cannot be a number"},
		{`plan {"find":"` + strings.Repeat("a", 300) + `"}`, 400, 3, "at most 256"},
		{`rollout/start {"group":"web","limit":1}`, 400, 3, "dry run"},
		{"GET history?lines=many", 400, 3, "lines cannot be a string"},
		{`history {"lines":0}`, 400, 3, "at least 1"},
		{`explain {"group":"web"}`, 400, 3, "machine is missing"},
		{`explain {"group":"web","machine":"nobody"}`, 404, 5, `no machine of the group is called \"nobody\"`},
		{`explain {"group":"web","machine":"web-"}`, 400, 9, "may be any of"},
		{`pause {"group":"web"}`, 400, 3, "reason is missing"},
		{`pause {"group":"web","reason":" \t\u00a0\u200b"}`, 400, 3, "reason: it has only spaces"},
		{`unlock {"group":"web","machine":"id-1","reason":" "}`, 400, 3, "reason: it has only spaces"},
		{`rollout/start {"group":"web","reason":" "}`, 400, 3, "reason: it has only spaces"},
		{`pause {"group":"web","machine":"id-1","reason":"r"}`, 400, 3, `\"machine\" is no field`},
		{`pause {"group":"web","cluster":true,"reason":"r"}`, 400, 3, "not both"},
		{`set-max {"group":"web"}`, 400, 3, "max is missing"},
		{`set-max {"group":"web","max":-1}`, 400, 3, "0 to 1000000"},
		{`unlock {"group":"web","reason":"r"}`, 400, 3, "machine is missing"},
		{`unlock {"group":"web","machine":"id-1"}`, 400, 3, "reason is missing"},
		{`unlock {"group":"web","machine":"id-2","reason":"r"}`, 404, 5, "not held"},
	} {
		name := c.request[:min(len(c.request), 80)]
		status, answer := m.call(t, "", c.request)
		var f struct{ Code int }
		if err := json.Unmarshal([]byte(answer), &f); err != nil || status != c.status || f.Code != c.code || !strings.Contains(answer, c.says) {
			t.Errorf("%s: status %d, answer %s; want %d with code %d and %q", name, status, answer, c.status, c.code, c.says)
		}
	}
	if after, err := m.web.State(t.Context()); err != nil || after.Revision != before.Revision {
		t.Errorf("refused requests changed the revision from %d to %d, %v", before.Revision, after.Revision, err)
	}
}

// lines returns a function that reads the next line of a stream.
func lines(t testing.TB, response *http.Response) (next func() (line string, ok bool)) {
	t.Helper()
	t.Cleanup(func() { response.Body.Close() })
	s := bufio.NewScanner(response.Body)
	return func() (string, bool) { ok := s.Scan(); return s.Text(), ok }
}

// awaitPlan reads plans from a stream until wanted returns true for one.
func awaitPlan(t testing.TB, next func() (string, bool), wanted func(*plan.Plan) bool) {
	t.Helper()
	for {
		line, ok := next()
		var p plan.Plan
		if err := json.Unmarshal([]byte(line), &p); !ok || err != nil || p.Group == "" {
			t.Fatalf("the stream sent %q, want a plan: %v", line, err)
		}
		if wanted(&p) {
			return
		}
	}
}

func TestWatch(t *testing.T) {
	m := start(t, nil)
	next := lines(t, m.open(t, "", "GET watch?group=web"))
	awaitPlan(t, next, func(p *plan.Plan) bool { return len(p.Machines) == 0 })
	m.fill(t)
	awaitPlan(t, next, func(p *plan.Plan) bool { return len(p.Machines) == 3 })
	if _, err := m.web.SetMax(t.Context(), 7); err != nil {
		t.Fatal(err)
	}
	awaitPlan(t, next, func(p *plan.Plan) bool { return p.Policy.MaxOr(1) == 7 })
	m.Stop()
	if line, ok := next(); ok {
		t.Errorf("the stream sent a line after the member stopped: %s", line)
	}
}

func TestStreamOfChanges(t *testing.T) {
	m := start(t, nil)
	next := lines(t, m.open(t, "", "GET changes"))
	next()
	for _, key := range []string{"locksmith/a", "locksmith-rollouts/a"} {
		put, err := m.client.Put(t.Context(), key, "")
		if err != nil {
			t.Fatal(err)
		}
		for seen := (struct{ Revision int64 }{}); seen.Revision < put.Header.Revision; {
			if line, _ := next(); json.Unmarshal([]byte(line), &seen) != nil {
				t.Fatalf("after a change of %s, the stream sent %q", key, line)
			}
		}
	}
}

// switchUsersOn creates root, a reader with read permission for the keys about
// reboots only, and a stranger without permissions.
func (m *member) switchUsersOn(t testing.TB) {
	t.Helper()
	ctx, c := t.Context(), m.client
	end := clientv3.GetPrefixRangeEnd("locksmith/")
	for _, step := range []func() error{
		func() error { _, err := c.UserAdd(ctx, "root", "pw"); return err },
		func() error { _, err := c.RoleAdd(ctx, "root"); return err },
		func() error { _, err := c.UserGrantRole(ctx, "root", "root"); return err },
		func() error { _, err := c.UserAdd(ctx, "reader", "pw"); return err },
		func() error { _, err := c.RoleAdd(ctx, "reads"); return err },
		func() error {
			_, err := c.RoleGrantPermission(ctx, "reads", "locksmith/", end, clientv3.PermissionType(clientv3.PermRead))
			return err
		},
		func() error { _, err := c.UserGrantRole(ctx, "reader", "reads"); return err },
		func() error { _, err := c.UserAdd(ctx, "stranger", "pw"); return err },
		func() error { _, err := c.AuthEnable(ctx); return err },
	} {
		if err := step(); err != nil {
			t.Fatal(err)
		}
	}
}

func (m *member) logIn(t testing.TB, user string) (token string) {
	t.Helper()
	answer, err := m.client.Authenticate(t.Context(), user, "pw")
	if err != nil {
		t.Fatal(err)
	}
	return answer.Token
}

func TestUsers(t *testing.T) {
	m := start(t, nil)
	m.switchUsersOn(t)
	root, reader, stranger := m.logIn(t, "root"), m.logIn(t, "reader"), m.logIn(t, "stranger")
	const pause = `pause {"group":"web","reason":"r"}`
	for _, c := range []struct {
		name, token, request string
		status               int
		says                 string
	}{
		{"no token", "", "plan", 400, "user name is empty"},
		{"no token", "", "watch", 400, "user name is empty"},
		{"no token", "", pause, 400, "user name is empty"},
		{"a wrong token", "x", "plan", 401, "log in again"},
		{"stranger", stranger, "plan", 403, "permission denied"},
		{"stranger", stranger, "GET watch", 403, "permission denied"},
		{"stranger", stranger, "GET changes", 403, "permission denied"},
		{"stranger", stranger, "GET plan?limit=1", 403, "permission denied"},
		{"reader", reader, "GET plan?limit=1", 200, `"machines":[]`},
		{"reader", reader, "GET rollout/status?limit=1", 403, "permission denied"},
		{"stranger", stranger, pause, 403, "permission denied"},
		{"reader", reader, "plan", 200, `"machines":[]`},
		{"reader", reader, pause, 403, "permission denied"},
		{"root", root, pause, 200, `"by":"root@127.0.0.1"`},
		{"root with a scheme", "Bearer " + root, "GET plan?group=web", 200, `"reason":"r"`},
	} {
		if status, answer := m.call(t, c.token, c.request); status != c.status || !strings.Contains(answer, c.says) {
			t.Errorf("%s: %s: status %d, answer %s; want %d and %q", c.name, c.request, status, answer, c.status, c.says)
		}
	}
}

// TestWatchOutlivesToken: a stream continues after its token has expired.
func TestWatchOutlivesToken(t *testing.T) {
	key := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(key, []byte("a secret that signs tokens"), 0o600); err != nil {
		t.Fatal(err)
	}
	m := start(t, func(c *coordd.Config) { c.AuthToken = "jwt,sign-method=HS256,ttl=2s,priv-key=" + key })
	m.switchUsersOn(t)
	token := m.logIn(t, "reader")
	next := lines(t, m.open(t, token, "GET watch"))
	awaitPlan(t, next, func(p *plan.Plan) bool { return p.Standing.Pause == nil })
	for status := http.StatusOK; status != http.StatusUnauthorized; {
		status, _ = m.call(t, token, "plan")
	}
	if status, answer := m.call(t, m.logIn(t, "root"), `pause {"reason":"r"}`); status != http.StatusOK {
		t.Fatal(answer)
	}
	awaitPlan(t, next, func(p *plan.Plan) bool { return p.Standing.Pause != nil })
}

// TestWatchEndsWithPermission: a stream ends when its user loses the permission.
func TestWatchEndsWithPermission(t *testing.T) {
	m := start(t, nil)
	m.switchUsersOn(t)
	root := m.logIn(t, "root")
	next := lines(t, m.open(t, m.logIn(t, "reader"), "GET watch"))
	awaitPlan(t, next, func(p *plan.Plan) bool { return p.Standing.Pause == nil })
	admin, err := slots.NewClient(slots.ClientConfig{Endpoints: m.ClientURLs(), Username: "root", Password: "pw"})
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	if _, err := admin.UserRevokeRole(context.Background(), "reader", "reads"); err != nil {
		t.Fatal(err)
	}
	if status, answer := m.call(t, root, `pause {"reason":"a secret"}`); status != http.StatusOK {
		t.Fatal(answer)
	}
	if line, ok := next(); !ok || !strings.HasPrefix(line, `{"error":{"code":7,`) {
		t.Errorf("the stream sent %q after its user lost the permission, want an error", line)
	}
	if line, ok := next(); ok {
		t.Errorf("the stream sent a line after the error: %s", line)
	}
}
