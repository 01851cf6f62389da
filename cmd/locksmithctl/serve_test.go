package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/certs/certtest"
	"github.com/coordd/coordd/coordd/coorddtest"
)

// startServe runs serve until the test ends and returns its base URL. serve
// must exit with 0.
func startServe(t *testing.T, args ...string) (base string) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	read, write := io.Pipe()
	code := make(chan int, 1)
	go func() {
		code <- run(ctx, append([]string{"serve", "-listen", "127.0.0.1:0"}, args...), nil, io.Discard, write)
		write.Close()
	}()
	lines := bufio.NewScanner(read)
	for base == "" && lines.Scan() {
		t.Log(lines.Text())
		if m := regexp.MustCompile(`base_url=(\S+)`).FindStringSubmatch(lines.Text()); m != nil {
			base = m[1]
		}
	}
	if base == "" {
		t.Fatalf("serve ended with exit code %d before it listened", <-code)
	}
	go func() { _, _ = io.Copy(io.Discard, read) }() // until the command ends
	t.Cleanup(func() {
		cancel()
		if got := <-code; got != 0 {
			t.Errorf("serve ended with exit code %d, want 0", got)
		}
	})
	return base
}

// ask sends a request like Zincati does, and returns status and body.
func ask(t *testing.T, client *http.Client, url, token, group string) (int, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), "POST", url, strings.NewReader(`{"client_params":{"id":"a","group":"`+group+`"}}`))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("fleet-lock-protocol", "true")
	if token != "" {
		r.SetBasicAuth("zincati", token)
	}
	response, err := client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	return finish(t, response)
}

func finish(t *testing.T, response *http.Response) (int, string) {
	t.Helper()
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(text)
}

func get(t *testing.T, url string) (int, string) {
	t.Helper()
	response, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	return finish(t, response)
}

func TestServe(t *testing.T) {
	endpoint := coorddtest.Start(t)
	base := startServe(t, "-endpoint", endpoint, "-groups", "workers,controllers")
	for _, step := range []struct {
		path, group string
		status      int
	}{
		{"v1/steady-state", "workers", 200}, {"v1/pre-reboot", "workers", 200}, {"/v1/pre-reboot", "workers", 200},
		{"v1/pre-reboot", "default", 400}, {"v1/other", "workers", 404}, {"/healthz", "workers", 404},
	} {
		if status, text := ask(t, http.DefaultClient, base+step.path, "", step.group); status != step.status {
			t.Errorf("%s of group %s: status %d %s, want %d", step.path, step.group, status, text, step.status)
		}
	}
	if status, text := get(t, base+"healthz"); status != 200 || text != "ok\n" {
		t.Errorf("healthz: status %d %s, want 200 ok", status, text)
	}
	status, text := get(t, base+"metrics")
	for _, want := range []string{
		`locksmith_fleetlock_requests_total{operation="pre-reboot",result="ok"} 2`,
		`locksmith_slots_held{group="workers"} 1`, `locksmith_slots_max{group="controllers"} 1`, "go_goroutines", "process_open_fds",
	} {
		if status != 200 || !strings.Contains(text, want) {
			t.Errorf("the metrics (status %d) lack %s", status, want)
		}
	}
	other := startServe(t, "-endpoint", endpoint, "-group", "workers") // the same slots
	if status, text := ask(t, http.DefaultClient, other+"v1/steady-state", "", "workers"); status != 200 {
		t.Errorf("steady-state through another server: status %d %s, want 200", status, text)
	}
	if _, text := get(t, base+"metrics"); !strings.Contains(text, `locksmith_slots_held{group="workers"} 0`) {
		t.Error("the first server still counts the released slot as held")
	}
}

func TestServeWithoutAStore(t *testing.T) {
	base := startServe(t, "-endpoint", "http://127.0.0.1:1", "-timeout", "100ms")
	if status, text := ask(t, http.DefaultClient, base+"v1/pre-reboot", "", "default"); status != 503 || !strings.Contains(text, `"kind":"store_unavailable"`) {
		t.Errorf("pre-reboot without a store: status %d %s, want 503 store_unavailable", status, text)
	}
	if status, _ := get(t, base+"healthz"); status != 503 {
		t.Errorf("healthz without a store: status %d, want 503", status)
	}
}

func TestServeSecured(t *testing.T) {
	dir := t.TempDir()
	authority, stranger := certtest.NewCA(t, dir, "ca"), certtest.NewCA(t, dir, "stranger")
	server := authority.Issue(t, dir, "server", "server", nil)
	tokens := filepath.Join(dir, "tokens")
	const token = "0123456789abcdef"
	if err := os.WriteFile(tokens, []byte(token+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	base := startServe(t, "-endpoint", coorddtest.Start(t), "-token-file", tokens,
		"-tls-cert-file", server.CertFile, "-tls-key-file", server.KeyFile, "-client-ca-file", authority.File)
	if !strings.HasPrefix(base, "https://") {
		t.Fatalf("the base URL is %s, want one with https", base)
	}
	pem, err := os.ReadFile(authority.File)
	if err != nil {
		t.Fatal(err)
	}
	clientWith := func(pairs ...certtest.Pair) *http.Client {
		config := &tls.Config{RootCAs: x509.NewCertPool()}
		config.RootCAs.AppendCertsFromPEM(pem)
		for _, p := range pairs {
			pair, err := tls.LoadX509KeyPair(p.CertFile, p.KeyFile)
			if err != nil {
				t.Fatal(err)
			}
			config.Certificates = append(config.Certificates, pair)
		}
		transport := &http.Transport{TLSClientConfig: config}
		t.Cleanup(transport.CloseIdleConnections)
		return &http.Client{Transport: transport, Timeout: 10 * time.Second}
	}
	known := clientWith(authority.Issue(t, dir, "machine", "machine", nil))
	if status, text := ask(t, known, base+"v1/pre-reboot", token, "default"); status != 200 {
		t.Errorf("with certificate and token: status %d %s, want 200", status, text)
	}
	if status, _ := ask(t, known, base+"v1/pre-reboot", "another-0123456789", "default"); status != 401 {
		t.Errorf("with another token: status %d, want 401", status)
	}
	for name, client := range map[string]*http.Client{"none": clientWith(), "untrusted": clientWith(stranger.Issue(t, dir, "x", "x", nil))} {
		if response, err := client.Post(base+"v1/pre-reboot", "", nil); err == nil {
			response.Body.Close()
			t.Errorf("client certificate (%s): status %s, want a failed handshake", name, response.Status)
		}
	}
	authority.Issue(t, dir, "server", "renewed", nil) // replaces the first certificate
	fresh := clientWith(authority.Issue(t, dir, "machine2", "machine2", nil))
	response, err := fresh.Get(base + "v1/pre-reboot")
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	if got := response.TLS.PeerCertificates[0].Subject.CommonName; got != "renewed" {
		t.Errorf("the server shows the certificate of %s, want the renewed one", got)
	}
}

// TestConnectionsOfOneAddress checks that the server closes a third connection at once, until one of the others ends.
func TestConnectionsOfOneAddress(t *testing.T) {
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.Config.ConnState = (&connLimiter{limit: 2, open: map[string]int{}}).observe
	server.Start()
	defer server.Close()
	// ask opens a connection, and reports whether it gets an answer.
	ask := func(address string) (conn net.Conn, served bool) {
		t.Helper()
		conn, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(address)}}).Dial("tcp", server.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		_, _ = io.WriteString(conn, "GET / HTTP/1.1\r\nHost: x\r\n\r\n") // the read reports a failure
		n, _ := conn.Read(make([]byte, 1))
		return conn, n == 1
	}
	first, served := ask("127.0.0.1")
	if _, second := ask("127.0.0.1"); !served || !second {
		t.Fatal("the server does not serve the first two connections")
	}
	if _, served := ask("127.0.0.1"); served {
		t.Error("the server serves a third connection")
	}
	if _, served := ask("127.0.0.2"); !served {
		t.Error("the server does not serve another address")
	}
	first.Close()
	for served = false; !served && t.Context().Err() == nil; { // the server notices the end soon
		_, served = ask("127.0.0.1")
	}
	if _, served := ask("127.0.0.1"); served {
		t.Error("after one connection has closed, the server serves two more")
	}
}

func TestServeStartsWithEmptyProtectionsAndNamesThem(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // serve ends as soon as it listens
	var log strings.Builder
	args := []string{"serve", "-endpoint", coorddtest.Start(t), "-listen", "127.0.0.1:0", "-client-ca-file", ""}
	run(ctx, args, []string{"LOCKSMITHCTL_TOKEN_FILE="}, io.Discard, &log)
	for text, want := range map[string]int{"--token-file is empty": 1, "--client-ca-file is empty": 1, "is empty": 2, "serving FleetLock": 1} {
		if got := strings.Count(log.String(), text); got != want {
			t.Errorf("the log has %q %d times, want %d:\n%s", text, got, want, &log)
		}
	}
}

func TestServeNeedsProtectionOnTheNetwork(t *testing.T) {
	for name, c := range map[string]struct {
		service   service
		isRefused bool
	}{
		"loopback":              {service{listen: "127.0.0.1:3333"}, false},
		"localhost":             {service{listen: "localhost:3333"}, false},
		"one address":           {service{listen: "192.0.2.1:3333"}, true},
		"all addresses":         {service{listen: "[::]:3333"}, true},
		"only a port":           {service{listen: ":3333"}, true},
		"an empty setting":      {service{}, true},
		"TLS that checks no CA": {service{listen: ":3333", certFile: "server.pem"}, true},
		"tokens":                {service{listen: ":3333", tokenFile: "tokens"}, false},
		"a CA":                  {service{listen: ":3333", certFile: "server.pem", clientCAFile: "ca.pem"}, false},
		"--allow-open":          {service{listen: ":3333", allowOpen: true}, false},
	} {
		if _, err := c.service.address(); (err != nil) != c.isRefused {
			t.Errorf("%s: %v; want a refusal: %t", name, err, c.isRefused)
		}
	}
}

func TestServeRefusesWebPages(t *testing.T) {
	base := startServe(t, "-endpoint", coorddtest.Start(t))
	r, err := http.NewRequestWithContext(t.Context(), "POST", base+"v1/pre-reboot", strings.NewReader(`{"client_params":{"id":"a","group":"default"}}`))
	if err != nil {
		t.Fatal(err)
	}
	r.Host = "page.example:3333"
	r.Header.Set("Origin", "http://"+r.Host)
	r.Header.Set("fleet-lock-protocol", "true")

	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	if status, text := finish(t, response); status != http.StatusForbidden {
		t.Errorf("status %d %s, want 403", status, text)
	}
}
