//go:build long

package abuse

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
)

const lockBody = `{"client_params":{"id":"machine","group":"default"}}`

// askLock sends a request for a slot, and returns the status.
func askLock(t *testing.T, url, body string) int {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("fleet-lock-protocol", "true")
	response, err := (&http.Client{Timeout: waitTimeout}).Do(r)
	if err != nil {
		return 0 // closed, because the body is too large
	}
	defer response.Body.Close()
	_, _ = io.Copy(io.Discard, response.Body) // only frees the connection
	return response.StatusCode
}

// malformLock sends invalid requests for a slot. Each must be refused.
func malformLock(t *testing.T, base string) {
	t.Helper()
	for name, body := range map[string]string{
		"nothing":          "",
		"noise":            "\x00\xff\xfe",
		"deep":             strings.Repeat("[", 4000),
		"a deep value":     `{"x":` + strings.Repeat("[", 3000) + strings.Repeat("]", 3000) + "}",
		"large":            `{"client_params":{"id":"` + strings.Repeat("a", mib) + `","group":"default"}}`,
		"twice":            `{"client_params":{"id":"a","id":"b","group":"default"}}`,
		"half a surrogate": `{"client_params":{"id":"\ud800","group":"default"}}`,
		"a path":           `{"client_params":{"id":"a","group":"../default"}}`,
		"another group":    `{"client_params":{"id":"a","group":"others"}}`,
		"a long group":     `{"client_params":{"id":"a","group":"` + strings.Repeat("g", 7000) + `"}}`,
		"numbers":          `{"client_params":{"id":1e999999999,"group":1}}`,
		"two":              lockBody + lockBody,
	} {
		if code := askLock(t, base+"/v1/pre-reboot", body); code == 200 || code >= 500 {
			t.Errorf("%s: status %d, want a refusal", name, code)
		}
	}
}

// TestFleetLock sends malformed, slow and very many requests to the member's endpoint. Then it fills the store with
// keys that look like slots.
func TestFleetLock(t *testing.T) {
	s := besiege(t, "--fleet-lock")
	base := s.member.ClientURL + "/fleetlock"
	s.endure(t, 64*mib, func(t *testing.T) func() {
		malformLock(t, base)
		var conns []net.Conn
		for range strength(200, 2000) {
			conn := dial(t, s.address())
			fmt.Fprintf(conn, "POST /fleetlock/v1/pre-reboot HTTP/1.1\r\nHost: x\r\nFleet-Lock-Protocol: true\r\nContent-Length: 1000\r\n\r\n{")
			conns = append(conns, conn)
		}
		var all sync.WaitGroup
		for i := range 16 {
			all.Go(func() {
				for n := range strength(20, 1000) {
					askLock(t, base+"/v1/pre-reboot", fmt.Sprintf(`{"client_params":{"id":"%d-%d","group":"default"}}`, i, n))
				}
			})
		}
		all.Wait()
		return closeAll(conns)
	})
	s.fill(t, "locksmith/slots/holders/default/", 5000, 200)
	s.fill(t, "locksmith/", 5000, 200)
	s.endure(t, 64*mib, func(t *testing.T) func() {
		for _, path := range []string{"/v1/pre-reboot", "/v1/steady-state"} {
			if code := askLock(t, base+path, lockBody); code == 0 {
				t.Errorf("%s on a store with many slots: no answer", path)
			}
		}
		return func() {}
	})
	if strings.Contains(s.log(t), "panic") {
		t.Error("the log reports a panic")
	}
}

// TestLockServer opens slow connections to locksmithctl serve from one host, more than the server allows. Another
// host must be served.
func TestLockServer(t *testing.T) {
	s := besiege(t)
	base := startLockServer(t, s.member.ClientURL)
	at := hostOf(base)
	malformLock(t, base)
	begins := []string{"", "GET /heal", "POST /v1/other HTTP/1.1\r\nHost: x\r\nContent-Length: 1000\r\n\r\n{",
		"POST /v1/pre-reboot HTTP/1.1\r\nHost: x\r\nFleet-Lock-Protocol: true\r\nContent-Length: 1000\r\n\r\n{"}
	var conns []net.Conn
	for i := range 1200 { // more than the server allows
		conn, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}).Dial("tcp", at)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		sendUnchecked(conn, begins[i%len(begins)])
		conns = append(conns, conn)
	}
	if code := askLock(t, base+"/v1/steady-state", lockBody); code != 200 {
		t.Errorf("during the attack, another host got status %d, want 200", code)
	}
	for _, conn := range conns {
		conn.SetReadDeadline(time.Now().Add(waitTimeout))
		if _, err := io.Copy(io.Discard, conn); err != nil {
			if e, ok := errors.AsType[net.Error](err); ok && e.Timeout() {
				t.Fatal("the server does not close a slow connection")
			}
		}
	}
	if code := askLock(t, base+"/v1/pre-reboot", lockBody); code != 200 {
		t.Errorf("after the attack, a request got status %d, want 200", code)
	}
}

// startLockServer runs locksmithctl serve until the test ends, and returns its base URL.
func startLockServer(t *testing.T, endpoint string) (base string) {
	t.Helper()
	program := testenv.Program(t, "locksmithctl")
	cmd := exec.Command(program, "-endpoint", endpoint, "serve", "-listen", "127.0.0.1:0")
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	log, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		_ = cmd.Wait() // it was told to end
	})
	lines := bufio.NewScanner(log)
	for base == "" && lines.Scan() {
		if m := regexp.MustCompile(`base_url=(\S+)/`).FindStringSubmatch(lines.Text()); m != nil {
			base = m[1]
		}
	}
	if base == "" {
		t.Fatal("locksmithctl serve ended before it listened")
	}
	go func() { _, _ = io.Copy(io.Discard, log) }() // ends with the connection
	return base
}
