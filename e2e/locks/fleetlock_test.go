//go:build long

package locks

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// fleetLockServer is a FleetLock server with its base URLs, without a slash at the end, and the endpoints of its store.
type fleetLockServer struct {
	bases []string
	store []string
}

// startFleetLockServers starts a cluster of coordd with FleetLock, and locksmithctl serve in front of a real etcd.
func startFleetLockServers(t *testing.T, groups string) map[string]fleetLockServer {
	t.Helper()
	c := harness.StartCluster(t, 3, "--fleet-lock", "--fleet-lock-user", "root", "--fleet-lock-groups", groups)
	own := fleetLockServer{store: c.Endpoints()}
	for _, endpoint := range c.Endpoints() {
		own.bases = append(own.bases, endpoint+"/fleetlock")
	}
	theirs := harness.StartSpec(t, cluster.Spec{Program: harness.Etcd}).Endpoints()
	return map[string]fleetLockServer{"coordd": own, "etcd": {[]string{startServe(t, "-endpoint", theirs[0], "serve", "-groups", groups)}, theirs}}
}

// startServe runs locksmithctl serve until the test ends. Then it must exit with 0.
func startServe(t *testing.T, args ...string) (base string) {
	t.Helper()
	cmd := exec.Command(harness.Program(t, harness.Locksmithctl), append(args, "-listen", "127.0.0.1:0")...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	log, err := cmd.StderrPipe()
	testenv.Must(t, err)
	testenv.Must(t, cmd.Start())
	lines := bufio.NewReader(log)
	for base == "" {
		line, err := lines.ReadString('\n')
		if err != nil {
			t.Fatalf("locksmithctl serve ended before it listened: %q", line)
		}
		if m := regexp.MustCompile(`base_url=(\S+)/ `).FindStringSubmatch(line); m != nil {
			base = m[1]
		}
	}
	drained := make(chan struct{})
	go func() {
		defer close(drained)
		_, _ = io.Copy(io.Discard, lines) // ends with the process
	}()
	t.Cleanup(func() {
		cmd.Process.Signal(syscall.SIGTERM)
		<-drained
		if err := cmd.Wait(); err != nil {
			t.Errorf("locksmithctl serve: %v", err)
		}
	})
	return base
}

// locksmithctl runs a command on the store of a server, for a group.
func (d fleetLockServer) locksmithctl(t *testing.T, group string, args ...string) string {
	t.Helper()
	return harness.MustRun(t, harness.Locksmithctl, append([]string{"-endpoint", strings.Join(d.store, ","), "-group", group}, args...)...)
}

// refusal is the body of every error response.
type refusal struct{ Kind, Value string }

func fleetLockBody(id, group string) string {
	return fmt.Sprintf("{\n  \"client_params\": {\n    \"id\": %q,\n    \"group\": %q\n  }\n}", id, group)
}

// ask sends a request like fleetlockctl.
func ask(ctx context.Context, base, operation, id, group string) (status int, r refusal, err error) {
	return askBy(ctx, http.DefaultClient, base, operation, id, group)
}

func askBy(ctx context.Context, client *http.Client, base, operation, id, group string) (status int, r refusal, err error) {
	request, err := http.NewRequestWithContext(ctx, "POST", base+"/v1/"+operation, strings.NewReader(fleetLockBody(id, group)))
	if err != nil {
		return 0, r, err
	}
	request.Header = http.Header{"fleet-lock-protocol": {"true"}} // in lower case, like fleetlockctl
	response, err := client.Do(request)
	if err != nil {
		return 0, r, err
	}
	defer response.Body.Close()
	return response.StatusCode, r, json.NewDecoder(response.Body).Decode(&r)
}

func wantResponse(t *testing.T, base, operation, id, group string, status int, kind string) refusal {
	t.Helper()
	got, r, err := ask(harness.Context(t), base, operation, id, group)
	if err != nil || got != status || r.Kind != kind {
		t.Errorf("%s of %s in %s: %d %+v, %v, want %d %q", operation, id, group, got, r, err, status, kind)
	}
	return r
}

func TestFleetLock(t *testing.T) {
	t.Parallel()
	for name, d := range startFleetLockServers(t, "workers,default") {
		t.Run(name, func(t *testing.T) {
			t.Run("raw requests", func(t *testing.T) { testRawFleetLock(t, d) })
			t.Run("fifty at once", func(t *testing.T) { testFleetLockAtOnce(t, d) })
			t.Run("beside locksmithctl", func(t *testing.T) { testFleetLockBesideOthers(t, d) })
			wantResponse(t, d.bases[0], "pre-reboot", "a", "nobody.knows", 400, "unknown_group")
			harness.WantKeys(t, harness.NewClient(t, d.store...), "locksmith/groups/nobody", 0)
		})
	}
}

// exchange sends bytes, and returns the status and error kind of up to n responses.
func exchange(t *testing.T, base, request string, n int) (answers []string) {
	t.Helper()
	u, err := url.Parse(base)
	testenv.Must(t, err)
	conn, err := net.DialTimeout("tcp", u.Host, 10*time.Second)
	testenv.Must(t, err)
	defer conn.Close()
	if u.Scheme == "https" {
		config := cluster.TLS()
		config.ServerName = u.Hostname()
		conn = tls.Client(conn, config)
	}
	testenv.Must(t, conn.SetDeadline(time.Now().Add(harness.Timeout)))
	request = strings.NewReplacer("BASE", u.Path, "HOST", u.Host).Replace(request)
	go func() { _, _ = io.WriteString(conn, request) }() // the server may respond before it has read everything
	reader := bufio.NewReader(conn)
	for len(answers) < n {
		response, err := http.ReadResponse(reader, nil)
		if err != nil {
			return append(answers, err.Error())
		}
		body, err := io.ReadAll(response.Body)
		response.Body.Close()
		var r refusal
		if err == nil {
			err = json.Unmarshal(body, &r)
		}
		if err != nil || response.Header.Get("Content-Type") != "application/json" {
			t.Errorf("the response is not JSON: %d %s %q: %v", response.StatusCode, response.Header, body, err)
		}
		answers = append(answers, strings.TrimSpace(fmt.Sprint(response.StatusCode, " ", r.Kind)))
	}
	return answers
}

func testRawFleetLock(t *testing.T, d fleetLockServer) {
	body := fleetLockBody("c988d2509fdf5cdcbed39037c56406fb", "workers")
	zincati := func(operation string) string { // reqwest: these headers, in this order, and no content type
		return "POST BASE/v1/" + operation + " HTTP/1.1\r\nfleet-lock-protocol: true\r\naccept: */*\r\nhost: HOST\r\n" +
			fmt.Sprintf("content-length: %d\r\n\r\n%s", len(body), body)
	}
	head := "POST BASE/v1/pre-reboot HTTP/1.1\r\nHost: HOST\r\n"
	for _, c := range []struct {
		what, request string
		want          []string
	}{
		{"Zincati, on one connection", zincati("steady-state") + zincati("pre-reboot") + zincati("pre-reboot") + zincati("steady-state") + zincati("steady-state"),
			[]string{"200", "200", "200", "200", "200"}},
		{"HTTP/1.0", fmt.Sprintf("POST BASE/v1/pre-reboot HTTP/1.0\r\nFleet-Lock-Protocol: true\r\nContent-Length: %d\r\n\r\n%s", len(body), body), []string{"200"}},
		{"in chunks", head + "fleet-lock-protocol: true\r\nTransfer-Encoding: chunked\r\n\r\n" +
			fmt.Sprintf("%x\r\n%s\r\n%x\r\n%s\r\n0\r\n\r\n", 10, body[:10], len(body)-10, body[10:]), []string{"200"}},
		{"curl -d", head + "fleet-lock-protocol: true\r\nContent-Type: application/x-www-form-urlencoded\r\n" + fmt.Sprintf("Content-Length: %d\r\n\r\n%s", len(body), body), []string{"200"}},
		{"a doubled slash", strings.Replace(zincati("steady-state"), "BASE/v1", "BASE//v1", 1), []string{"200"}},
		{"no header", head + fmt.Sprintf("Content-Length: %d\r\n\r\n%s", len(body), body), []string{"400 missing_fleet_lock_header"}},
		{"GET", "GET BASE/v1/pre-reboot HTTP/1.1\r\nHost: HOST\r\nfleet-lock-protocol: true\r\n\r\n", []string{"405 method_not_allowed"}},
		{"another path", "POST BASE/v1/reboot HTTP/1.1\r\nHost: HOST\r\nfleet-lock-protocol: true\r\nContent-Length: 0\r\n\r\n", []string{"404 not_found"}},
		{"HTML", head + "fleet-lock-protocol: true\r\nContent-Type: text/html\r\nContent-Length: 13\r\n\r\n<html></html>", []string{"400 invalid_request"}},
		{"a megabyte", head + "fleet-lock-protocol: true\r\nContent-Length: 1048576\r\n\r\n" + strings.Repeat("[", 1<<20), []string{"413 invalid_request"}},
		{"a megabyte in chunks", head + "fleet-lock-protocol: true\r\nTransfer-Encoding: chunked\r\n\r\n" + strings.Repeat("1000\r\n"+strings.Repeat(" ", 4096)+"\r\n", 256), []string{"413 invalid_request"}},
		{"NUL in the id", head + "fleet-lock-protocol: true\r\nContent-Length: 51\r\n\r\n" + `{"client_params":{"id":"\u0000","group":"workers"}}`, []string{"400 invalid_request"}},
	} {
		if got := exchange(t, d.bases[0], c.request, len(c.want)); fmt.Sprint(got) != fmt.Sprint(c.want) {
			t.Errorf("%s: %v, want %v", c.what, got, c.want)
		}
	}
	if got := d.locksmithctl(t, "workers", "status"); got != "Available: 1\nMax: 1\n" {
		t.Errorf("locksmithctl status prints %s", got)
	}
}

// testFleetLockAtOnce lets fifty machines ask at once, at all members. Three must get a slot.
func testFleetLockAtOnce(t *testing.T, d fleetLockServer) {
	d.locksmithctl(t, "workers", "set-max", "3")
	ctx := harness.Context(t)
	answers := make([]string, 50)
	var asking sync.WaitGroup
	for i := range answers {
		asking.Go(func() {
			status, r, err := ask(ctx, d.bases[i%len(d.bases)], "pre-reboot", fmt.Sprint("m", i), "workers")
			answers[i] = fmt.Sprint(status, r.Kind, err)
		})
	}
	asking.Wait()
	counts := map[string]int{}
	for _, a := range answers {
		counts[a]++
	}
	if counts["200<nil>"] != 3 || counts["409failed_lock_semaphore_full<nil>"] != 47 {
		t.Errorf("the answers are %v, want 3 grants and 47 refusals", counts)
	}
	for i, a := range answers {
		if a == "200<nil>" {
			wantResponse(t, d.bases[(i+1)%len(d.bases)], "steady-state", fmt.Sprint("m", i), "workers", 200, "")
		}
	}
	if got := d.locksmithctl(t, "workers", "status"); got != "Available: 3\nMax: 3\n" {
		t.Errorf("locksmithctl status prints %s", got)
	}
}

// testFleetLockBesideOthers checks that FleetLock uses the same slots as locksmithctl and locksmithd.
func testFleetLockBesideOthers(t *testing.T, d fleetLockServer) {
	base := d.bases[0]
	d.locksmithctl(t, "default", "lock", "operated")
	if r := wantResponse(t, base, "pre-reboot", "asking", "default", 409, "failed_lock_semaphore_full"); !strings.Contains(r.Value, "held by operated since") {
		t.Errorf("the refusal does not name the holder: %s", r.Value)
	}
	wantResponse(t, base, "pre-reboot", "operated", "default", 200, "")
	wantResponse(t, base, "steady-state", "operated", "default", 200, "")
	if got := d.locksmithctl(t, "default", "status"); !strings.Contains(got, "operated") {
		t.Errorf("a FleetLock client has released an operator's slot: %s", got)
	}
	d.locksmithctl(t, "default", "unlock", "operated")
	wantResponse(t, base, "pre-reboot", "asking", "default", 200, "")
	d.locksmithctl(t, "default", "unlock", "asking") // as if the machine never returned
	wantResponse(t, base, "pre-reboot", "next", "default", 200, "")
	wantResponse(t, base, "steady-state", "asking", "default", 200, "") // but it does return
	wantResponse(t, base, "steady-state", "next", "default", 200, "")
}

// TestFleetLockWithoutAQuorum checks that both servers report a store without a quorum, and continue once it is back.
func TestFleetLockWithoutAQuorum(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3, "--fleet-lock", "--fleet-lock-user", "root")
	bases := []string{c.Members[0].ClientURL + "/fleetlock", startServe(t, "-endpoint", c.Members[0].ClientURL, "-timeout", "2s", "serve")}
	wantResponse(t, bases[0], "pre-reboot", "a", "default", 200, "")
	for _, m := range c.Members[1:] {
		m.Kill()
	}
	var asking sync.WaitGroup
	for _, base := range bases {
		asking.Go(func() { wantResponse(t, base, "steady-state", "a", "default", 503, "store_unavailable") })
		asking.Go(func() { wantResponse(t, base, "pre-reboot", "b", "default", 503, "store_unavailable") })
	}
	asking.Wait()
	const refused = `locksmith_fleetlock_requests_total{operation="steady-state",result="store_unavailable"} 1`
	if text := harness.Scrape(t, c.Members[0].ClientURL); !strings.Contains(text, refused) || strings.Contains(text, "locksmith_slots_held") {
		t.Errorf("metrics without a quorum:\n%s", text)
	}
	harness.StartAll(t, c.Members[1:]...)
	wantResponse(t, bases[1], "pre-reboot", "a", "default", 200, "")
	wantResponse(t, bases[1], "pre-reboot", "b", "default", 409, "failed_lock_semaphore_full")
	wantResponse(t, bases[0], "steady-state", "a", "default", 200, "")
}

// withUsers enables authentication. The user fleetlock may change slots.
func withUsers(t *testing.T, c *clientv3.Client) {
	t.Helper()
	harness.AddUser(t, c, "fleetlock", "locksmith/", authpb.READWRITE)
	harness.EnableAuth(t, c)
}

// TestFleetLockWithUsers checks that a store with users grants slots only to clients that the operator has allowed.
func TestFleetLockWithUsers(t *testing.T) {
	t.Parallel()
	t.Run("nobody", func(t *testing.T) {
		m := harness.StartSpec(t, cluster.Spec{NoUsers: true, Flags: []string{"--fleet-lock"}}).Members[0]
		withUsers(t, harness.NewClient(t, m.ClientURL))
		wantResponse(t, m.ClientURL+"/fleetlock", "pre-reboot", "a", "default", 403, "permission_denied")
		wantResponse(t, m.ClientURL+"/fleetlock", "steady-state", "a", "default", 403, "permission_denied")
	})
	t.Run("token", func(t *testing.T) {
		tokens := filepath.Join(t.TempDir(), "tokens")
		harness.WriteFile(t, tokens, []byte("0123456789abcdef\n"))
		m := harness.StartSpec(t, cluster.Spec{NoUsers: true, Flags: []string{
			"--fleet-lock", "--fleet-lock-user", "fleetlock", "--fleet-lock-token-file", tokens,
		}}).Members[0]
		withUsers(t, harness.NewClient(t, m.ClientURL))
		base := m.ClientURL + "/fleetlock"
		wantResponse(t, base, "pre-reboot", "a", "default", 401, "unauthorized")
		shown := strings.Replace(base, "://", "://zincati:0123456789abcdef@", 1) // as in a client's settings
		wantResponse(t, shown, "pre-reboot", "a", "default", 200, "")
		wantResponse(t, shown, "steady-state", "a", "default", 200, "")
	})
	t.Run("certificate", testFleetLockByCertificate)
	t.Run("certificate or nothing", testFleetLockUserOfCertificates)
}

// testFleetLockUserOfCertificates checks that --fleet-lock-user applies only to machines with a certificate, not to
// clients of another URL that requires none.
func testFleetLockUserOfCertificates(t *testing.T) {
	ca := harness.NewCA(t, "ca")
	plain, secured := "http://"+harness.FreeAddress(t), "https://"+harness.FreeAddress(t)
	c := harness.StartSpec(t, cluster.Spec{ClientScheme: "https", Flags: append(ca.ClientFlags(ca.Issue(t, "server")),
		"--listen-client-http-urls", plain+","+secured, "--fleet-lock", "--fleet-lock-user", "fleetlock")})
	machine := ca.Config(t, ca.Issue(t, "machine")) // no user has this name
	wantResponse(t, plain+"/fleetlock", "pre-reboot", "early", "default", 200, "")
	wantResponse(t, plain+"/fleetlock", "steady-state", "early", "default", 200, "")
	withUsers(t, harness.NewTLSClient(t, machine, c.Endpoints()...))
	for _, base := range []string{plain + "/fleetlock", plain} {
		wantResponse(t, base, "pre-reboot", "stranger", "default", 403, "permission_denied")
		wantResponse(t, base, "steady-state", "stranger", "default", 403, "permission_denied")
	}
	client := harness.NewHTTPClient(t, &http.Transport{TLSClientConfig: machine})
	if status, r, err := askBy(harness.Context(t), client, secured+"/fleetlock", "pre-reboot", "m", "default"); err != nil || status != 200 {
		t.Errorf("a machine with a certificate: status %d %+v, %v; want 200", status, r, err)
	}
	if _, text := harness.Fetch(t, client, secured+"/metrics"); !strings.Contains(text, `locksmith_slots_held{group="default"} 1`) {
		t.Error("the metrics do not show one held slot")
	}
}

func testFleetLockByCertificate(t *testing.T) {
	ca := harness.NewCA(t, "ca")
	c := harness.StartSpec(t, cluster.Spec{ClientScheme: "https", Flags: append(ca.ClientFlags(ca.Issue(t, "server")), "--fleet-lock")})
	machine, stranger := ca.Config(t, ca.Issue(t, "fleetlock")), ca.Config(t, ca.Issue(t, "stranger"))
	withUsers(t, harness.NewTLSClient(t, stranger, c.Endpoints()...))
	for _, who := range []struct {
		client *http.Client
		status int
	}{
		{&http.Client{Transport: &http.Transport{TLSClientConfig: machine}}, 200},
		{&http.Client{Transport: &http.Transport{TLSClientConfig: stranger}}, 403},
		{&http.Client{Transport: &http.Transport{TLSClientConfig: machine, ForceAttemptHTTP2: true}}, 200}, // as reqwest: it offers h2 too
	} {
		status, r, err := askBy(harness.Context(t), who.client, c.Members[0].ClientURL+"/fleetlock", "pre-reboot", "a", "default")
		if err != nil || status != who.status {
			t.Errorf("status %d %+v, %v, want %d", status, r, err, who.status)
		}
	}
}

// TestRebootsEndAtALimit uses the servers within a member, which must pass on both the caller and the request for the reserve.
func TestRebootsEndAtALimit(t *testing.T) {
	t.Parallel()
	tokens := filepath.Join(t.TempDir(), "tokens")
	harness.WriteFile(t, tokens, []byte("0123456789abcdef\n"))
	m := harness.StartSpec(t, cluster.Spec{Plain: true, Flags: []string{
		"--fleet-lock", "--fleet-lock-user", "fleetlock", "--fleet-lock-token-file", tokens,
	}}).Members[0]
	harness.MustRun(t, harness.Locksmithctl, "--endpoint", m.ClientURL, "lock", "b")
	harness.MustRun(t, harness.Locksmithctl, "--endpoint", m.ClientURL, "set-max", "2")
	base := strings.Replace(m.ClientURL, "://", "://zincati:0123456789abcdef@", 1) + "/fleetlock"
	wantResponse(t, base, "pre-reboot", "a", "default", 200, "")
	harness.MustRun(t, harness.Coordctl, "--endpoints", m.ClientURL, "limit", "locksmith/", "--bytes", "1")
	withUsers(t, harness.NewClient(t, m.ClientURL))

	wantResponse(t, base, "steady-state", "a", "default", 200, "")
	wantResponse(t, base, "pre-reboot", "c", "default", 503, "store_unavailable")
	session, err := harness.Login(t, "fleetlock", "fleetlock", m.ClientURL).Authenticate(harness.Context(t), "fleetlock", "fleetlock")
	testenv.Must(t, err)
	for route, body := range map[string]string{"pause": `{"reason": "full"}`, "set-max": `{"max": 0}`, "unlock": `{"machine": "b", "reason": "full"}`} {
		request, err := http.NewRequestWithContext(harness.Context(t), "POST", m.ClientURL+"/locksmith/v1/"+route, strings.NewReader(body))
		testenv.Must(t, err)
		request.Header = http.Header{"Authorization": {session.Token}, "Content-Type": {"application/json"}}
		response, err := http.DefaultClient.Do(request)
		testenv.Must(t, err)
		response.Body.Close()
		if response.StatusCode != http.StatusOK {
			t.Errorf("%s: %s", route, response.Status)
		}
	}
}
